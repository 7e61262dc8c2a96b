import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Dialer } from './dialer.ts';
import { requestStream } from './stream-request.ts';

function collect(url: string, headers: Record<string, string> = {}) {
  const seen = { pieces: [] as Buffer[], failures: [] as string[] };
  const stop = requestStream(
    new Dialer(),
    { url, path: '/stream', headers },
    {
      connected() {},
      data: (bytes) => seen.pieces.push(bytes),
      end() {},
      failed: (reason) => seen.failures.push(reason),
    },
  );
  onTestFinished(stop);
  return seen;
}

function socketPath(): string {
  const dir = mkdtempSync(join(tmpdir(), 'stream-'));
  onTestFinished(() => rmSync(dir, { recursive: true }));
  return join(dir, 'peer');
}

it.skipIf(process.platform === 'win32')(
  'a stream request over a Unix socket delivers chunks that later reads do not overwrite',
  async () => {
    const path = socketPath();
    const server = createServer().listen(path);
    onTestFinished(() => void server.close());
    await once(server, 'listening');
    const { pieces, failures } = collect(`unix://${path}`, { 'X-A': 'b' });
    const [request] = await once(server, 'request');
    expect(request).toMatchObject({ url: '/stream', headers: { host: 'localhost', 'x-a': 'b' } });
    request.socket.write('first');
    await expect.poll(() => pieces.length).toBe(1);
    request.socket.end('second');
    await expect.poll(() => failures).toEqual(['connection closed']);
    expect(pieces.map(String)).toEqual(['first', 'second']);
  },
);

it('a stream request rejects a header value that contains CRLF', () => {
  expect(() => collect(`unix://${socketPath()}`, { 'X-A': 'b\r\nX-C: d' })).toThrow('X-A');
});
