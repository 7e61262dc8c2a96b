import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { freePort } from '../../test/support/ports.ts';
import { type CallerOf, memberCalling, PeerProxy } from './peer-proxy.ts';

/** Starts the member `c` behind a proxy. `received` has the chunks that reach it. */
async function proxied(callerOf: CallerOf) {
  const received: string[] = [];
  const server = createServer((socket) => {
    socket.on('error', () => undefined).on('data', (data) => received.push(String(data)));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const proxy = new PeerProxy();
  onTestFinished(() => {
    proxy.close();
    server.close();
  });
  const port = await freePort();
  await proxy.forward('c', port, (server.address() as AddressInfo).port, callerOf);
  return { proxy, port, received };
}

it("the peer proxy stalls only an isolated member's traffic, and resumes its established connections on healing", async () => {
  const { proxy, port, received } = await proxied((head) => head[0]);
  const open = (text: string) => {
    const socket = connect(port, '127.0.0.1').on('error', () => undefined);
    socket.resume().write(text);
    return socket;
  };
  const established = open('a1');
  await expect.poll(() => received).toEqual(['a1']);

  const fault = proxy.isolate('a');
  established.end('a2');
  const late = open('a3');
  const refused = new Promise((resolve) => late.on('close', resolve));
  await once(late, 'connect');
  open('b1');
  await expect.poll(() => received).toEqual(['a1', 'b1']);

  fault.clear();
  await refused;
  await expect.poll(() => received).toEqual(['a1', 'b1', 'a2']);
});

it('identifies a member by a request that follows many probes on its connection', async () => {
  const names = new Map([
    [1, 'a'],
    [2, 'b'],
  ]);
  const { proxy, port, received } = await proxied(memberCalling((at) => names.get(at)));
  let hits = 0;
  proxy.add({ matches: ({ from }) => from === 'a', isHeld: true, onHit: () => hits++ });
  const send = async (peerPort: number): Promise<void> => {
    const socket = connect(port, '127.0.0.1').on('error', () => undefined);
    const probes = 'GET /raft/probing HTTP/1.1\r\n\r\n'.repeat(200);
    received.length = 0;
    socket.resume().write(probes);
    await expect.poll(() => received.join('')).toBe(probes);
    socket.write(`POST /raft HTTP/1.1\r\nX-PeerURLs: http://127.0.0.1:${peerPort}\r\n\r\n`);
  };
  await send(1);
  await expect.poll(() => hits).toBe(1);
  await send(2);
  await expect.poll(() => received.join('')).toContain('127.0.0.1:2');
  expect(received.join('')).not.toContain('127.0.0.1:1');
  expect(hits).toBe(1);
});
