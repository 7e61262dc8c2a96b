import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { freePort } from '../../../test/support/ports.ts';
import { PeerProxy } from './peer-proxy.ts';

it("the peer proxy stalls only an isolated member's traffic, and resumes its established connections on healing", async () => {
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
  await proxy.forward('c', port, (server.address() as AddressInfo).port, (head) => head[0]);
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
