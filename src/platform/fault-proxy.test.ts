import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { openTime } from '../kit/embed/time/time.ts';
import { FaultProxy } from './fault-proxy.ts';

async function proxiedEcho() {
  const server = createServer((socket) => socket.on('error', () => undefined).pipe(socket));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const time = openTime('manual');
  const proxy = new FaultProxy(time.clock);
  const url = await proxy.forward(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  onTestFinished(async () => {
    await proxy.close();
    server.close();
  });
  const dial = () => {
    const socket = connect(Number(new URL(url).port), '127.0.0.1');
    const closed = new Promise((resolve) => socket.on('close', resolve));
    const client = { socket, closed, received: '' };
    socket.on('error', () => undefined);
    socket.on('data', (chunk) => {
      client.received += chunk;
    });
    return client;
  };
  return { proxy, time, dial };
}

it('the fault proxy closes open and new connections until its cut() fault is cleared', async () => {
  const { proxy, dial } = await proxiedEcho();
  const open = dial();
  open.socket.write('a');
  await once(open.socket, 'data');
  const cut = proxy.cut();
  await open.closed;
  await dial().closed;
  expect(cut.hits).toBe(2);
  cut.clear();
  const next = dial();
  next.socket.end('b');
  await next.closed;
  expect(next.received).toBe('b');
});

it('the fault proxy buffers data until every blackHole() fault is cleared, and then delivers all of it', async () => {
  const { proxy, time, dial } = await proxiedEcho();
  const [first, second] = [proxy.blackHole(), proxy.blackHole()];
  const client = dial();
  const text = '0123456789'.repeat(1_000_000);
  client.socket.end(text);
  await expect.poll(() => first.hits).toBeGreaterThan(0);
  first.clear();
  await time.advance('1s');
  expect(client.received).toBe('');
  second.clear();
  await client.closed;
  expect(client.received === text).toBe(true);
});

it('the fault proxy applies a delay once in each direction', async () => {
  const { proxy, time, dial } = await proxiedEcho();
  const delay = proxy.delay('1s');
  const client = dial();
  client.socket.write('a');
  await expect.poll(() => delay.hits).toBe(1);
  await time.advance('1999ms');
  expect([client.received, delay.hits]).toEqual(['', 2]);
  await time.advance('1ms');
  await expect.poll(() => client.received).toBe('a');
});
