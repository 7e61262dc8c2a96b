// Segments that are put together record by record, and what each reader of the WAL makes of them.

import { describe, expect, test } from 'vitest';
import { crc32c } from '../base/crc32c.ts';
import { limits } from '../base/limits.ts';
import type { ClusterId, MemberId } from '../base/types.ts';
import { encodeEntry, encodeHardState } from '../codec/raftpb.ts';
import { encodeWalMetadata } from '../codec/walpb.ts';
import { MemoryDisk } from '../platform/memory-disk.ts';
import { EMPTY_CONF_STATE } from '../raft/membership.ts';
import type { Entry } from '../raft/messages.ts';
import { readHistory } from './history.ts';
import { appendMarkAt, EntryFrameVerifier, FrameEncoder, frameAt, RecordType } from './record.ts';
import { recoverLog } from './recover.ts';
import { listSegments, scanSegment } from './scan.ts';
import { isTempSegment, parseSegmentFile, readSegment, segmentFile } from './segment.ts';

type Part = (frames: FrameEncoder) => void;

const NAME = { file: 'file', sequence: 0, firstIndex: 0 };
const entryOf = (index: number, term: number, bytes = 3): Entry => ({
  type: 'normal',
  term,
  index,
  data: Buffer.alloc(bytes, 'x'),
});
const entry =
  (index: number, term = 2, bytes = 3): Part =>
  (f) =>
    f.entry(entryOf(index, term, bytes));
const commit =
  (index: number, term = 2): Part =>
  (f) =>
    f.state({ term, vote: null, commit: index });
const snapshot =
  (index: number, term = 2): Part =>
  (f) =>
    f.snapshot({ index, term, confState: EMPTY_CONF_STATE });
const raw =
  (type: number, data: Iterable<number>): Part =>
  (f) =>
    f.record(type, Uint8Array.from(data));
const metadata =
  (id = 1n): Part =>
  (f) =>
    f.metadata(encodeWalMetadata({ memberId: id as MemberId, clusterId: 1n as ClusterId }));
const crcRecord: Part = (f) => f.crcRecord();

/** Encodes appends. `starts` has the offset of each, and where the last one ends. */
function encode(appends: readonly Part[][], { crc = 0, isMarked = true } = {}) {
  const frames = new FrameEncoder(crc);
  const starts = [0];
  let bytes = Buffer.alloc(0);
  for (const parts of appends) {
    frames.begin(bytes.length);
    for (const part of parts) part(frames);
    bytes = Buffer.concat([bytes, frames.finish().subarray(isMarked ? 0 : 32)]);
    starts.push(bytes.length);
  }
  return { bytes, crc: frames.crc, at: (append: number) => starts[append] ?? Number.NaN };
}

const ours = (...appends: Part[][]) => encode([[metadata()], ...appends]);
/** etcd writes no append marks. */
const etcds = (...appends: Part[][]) =>
  encode([[crcRecord, metadata()], ...appends], { isMarked: false });
const padded = (bytes: Buffer, zeros = 1024) => Buffer.concat([bytes, Buffer.alloc(zeros)]);
const flipped = (bytes: Buffer, at: number, bits = 1) => {
  const copy = Buffer.from(bytes);
  copy.writeUInt8(copy.readUInt8(at) ^ bits, at);
  return copy;
};
const zeroed = (bytes: Buffer, from: number, to: number) => Buffer.from(bytes).fill(0, from, to);

function verdict(bytes: Buffer, isLast = true): string {
  try {
    const { torn, end } = readSegment(NAME, bytes, isLast);
    return torn === null ? `clean at ${end}` : `torn at ${end}: ${torn}`;
  } catch (error) {
    return String(error).replace('WalCorruptError: wal: file is ', '').replace('offset ', '');
  }
}

async function diskWith(files: Record<string, Buffer>): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  await disk.makeDir('wal');
  for (const [name, bytes] of Object.entries(files)) {
    (await disk.open(`wal/${name}`, 'create')).write(0, bytes);
  }
  return disk;
}

/** Consecutive segments, each given as its first index and its records after the metadata. */
function chain(...segments: [firstIndex: number, ...parts: Part[]][]): Record<string, Buffer> {
  let crc = 0;
  return Object.fromEntries(
    segments.map(([firstIndex, ...parts], sequence) => {
      const encoded = encode([[metadata()], parts], { crc });
      crc = encoded.crc;
      return [segmentFile(sequence, firstIndex), encoded.bytes];
    }),
  );
}

test('the WAL recognizes segments and their temporary files only by their exact names', () => {
  const file = segmentFile(0x1a, 0x2b);
  expect(parseSegmentFile(file)).toEqual({ file, sequence: 0x1a, firstIndex: 0x2b });
  for (const other of [`x${file}`, `${file}.broken`]) expect(parseSegmentFile(other)).toBeNull();
  const temporary = ['0.tmp', '1.tmp', `${segmentFile(0, 0)}.tmp`];
  expect([...temporary, '2.tmp', '', file].filter(isTempSegment)).toEqual(temporary);
});

describe('a segment that etcd-node wrote', () => {
  const { bytes, at } = ours([entry(1), entry(2, 2, 1500)], [entry(3), entry(4, 2, 1500)]);
  const [last, end] = [at(2), at(3)];
  const [third, fourth] = [last + 32, last + 64];
  const whole = padded(bytes);

  test.each([
    ['is whole', whole, `clean at ${end}`],
    ['ends with its last append', bytes, `clean at ${end}`],
    ['ends between two frames', bytes.subarray(0, fourth), `torn at ${fourth}: append incomplete`],
    [
      'ends in a length word',
      bytes.subarray(0, fourth + 7),
      `torn at ${fourth}: frame longer than the file`,
    ],
    [
      'ends in a record',
      bytes.subarray(0, end - 1),
      `torn at ${fourth}: frame longer than the file`,
    ],
    ['ends in a mark', bytes.subarray(0, last + 31), `torn at ${last}: frame longer than the file`],
    [
      'lacks a sector of its last append',
      zeroed(whole, 2048, 2560),
      `torn at ${fourth}: crc mismatch`,
    ],
    [
      'lacks the rest of a sector',
      zeroed(whole, fourth, 2048),
      `torn at ${fourth}: append incomplete`,
    ],
    [
      'lacks the sector of its last mark',
      zeroed(whole, last, 2048),
      `torn at ${last}: append incomplete`,
    ],
    [
      'has a zeroed length word',
      zeroed(whole, third, third + 8),
      `corrupt at ${third}: append incomplete, although no sector is missing`,
    ],
    [
      'has a changed value',
      flipped(whole, 2100),
      `corrupt at ${fourth}: crc mismatch, although no sector is missing`,
    ],
    [
      'has a changed value and no zeros after it',
      flipped(bytes, 2100),
      `corrupt at ${fourth}: crc mismatch, although no sector is missing`,
    ],
    [
      'has wrong padding bits',
      flipped(whole, third + 7),
      `corrupt at ${third}: malformed length word, although no sector is missing`,
    ],
    [
      'has a length beyond its append',
      flipped(whole, fourth + 1, 8),
      `corrupt at ${fourth}: frame longer than the file, although no sector is missing`,
    ],
    [
      'has a length beyond 4 GiB',
      flipped(whole, third + 4),
      `corrupt at ${third}: frame longer than the file, although no sector is missing`,
    ],
    [
      'has an invalid tag',
      flipped(whole, third + 8, 7),
      `corrupt at ${third}: malformed record, although no sector is missing`,
    ],
    [
      'has a changed last mark',
      flipped(whole, last + 20),
      `corrupt at ${last}: malformed record, although no sector is missing`,
    ],
    [
      'ends with a changed mark',
      flipped(bytes, last + 20).subarray(0, third),
      `corrupt at ${last}: malformed record, although no sector is missing`,
    ],
    [
      'has a mark with another crc',
      flipped(whole, last + 11),
      `corrupt at ${last}: crc chain mismatch`,
    ],
    [
      'lacks a sector of an earlier append',
      zeroed(whole, 512, 1024),
      `corrupt at ${at(1) + 64}: crc mismatch, and data after the append's end at ${last} follows`,
    ],
    [
      'lacks the sector of an earlier mark',
      zeroed(whole, at(1), 512),
      `corrupt at ${at(1)}: append incomplete, and an append at ${last} follows`,
    ],
    ['ends in its header', bytes.subarray(0, 32), 'corrupt at 32: the header is incomplete'],
    ['is empty', Buffer.alloc(0), 'corrupt at 0: the header is incomplete'],
  ])('is classified as clean, torn or corrupt if it %s', (_, content, expected) => {
    expect(verdict(content)).toBe(expected);
  });

  test('may have a torn write only if it is the last segment', () => {
    expect(verdict(whole, false)).toBe(`clean at ${end}`);
    expect(verdict(bytes.subarray(0, fourth), false)).toBe(
      `corrupt at ${fourth}: append incomplete, and a segment follows`,
    );
  });

  test('is corrupt if its header has metadata but is incomplete', () => {
    const header = encode([[metadata(), commit(0)]]).bytes;
    expect(verdict(header.subarray(0, at(1)))).toBe(
      `corrupt at ${at(1)}: the header is incomplete`,
    );
  });

  test('is corrupt if its last frame is damaged, even one shorter than an append mark', () => {
    const short = ours([entry(1), commit(1)]);
    expect(verdict(flipped(short.bytes, short.at(2) - 6))).toBe(
      `corrupt at ${short.at(2) - 24}: crc mismatch, although no sector is missing`,
    );
  });

  test("is corrupt if a frame's length field is altered, even if the next sector is missing", () => {
    const long = ours([entry(1, 2, 504 - at(1) - 64), entry(2, 2, 100)]);
    expect(verdict(flipped(padded(long.bytes.subarray(0, 512)), 511))).toBe(
      'corrupt at 504: malformed length word, although no sector is missing',
    );
  });

  test('is corrupt if a valid append follows a long run of zeroed bytes', () => {
    const long = ours([entry(1, 2, 200_000)], []);
    expect(verdict(zeroed(long.bytes, long.at(1), long.at(2)))).toBe(
      `corrupt at ${long.at(1)}: append incomplete, and an append at ${long.at(2)} follows`,
    );
  });

  const HUGE_TERM = [0x08, 0, 0x10, ...Array(9).fill(0xff), 1];
  const STATE_WITH_DATA = [...encodeHardState({ term: 1, vote: null, commit: 0 }), 0x22, 1, 0];

  test.each([
    ['an unknown type', raw(9, [1]), 'unknown record type'],
    ['other metadata', metadata(2n), 'metadata differ'],
    [
      'a vote read as an entry',
      raw(RecordType.ENTRY, HUGE_TERM),
      'malformed record, although no sector is missing',
    ],
    [
      'an entry read as a hard state',
      raw(RecordType.STATE, STATE_WITH_DATA),
      'malformed record, although no sector is missing',
    ],
    [
      'an entry of an unknown type',
      raw(RecordType.ENTRY, [0x08, 3, 0x10, 1, 0x18, 1]),
      'malformed record, although no sector is missing',
    ],
    [
      'an entry whose data is cut short',
      raw(RecordType.ENTRY, [0x08, 0, 0x10, 1, 0x18, 1, 0x22, 5, 0]),
      'malformed record, although no sector is missing',
    ],
  ])('is corrupt with a record of %s', (_, part, reason) => {
    expect(verdict(padded(ours([part]).bytes))).toBe(`corrupt at ${at(1) + 32}: ${reason}`);
  });

  test('may repeat its metadata and its crc, and omit the type of an entry as etcd 3.7 does', () => {
    const content = ours([metadata(), crcRecord, raw(RecordType.ENTRY, [0x10, 2, 0x18, 1])]);
    expect(readSegment(NAME, content.bytes, true)).toMatchObject({
      entries: [{ type: 'normal', term: 2, index: 1 }],
      appendStart: content.at(1),
      appendEnd: content.at(2),
    });
  });

  describe('and whose tail repair was interrupted', () => {
    // The append was cut short 24 bytes before its end, where the 32 bytes of a mark were written.
    const cut = ours([entry(1, 2, 384), commit(1)]);
    const start = cut.at(2) - 24;
    const frames = new FrameEncoder(readSegment(NAME, cut.bytes.subarray(0, start), true).crc);
    frames.begin(start);
    const repaired = Buffer.concat([cut.bytes.subarray(0, start), frames.finish()]);

    test('counts as torn if the file ends inside the append mark that the repair wrote', () => {
      expect(verdict(repaired)).toBe(`clean at ${start + 32}`);
      expect(verdict(repaired.subarray(0, start + 31))).toBe(
        `torn at ${start}: frame longer than the file`,
      );
    });

    test("counts as corrupt if the repair's append mark is altered, or is missing with data after it", () => {
      expect(verdict(padded(flipped(repaired, start + 20)))).toMatch(/^corrupt/);
      expect(verdict(flipped(zeroed(padded(repaired), start, 1024), 1100))).toMatch(/^corrupt/);
    });
  });
});

describe("a segment that Go's etcd wrote", () => {
  const { bytes, at } = etcds([entry(1)], [entry(2, 2, 1500)], [entry(3)], [entry(4)]);
  const upTo = (append: number) => padded(bytes.subarray(0, at(append)));

  test.each([
    ['is whole', padded(bytes), `clean at ${at(5)}`],
    ['ends in a record', bytes.subarray(0, 1000), `torn at ${at(2)}: frame longer than the file`],
    [
      'lacks a sector of its last record',
      zeroed(upTo(3), 512, 1024),
      `torn at ${at(2)}: crc mismatch`,
    ],
    [
      'lacks a sector, and one record follows',
      zeroed(upTo(4), 512, 1024),
      `torn at ${at(2)}: crc mismatch`,
    ],
    [
      'lacks a length word',
      zeroed(upTo(3), at(2), at(2) + 8),
      `torn at ${at(2)}: append incomplete`,
    ],
    [
      'lacks a sector, and two unrelated records follow',
      flipped(zeroed(bytes, 512, 1024), at(4) + 26),
      `torn at ${at(2)}: crc mismatch`,
    ],
    [
      'lacks a sector, and an unreadable record follows',
      flipped(zeroed(bytes, 512, 1024), at(4) + 8, 7),
      `torn at ${at(2)}: crc mismatch`,
    ],
    [
      'lacks a sector, and two chained records follow',
      zeroed(bytes, 512, 1024),
      `corrupt at ${at(2)}: crc mismatch, and a valid record at ${at(3)} follows`,
    ],
    [
      'has a changed value',
      flipped(upTo(3), 600),
      `corrupt at ${at(2)}: crc mismatch, although no sector is missing`,
    ],
  ])('is classified as clean, torn or corrupt if it %s', (_, content, expected) => {
    expect(verdict(content)).toBe(expected);
  });

  test('is torn if a record and a bare crc record follow a missing sector', () => {
    const content = etcds([entry(1, 2, 1500)], [entry(2), crcRecord]);
    expect(verdict(zeroed(content.bytes, 512, 1024))).toBe(
      `torn at ${content.at(1)}: crc mismatch`,
    );
  });

  test('reports no last append to sync again, and may begin with any crc', () => {
    const content = encode([[crcRecord, metadata()]], { crc: 77, isMarked: false });
    expect(readSegment(NAME, content.bytes, true)).toMatchObject({
      seed: 77,
      appendStart: content.at(1),
      appendEnd: null,
    });
  });

  test("is validated by etcd's rules where etcd has continued a segment of etcd-node", () => {
    const header = ours();
    const parts = [entry(1), entry(2, 2, 1500), entry(3), entry(4)];
    const rest = encode([parts], { crc: header.crc, isMarked: false });
    const content = zeroed(Buffer.concat([header.bytes, rest.bytes]), 512, 1024);
    expect(verdict(content)).toMatch(/crc mismatch, and a valid record at \d+ follows$/);
    expect(verdict(content.subarray(0, 1200))).toMatch(/^torn/);
  });
});

describe('WAL frames', () => {
  const { bytes, crc } = encode([[entry(1, 2, 20)]], { isMarked: false });

  test('that are truncated are not accepted as entries or append marks', () => {
    expect(new EntryFrameVerifier(bytes).isEntry(0, 0)).toBe(true);
    expect(crc).toBe(crc32c(encodeEntry(entryOf(1, 2, 20))));
    for (let length = 1; length < bytes.length; length++) {
      const part = bytes.subarray(0, length);
      expect(frameAt(part, 0).kind).toBe('short');
      expect(new EntryFrameVerifier(part).isEntry(0, 0)).toBe(false);
      expect(appendMarkAt(part, 0)).toBeNull();
    }
  });

  test('with any flipped bit outside the padding are not accepted as entries', () => {
    const length = 8 + bytes.readUInt32LE(0);
    for (let bit = 0; bit < 8 * length; bit++) {
      const changed = flipped(padded(bytes, 16), bit >> 3, 1 << (bit & 7));
      expect(new EntryFrameVerifier(changed).isEntry(0, 0), `bit ${bit}`).toBe(false);
    }
  });

  test('of a huge append release their large buffer by the next append', () => {
    const frames = new FrameEncoder(0);
    const [huge, next] = [limits.walBufferBytesKept, 1].map((size) => {
      frames.begin(0);
      entry(1, 2, size)(frames);
      return frames.finish().buffer.byteLength;
    });
    expect(huge).toBeGreaterThan(limits.walBufferBytesKept);
    expect(next).toBeLessThan(limits.walBufferBytesKept);
  });

  test.each([3, 11])(
    "stay valid when crc records make the encoder's buffer grow, after an entry of %d bytes",
    (size) => {
      const content = ours([entry(1, 2, size), ...Array(4200).fill(crcRecord)]);
      expect(verdict(content.bytes)).toBe(`clean at ${content.at(2)}`);
    },
  );

  test('are read until a length field whose 64 bits are all zero', () => {
    expect(frameAt(Buffer.from('0000000001000000', 'hex'), 0).kind).toBe('short');
    expect(frameAt(Buffer.from('0000000000000001', 'hex'), 0).kind).toBe('malformed');
  });
});

describe('WAL recovery', () => {
  async function recover(files: Record<string, Buffer>) {
    const disk = await diskWith({ ...files, 'lost+found': Buffer.alloc(1) });
    const log = await recoverLog(disk, 'wal', await listSegments(disk, 'wal'));
    return {
      ...log,
      summary: [log.snapshot.index, ...log.entries.map((e) => `${e.term}/${e.index}`)].join(' '),
    };
  }

  test.each<[string, Part[], string]>([
    [
      'starts at a snapshot of the commit index',
      [entry(1), entry(2), entry(3), commit(2), snapshot(2)],
      '2 2/3',
    ],
    [
      'skips a snapshot beyond the commit index',
      [entry(1), entry(2), commit(1), snapshot(2)],
      '0 2/1 2/2',
    ],
    [
      'falls back to the previous snapshot if the last is uncommitted',
      [entry(1), entry(2), entry(3), commit(1), snapshot(1), snapshot(3)],
      '1 2/2 2/3',
    ],
    [
      'takes a snapshot that is committed later',
      [entry(1), entry(2), snapshot(1), commit(1)],
      '1 2/2',
    ],
    [
      'keeps entries across two snapshots',
      [entry(1), entry(2), entry(3), commit(2), snapshot(1), snapshot(2)],
      '2 2/3',
    ],
    [
      'drops entries that a received snapshot replaced',
      [entry(1), entry(2), entry(3), commit(2, 3), snapshot(2, 3)],
      '2',
    ],
    [
      'keeps the entries between two records of the same snapshot',
      [entry(1), entry(2), snapshot(2, 3), commit(2, 3), entry(3, 3), snapshot(2, 3)],
      '2 3/3',
    ],
    [
      'drops entries that were overwritten before the snapshot',
      [entry(1), entry(2), entry(3), entry(1, 3), snapshot(2, 3), commit(2, 3)],
      '2',
    ],
    [
      'drops entries that follow a gap at the snapshot',
      [entry(1), entry(3), commit(2), snapshot(2)],
      '2',
    ],
    ['keeps entries that precede the record of the empty log', [entry(1), snapshot(0, 0)], '0 2/1'],
  ])('%s', async (_, parts, summary) => {
    expect((await recover(chain([0, ...parts]))).summary).toBe(summary);
  });

  test('finds the hard state and the snapshot in earlier segments, and reads no further', async () => {
    const files = chain([0, entry(1)], [2, entry(2), commit(2), snapshot(2)], [3, entry(3)]);
    const log = await recover({ ...files, [segmentFile(0, 0)]: Buffer.alloc(9, 1) });
    expect(log).toMatchObject({ summary: '2 2/3', written: { term: 2, commit: 2 } });
  });

  test('reads an earlier segment if the last one begins after the snapshot index', async () => {
    const files = chain([0, entry(1), entry(2)], [3, entry(3), commit(1), snapshot(1)]);
    expect((await recover(files)).summary).toBe('1 2/2 2/3');
  });

  test('returns an empty hard state if the WAL has none', async () => {
    expect((await recover(chain([0]))).hardState).toEqual({ term: 0, vote: null, commit: 0 });
  });

  const [first, second] = [segmentFile(0, 0), segmentFile(1, 2)];
  const head = ours([entry(1)]);
  const successor = (id: bigint, crc = head.crc) => encode([[metadata(id)]], { crc }).bytes;

  test.each<[string, Record<string, Buffer>]>([
    ['commit 2 is beyond the last entry, 1', chain([0, entry(1), commit(2)])],
    ['entry 5 follows entry 3', chain([0, snapshot(2), commit(2), entry(3), entry(5)])],
    ['the term goes back to 1 at entry 2', chain([0, entry(1), entry(2, 1)])],
    [
      'snapshot 1 has a different term',
      chain([0, entry(1), commit(1), snapshot(1, 1), snapshot(1)]),
    ],
    ['the first segments are missing', chain([5, commit(0)])],
    [
      'no crc record at the beginning',
      { [first]: encode([[metadata()]], { isMarked: false }).bytes },
    ],
    [
      `the segment after ${first} is missing`,
      { [first]: head.bytes, [segmentFile(2, 2)]: successor(1n) },
    ],
    ['crc chain mismatch', { [first]: head.bytes, [second]: successor(1n, 5) }],
    ['metadata differ', { [first]: head.bytes, [second]: successor(2n) }],
    [
      'append incomplete, and a segment follows',
      { [first]: head.bytes.subarray(0, -32), [second]: successor(1n) },
    ],
  ])('fails if %s', async (reason, files) => {
    await expect(recover(files)).rejects.toMatchObject({ name: 'WalCorruptError', reason });
  });
});

describe('scanning a WAL segment', () => {
  async function scan(bytes: Buffer, end: number | null = null): Promise<string> {
    let count = 0;
    try {
      const disk = await diskWith({ file: bytes });
      for await (const records of scanSegment(disk, 'wal/file', end)) count += records.length;
      return `${count} records`;
    } catch (error) {
      return `${count} records, ${String(error).replace(/.* offset /, '')}`;
    }
  }

  const { bytes, at } = ours([entry(1), entry(2)], [entry(3)]);
  const second = at(1) + 64;
  const FAR = 300 * 1024;

  test.each([
    ['accepts trailing zeros', padded(bytes, FAR), '7 records'],
    ['accepts records that etcd wrote', etcds([entry(1)]).bytes, '3 records'],
    [
      'accepts a record that is longer than a read chunk',
      ours([entry(1, 2, 2 * FAR), entry(2)]).bytes,
      '5 records',
    ],
    ['finds a changed value', flipped(bytes, second + 26), `4 records, ${second}: crc mismatch`],
    ['finds an invalid tag', flipped(bytes, second + 8, 7), `4 records, ${second}: crc mismatch`],
    ['finds an unknown type', flipped(bytes, second + 9, 8), `4 records, ${second}: crc mismatch`],
    [
      'detects an altered append mark',
      flipped(bytes, at(2) + 20),
      `5 records, ${at(2)}: crc mismatch`,
    ],
    [
      'finds wrong padding bits',
      flipped(bytes, second + 7),
      `4 records, ${second}: malformed length word`,
    ],
    ['finds a gap', zeroed(bytes, second, at(2)), `4 records, ${second}: data follows a gap`],
    [
      'finds a gap of whole chunks',
      Buffer.concat([padded(bytes, 256 * 1024 - at(3)), bytes]),
      `7 records, ${256 * 1024}: data follows a gap`,
    ],
    [
      'finds an append that lacks a record',
      bytes.subarray(0, second),
      `4 records, ${second}: records are missing`,
    ],
    [
      'detects a truncated append mark',
      bytes.subarray(0, at(2) + 9),
      `5 records, ${at(2)}: records are missing`,
    ],
    ['finds a file without records', Buffer.alloc(64), '0 records, 0: records are missing'],
  ])('%s', async (_, content, expected) => {
    expect(await scan(content)).toBe(expected);
  });

  test('stops exactly at a given end offset', async () => {
    expect(await scan(flipped(bytes, at(2) + 20), at(2))).toBe('5 records');
    expect(await scan(padded(bytes), at(3) + 8)).toBe(`7 records, ${at(3)}: records are missing`);
  });
});

describe('reading past entries from the WAL', () => {
  async function history(files: Record<string, Buffer>, after: number, upTo: number) {
    const taken: string[] = [];
    const isComplete = await readHistory(
      await diskWith(files),
      'wal',
      { after, upTo },
      async (list) => {
        if (list.length > 0)
          taken.push(list.map(({ term, index }) => `${term}/${index}`).join(' '));
      },
    );
    return isComplete && taken;
  }

  test('returns nothing for an empty index range', async () => {
    expect(await history({}, 3, 3)).toEqual([]);
  });

  test('delivers them in batches, up to the commit index of each segment', async () => {
    const files = chain(
      [0, entry(1), entry(2), commit(1), snapshot(1)],
      [3, entry(2, 3), entry(3, 3), entry(4, 4), snapshot(3, 3)],
    );
    expect(await history(files, 0, 3)).toEqual(['2/1', '3/2 3/3']);
  });

  test('ignores a damaged segment before the requested range', async () => {
    const files = chain([0, entry(1)], [2, entry(2), entry(3), snapshot(3)]);
    expect(await history({ ...files, [segmentFile(0, 0)]: Buffer.alloc(9, 1) }, 2, 3)).toEqual([
      '2/3',
    ]);
  });

  test.each<[string, Record<string, Buffer>]>([
    ['begins after the start of the range', chain([1, entry(1), entry(2), snapshot(2)])],
    ['has no snapshot record at the end of the range', chain([0, entry(1), entry(2)])],
    ['has a gap', chain([0, entry(2), snapshot(2)])],
    ['has no entries before the snapshot', chain([0, snapshot(2)])],
    ['lacks the last entry of the snapshot', chain([0, entry(1), snapshot(2)])],
    [
      'overwrites a committed entry',
      chain([0, entry(1), commit(1)], [2, entry(1), entry(2), snapshot(2)]),
    ],
    ['has an unreadable entry', chain([0, raw(RecordType.ENTRY, [0x22, 5]), snapshot(2)])],
    ['is damaged', { [segmentFile(0, 0)]: Buffer.alloc(9, 1) }],
  ])('returns false if the WAL %s', async (_, files) => {
    expect(await history(files, 0, 2)).toBe(false);
  });

  test('rethrows an error of its consumer', async () => {
    const disk = await diskWith(chain([0, entry(1), snapshot(1)]));
    const take = () => Promise.reject(new Error('no space'));
    await expect(readHistory(disk, 'wal', { after: 0, upTo: 1 }, take)).rejects.toThrow('no space');
  });
});
