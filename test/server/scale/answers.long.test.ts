// A 500 MB response over gRPC and JSON. It must arrive complete, in chunks that let other requests
// run, and without several copies in memory.

import { once } from 'node:events';
import { request } from 'node:http';
import { finished } from 'node:stream/promises';
import { expect } from 'vitest';
import { Connection, frame } from '../../support/grpc.ts';
import { atScale, fill, measure, type Site } from './scale.ts';

const KEYS = 34_000;
const VALUE_BYTES = 15_000;
/** The range of all keys under `fill/`. */
const RANGE = { key: 'fill/', rangeEnd: 'fill0' };

atScale('an answer of 500 MB', {}, async (site) => {
  await fill(site, { keys: KEYS, valueBytes: VALUE_BYTES });

  const calls = [
    ['over gRPC', 'Range', Buffer.alloc(0)],
    // A limit of -1, which means all in one message.
    ['as a stream of one message', 'RangeStream', Buffer.from('18ffffffffffffffffff01', 'hex')],
  ] as const;
  for (const [what, method, more] of calls) {
    await measure(site, what, async () => {
      const { bytes, begin } = await rangeOverGrpc(site, method, more);
      expect(bytes).toBeGreaterThan(KEYS * VALUE_BYTES);
      // Prefix and message.
      expect(bytes).toBe(5 + begin.readUInt32BE(1));
    });
  }

  await measure(site, 'over JSON', async () => {
    const { bytes, end } = await rangeOverJson(site);
    expect(bytes).toBeGreaterThan((KEYS * VALUE_BYTES * 4) / 3);
    expect(end).toMatch(new RegExp(`"\\}\\],"count":"${KEYS}"\\}$`));
  });
});

// Each value of 4 KiB or more is a separate part of the response, so this size gives the most parts.
atScale('a response of 100 000 values of 4 KiB', {}, async (site) => {
  const [keys, valueBytes] = [100_000, 4096];
  await fill(site, { keys, valueBytes });
  const prevKv = Buffer.from('1801', 'hex');
  const calls = [
    ['read', 'Range', Buffer.alloc(0)],
    ['deleted with prev_kv', 'DeleteRange', prevKv],
  ] as const;
  for (const [what, method, more] of calls) {
    await measure(site, what, async () => {
      const { bytes, begin } = await rangeOverGrpc(site, method, more);
      expect(bytes).toBeGreaterThan(keys * valueBytes);
      expect(bytes).toBe(5 + begin.readUInt32BE(1));
    });
  }
});

/** How many bytes came, and the first of them. */
async function rangeOverGrpc(
  { member }: Site,
  method: string,
  more: Buffer,
): Promise<{ bytes: number; begin: Buffer }> {
  const field = (tag: number, text: string): Buffer =>
    Buffer.concat([Buffer.from([tag, text.length]), Buffer.from(text)]);
  const message = Buffer.concat([field(10, RANGE.key), field(18, RANGE.rangeEnd), more]);
  const connection = new Connection(member.url);
  const call = connection.open(`etcdserverpb.KV/${method}`).end(frame(message));
  let bytes = 0;
  let begin = Buffer.alloc(0);
  call.on('data', (chunk: Buffer) => {
    if (begin.length < 5) begin = Buffer.concat([begin, chunk]);
    bytes += chunk.length;
  });
  const [[trailers]] = await Promise.all([once(call, 'trailers'), finished(call)]);
  connection.close();
  expect(trailers).toMatchObject({ 'grpc-status': '0' });
  return { bytes, begin };
}

/** How many bytes came, and the last of them. */
function rangeOverJson({ member }: Site): Promise<{ bytes: number; end: string }> {
  const { hostname, port } = new URL(`http://${member.endpoint}`);
  return new Promise((done, fail) => {
    const call = request({ hostname, port, method: 'POST', path: '/v3/kv/range' }, (answer) => {
      let bytes = 0;
      let end: Buffer = Buffer.alloc(0);
      answer.on('data', (chunk: Buffer) => {
        bytes += chunk.length;
        end = chunk.length < 100 ? Buffer.concat([end, chunk]) : chunk;
      });
      answer.once('end', () => done({ bytes, end: end.toString('latin1').slice(-100) }));
      answer.once('error', fail);
    });
    call.once('error', fail);
    const base64 = (text: string): string => Buffer.from(text).toString('base64');
    call.end(JSON.stringify({ key: base64(RANGE.key), range_end: base64(RANGE.rangeEnd) }));
  });
}
