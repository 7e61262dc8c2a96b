import { beforeEach, expect, it } from 'vitest';
import { must } from '../base/assert.ts';
import type { ClusterId, MemberId } from '../base/types.ts';
import { MemoryDisk } from '../platform/memory-disk.ts';
import { EMPTY_CONF_STATE } from '../raft/membership.ts';
import { readHistory } from './history.ts';
import { scanSegment } from './scan.ts';
import { Wal } from './wal.ts';

let disk: MemoryDisk;
let wal: Wal;

beforeEach(async () => {
  disk = new MemoryDisk();
  await disk.makeDir('member');
  const ids = { memberId: 1n as MemberId, clusterId: 2n as ClusterId };
  wal = await Wal.create(disk, 'member/wal', ids, { clock: { monotonic: () => 0 } });
  return () => wal.close();
});

async function append(term: number, indexes: number[], commit: number, bytes = 8): Promise<void> {
  const data = Buffer.alloc(bytes, 7);
  const entries = indexes.map((index) => ({ type: 'normal' as const, term, index, data }));
  await wal.append({ entries, hardState: { term, vote: null, commit }, mustSync: true });
}

const snapshot = (term: number, index: number) =>
  wal.saveSnapshot({ index, term, confState: EMPTY_CONF_STATE });
const segment = (at: number): string => `member/wal/${wal.extents()[at]?.file}`;

/** The terms of the entries, or `null` if the WAL does not suffice. */
async function terms(after: number, upTo: number): Promise<number[] | null> {
  const found: number[] = [];
  const isComplete = await readHistory(disk, 'member/wal', { after, upTo }, async (entries) => {
    found.push(...entries.map(({ term }) => term));
  });
  return isComplete ? found : null;
}

it('readHistory omits overwritten entries, across chunks and segments', async () => {
  wal.endSegment();
  await append(2, [1, 2, 3, 4], 1, 600_000);
  await append(3, [3, 4, 5], 5);
  await snapshot(3, 4);
  expect(await terms(0, 4)).toEqual([2, 2, 3, 3]);
  expect(await terms(3, 4)).toEqual([3]);
});

it.each([
  ['a restore', 1, 1, 2],
  ['a received snapshot beyond the log', 2, 2, 5],
  ['a received snapshot that contradicts the log', 2, 3, 2],
])('readHistory fails for a range of entries that spans %s', async (_, logTerm, term, index) => {
  await append(logTerm, [1, 2], 1);
  await snapshot(term, index);
  await append(4, [index + 1], index + 1);
  await snapshot(4, index + 1);
  expect(await terms(0, index + 1)).toBeNull();
  expect(await terms(index, index + 1)).toEqual([4]);
});

it.each([0, 1])(
  'readHistory fails if WAL segment %i of the requested range is missing',
  async (missing) => {
    wal.endSegment();
    await append(2, [1, 2], 1);
    wal.endSegment();
    await append(3, [2], 1);
    await append(3, [3], 3);
    await snapshot(3, 3);
    await disk.remove(segment(missing));
    expect(await terms(0, 3)).toBeNull();
  },
);

it('scanSegment reports corruption for a truncation anywhere in the written part of a segment', async () => {
  await append(2, [1, 2], 1);
  const end = must(wal.extents()[0]?.end, 'it is being appended to');
  const scan = async (): Promise<void> => {
    for await (const records of scanSegment(disk, segment(0), end))
      expect(records.length).toBeLessThan(8);
  };
  await scan();
  const file = await disk.open(segment(0), 'write');
  for (let size = end - 1; size >= 0; size--) {
    await file.truncate(size);
    await expect(scan()).rejects.toThrow('is corrupt');
  }
});
