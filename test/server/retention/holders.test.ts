// Each holder is given views of much larger buffers, so these tests do not depend on Node's pool.
import { Duplex } from 'node:stream';
import { expect, it } from 'vitest';
import { AuthTable } from '../../../src/auth/auth-tables.ts';
import { must } from '../../../src/base/assert.ts';
import { buckets, rowKey } from '../../../src/base/buckets.ts';
import { ReassemblyBuffer, requestMemory } from '../../../src/base/flow/memory-budget.ts';
import { ConnectionAccount } from '../../../src/base/flow/response-memory.ts';
import { partsOf } from '../../../src/base/message.ts';
import { keyFromText, NO_LEASE } from '../../../src/base/types.ts';
import { encodeFields } from '../../../src/codec/key-value.ts';
import { encodeInPieces } from '../../../src/codec/wire.ts';
import { Output } from '../../../src/h2/output.ts';
import { readHistory } from '../../../src/mvcc/history.ts';
import { recordRowKey } from '../../../src/mvcc/record.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import type { Entry } from '../../../src/raft/messages.ts';
import { RaftLog } from '../../../src/raft/raft-log.ts';
import { MemoryEngine } from '../../../src/storage/memory-engine.ts';
import { RowCache } from '../../../src/storage/row-cache.ts';
import { RowTable } from '../../../src/storage/rows.ts';
import { newResponseMemory } from '../../support/response-memory.ts';
import { allocateUnrelated, FACTOR, SEED, valueSize } from './generated.ts';

type Values = readonly Uint8Array[];

const EMPTY_LOG = { base: { index: 0, term: 0 }, entries: [], commit: 0, applied: 0 };

const keyAt = (i: number) => rowKey(buckets.lease, String(i));
const isLong = ({ length }: Uint8Array) => length > 4096;
const entriesOf = (values: Values) =>
  values.map((data, i): Entry => ({ type: 'normal', term: 1, index: i + 1, data }));
const dataOf = (log: RaftLog) => log.entriesFrom(1, Infinity).map(({ data }) => data);

function withinChunk(bytes: Uint8Array): Uint8Array {
  return Buffer.concat([bytes], 128 * 1024).subarray(0, bytes.length);
}

/** Each gives the values to a holder, and returns the buffers that the holder has kept. */
const HOLDERS: Record<string, (values: Values) => Promise<Values> | Values> = {
  "a follower's Raft log": (values) => {
    const log = new RaftLog(EMPTY_LOG);
    log.maybeAppend(0, 0, entriesOf(values));
    return dataOf(log);
  },
  'a replayed Raft log': (values) =>
    dataOf(new RaftLog({ ...EMPTY_LOG, entries: entriesOf(values) })),
  'an incomplete request': (values) =>
    values.map((value) => {
      const request = new ReassemblyBuffer(requestMemory);
      request.add(value);
      allocateUnrelated();
      return request.take();
    }),
  "an HTTP/2 connection's socket": (values) => {
    const written: Buffer[] = [];
    const socket = new Duplex({
      write(chunk, _, done) {
        written.push(chunk);
        done();
      },
    });
    const account = new ConnectionAccount(newResponseMemory(), { peer: '', destroy() {} });
    const output = new Output(socket, account, () => {});
    for (const value of values) {
      output.data(1, value, 0, value.length);
      output.flush();
      allocateUnrelated();
    }
    return written;
  },
  'the row cache': (values) => {
    const cache = new RowCache(2 ** 25);
    return values.filter(isLong).map((value, i) => {
      cache.set(keyAt(i), value);
      return must(cache.get(keyAt(i)), 'the row is cached');
    });
  },
  'the table of staged rows': async (values) => {
    const rows = await RowTable.open(new MemoryEngine());
    for (const [i, value] of values.entries()) rows.put(keyAt(i), value);
    return values.map((_, i) => must(rows.get(keyAt(i)), 'the row is staged'));
  },
  'the memory engine': async (values) => {
    const engine = new MemoryEngine();
    await engine.write(values.map((value, i) => ({ key: keyAt(i), value })));
    return values.map((_, i) => must(engine.get(keyAt(i)), 'the row is stored'));
  },
  'a read of history': async (values) => {
    const rows = await RowTable.open(new MemoryEngine());
    for (const [i, value] of values.entries()) {
      const pair = encodeFields(keyFromText('k'), 1, i + 1, i + 1, value, NO_LEASE);
      rows.put(recordRowKey(i + 1, 0), withinChunk(pair));
    }
    const { events } = await readHistory(
      rows,
      { from: 1, to: values.length, revisionsMax: 1000 },
      async () => {},
    );
    return events.map(({ kv }) => kv);
  },
  'the table of users': async (values) => {
    const users = AuthTable.users(await RowTable.open(new MemoryEngine()));
    for (const [i, password] of values.entries()) {
      users.put({ name: Buffer.from(String(i)), password, roles: [], options: null });
      allocateUnrelated();
    }
    return users.all().flatMap(({ name, password }) => [name, password]);
  },
  'a response that refers to long values': (values) =>
    values.flatMap((value) => {
      allocateUnrelated();
      return partsOf(encodeInPieces((w) => w.bytes(value), null)).filter(isLong);
    }),
};

it.for(Object.entries(HOLDERS))(
  '%s retains little more memory than the bytes that it stores',
  async ([, keep]) => {
    const random = seededRandom(SEED);
    const values = Array.from({ length: 200 }, (_, i) => Buffer.alloc(valueSize(random, i), i));
    const kept = await keep(values.map(withinChunk));
    const pinned = [...new Set(kept.map(({ buffer }) => buffer))];
    const pinnedBytes = pinned.reduce((sum, { byteLength }) => sum + byteLength, 0);
    expect(pinnedBytes).toBeLessThan(FACTOR * Buffer.concat(kept).length);
  },
);
