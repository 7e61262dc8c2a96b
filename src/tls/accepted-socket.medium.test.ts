import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { connect, TLSSocket } from 'node:tls';
import { expect, it, onTestFinished, vi } from 'vitest';
import { Authority } from '../../test/support/certificates.ts';
import { AcceptedSocket } from './accepted-socket.ts';

const MIB = 1024 * 1024;
// A lone connection then writes in pieces of 8 MiB.
vi.hoisted(() => vi.spyOn(process, 'constrainedMemory').mockReturnValue(128 * 1024 * 1024));

it('an accepted socket writes large data completely and in order, in chunks of at most 8 MiB', async () => {
  const { cert, key } = new Authority().issue();
  const parts = [randomBytes(9 * MIB), 'é'.padEnd(6 * MIB), randomBytes(3 * MIB), 'end'];
  const writev = vi.spyOn(TLSSocket.prototype, '_writev');
  onTestFinished(() => void vi.restoreAllMocks());
  const server = createServer((raw) => {
    const socket = new AcceptedSocket(raw, { cert, key });
    for (const part of parts) socket.write(part);
    socket.end();
  });
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  const received = await buffer(connect({ port, host: '127.0.0.1', rejectUnauthorized: false }));
  expect(received.equals(Buffer.concat(parts.map((part) => Buffer.from(part))))).toBe(true);
  const sizes = writev.mock.calls.map(
    ([chunks]) => Buffer.concat(chunks.map(({ chunk }) => Buffer.from(chunk))).length,
  );
  expect(Math.max(...sizes)).toBe(8 * MIB);
});
