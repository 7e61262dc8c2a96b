// A partial request body is released even if the response ended first.
import { connect } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { requestMemory } from '../../src/base/flow/memory-budget.ts';
import { startEtcd } from '../support/kit.ts';

const WAIT = { timeout: 10_000 };

it.each(['/v3/watch', '/v3/kv/put'])(
  'the server frees the unfinished body of a timed-out %s request when the client disconnects',
  async (path) => {
    await using etcd = await startEtcd();
    const before = requestMemory.bytes;
    const { hostname, port } = new URL(String(etcd.clientUrls[0]));
    const socket = connect(Number(port), hostname).resume();
    onTestFinished(() => void socket.destroy());
    socket.write(
      `POST ${path} HTTP/1.1\r\nHost: ${hostname}\r\nGrpc-Timeout: 1S\r\nContent-Length: 99\r\n\r\n{"ke`,
    );
    await expect.poll(() => socket.bytesRead, WAIT).toBeGreaterThan(0);
    expect(requestMemory.bytes).toBeGreaterThan(before);
    socket.destroy();
    await expect.poll(() => requestMemory.bytes, WAIT).toBe(before);
  },
);
