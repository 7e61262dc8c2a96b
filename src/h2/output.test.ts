// Output arrives complete and in order, whichever buffers it passed through.

import { PassThrough } from 'node:stream';
import { expect, it, vi } from 'vitest';
import { newResponseMemory } from '../../test/support/response-memory.ts';
import { ConnectionAccount } from '../base/flow/response-memory.ts';
import { Output } from './output.ts';

it('small and large frames are written intact and in order when many connections buffer output at once', () => {
  const bodies = [10, 900, 200, 16_000, 50, 16_000, 16_000, 16_000, 16_000, 1];
  const outputs = Array.from({ length: 40 }, (_, connection) => {
    const socket = new PassThrough({ highWaterMark: 1 << 20 });
    const account = new ConnectionAccount(newResponseMemory(), { peer: '', destroy() {} });
    const output = new Output(socket, account, () => undefined);
    // All connections buffer their output before any of them flushes.
    for (const [i, bytes] of bodies.entries()) {
      output.data(2 * i + 1, Buffer.alloc(bytes, connection + i), 0, 5 + bytes);
    }
    return { socket, output };
  });
  for (const [connection, { socket, output }] of outputs.entries()) {
    output.flush();
    const chunks: Buffer[] = [];
    for (let chunk = socket.read(); chunk !== null; chunk = socket.read()) chunks.push(chunk);
    const sent = Buffer.concat(chunks);
    let at = 0;
    for (const [i, bytes] of bodies.entries()) {
      expect(sent.readUIntBE(at, 3)).toBe(5 + bytes);
      expect(sent.readUInt32BE(at + 5)).toBe(2 * i + 1);
      expect(sent.readUInt32BE(at + 10)).toBe(bytes);
      const body = sent.subarray(at + 14, at + 14 + bytes);
      expect(body.equals(Buffer.alloc(bytes, connection + i))).toBe(true);
      at += 14 + bytes;
    }
    expect(at).toBe(sent.length);
  }
});

/** Lets each of several new connections buffer a message of 6 000 bytes. */
function respond(connections: number): { outputs: Output[]; allocatedBytes: number } {
  const message = Buffer.alloc(6000);
  const allocate = vi.spyOn(Buffer, 'allocUnsafeSlow');
  const outputs = Array.from({ length: connections }, () => {
    const account = new ConnectionAccount(newResponseMemory(), { peer: '', destroy() {} });
    const output = new Output(new PassThrough(), account, () => undefined);
    output.data(1, message, 0, 5 + message.length);
    return output;
  });
  const allocatedBytes = allocate.mock.calls.reduce((sum, [size]) => sum + size, 0);
  allocate.mockRestore();
  return { outputs, allocatedBytes };
}

it('connections that respond at once get buffers in proportion to their responses', () => {
  const { allocatedBytes } = respond(500);
  expect(allocatedBytes).toBeGreaterThan(0);
  expect(allocatedBytes).toBeLessThan(500 * 13_000);
});

it('a few connections that respond again allocate no buffer', () => {
  // These connections never flush, so they take all spare buffers that other tests have left.
  respond(100);
  for (const output of respond(8).outputs) output.flush();
  expect(respond(8).allocatedBytes).toBe(0);
});
