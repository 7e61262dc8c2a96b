// Tests that an inbound stream is given up when etcd would give it up. Time is manual.
import { once } from 'node:events';
import { createServer as createHttpServer, type ServerResponse } from 'node:http';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { afterEach, expect, it } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { cleanups, closeAll, start } from '../../test/support/transports.ts';
import { eventually } from '../../test/support/until.ts';
import type { MemberId } from '../base/types.ts';
import { silentLog } from '../log/log.ts';
import { ClientTls } from '../tls/client-tls.ts';
import { NO_TLS } from '../tls/tls-info.ts';
import { silentObserver } from './context.ts';
import { Dialer } from './dialer.ts';

afterEach(closeAll);

const id = 0xb2n as MemberId;

it('a peer stream waits five seconds for a TLS handshake, which the dial timeout does not cover', async () => {
  const sockets: Socket[] = [];
  let hellos = 0;
  const server = createServer((socket) => {
    sockets.push(socket.on('error', () => {}).once('data', () => hellos++));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  cleanups.push(async () => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  const clock = new HandClock();
  const tls = new ClientTls(
    { ...NO_TLS, minVersion: 'TLS1.2' },
    { log: silentLog(), now: Date.now },
  );
  const member = await start({ id: 0xa1n, clock, dialer: new Dialer({ tls }) });
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  member.transport.setMembers([{ id, peerUrls: [url] }], new Set());
  await eventually(() => hellos === 2);
  const timeouts = () =>
    member.lines.filter(({ fields }) => String(fields['error']).includes('i/o timeout'));
  await clock.advance(4950);
  expect(timeouts()).toEqual([]);
  await clock.advance(50);
  expect(timeouts()).toHaveLength(2);
});

it('a peer stream times out promptly after five seconds of silence, even if the idle member ticks slowly', async () => {
  const streams = new Map<string, ServerResponse>();
  const server = createHttpServer(({ url = '' }, response) => {
    if (!url.startsWith('/raft/stream/')) return;
    response.writeHead(200, { 'X-Server-Version': '3.7.1' }).flushHeaders();
    streams.set(url, response);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  cleanups.push(async () => server.close().closeAllConnections());
  const clock = new HandClock();
  let received = 0;
  const observer = { ...silentObserver, received: () => void received++ };
  const member = await start({ id: 0xa1n, clock, observer });
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  member.transport.setMembers([{ id, peerUrls: [url] }], new Set());
  const count = (word: string) => member.lines.filter(({ msg }) => msg.startsWith(word)).length;
  await eventually(() => count('established') === 2);
  // The last link heartbeats arrive just after a tick.
  await clock.advance(560);
  streams.get('/raft/stream/message/a1')?.write(Buffer.from('00000000000000020808', 'hex'));
  streams.get('/raft/stream/msgapp/a1')?.write(Buffer.of(0));
  await eventually(() => received === 2);
  await clock.advance(4990);
  expect(count('lost')).toBe(0);
  await clock.advance(60);
  expect(count('lost')).toBe(2);
});
