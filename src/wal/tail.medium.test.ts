import { beforeAll, describe, expect, test } from 'vitest';
import type { ClusterId, MemberId } from '../base/types.ts';
import { MemoryDisk } from '../platform/memory-disk.ts';
import { decodeRecord, FrameEncoder, frameAt, RecordType } from './record.ts';
import { WalCorruptError } from './segment.ts';
import { Wal } from './wal.ts';

const DIR = '/wal';
const FILE = '0000000000000000-0000000000000000.wal';
const options = { clock: { monotonic: () => 0 } };
const metadata = { memberId: 3n as MemberId, clusterId: 4n as ClusterId };

/** Small, because the tests copy the file thousands of times. */
const ZEROS_KEPT = 16 * 1024;

interface Sample {
  /** The file, with some of the zeros after the last append. */
  readonly bytes: Buffer;
  /** Where each append begins; the last element is where the last one ends. */
  readonly starts: number[];
  /** Index of the last entry of each append. */
  readonly lastIndexes: number[];
}

/** Appends of several entries each, of sizes that make frames cross sectors. */
async function buildSample(): Promise<Sample> {
  const disk = new MemoryDisk();
  const wal = await Wal.create(disk, DIR, metadata, options);
  const starts: number[] = [];
  const lastIndexes: number[] = [];
  for (let append = 0; append < 4; append++) {
    const list = [60, 700, 5].map((size, i) => ({
      type: 'normal' as const,
      term: 1,
      index: append * 3 + i + 1,
      data: Buffer.alloc(size, 65 + append),
    }));
    lastIndexes.push(append * 3 + 3);
    const hardState = { term: 1, vote: null, commit: append * 3 };
    await wal.append({ entries: list, hardState, mustSync: true });
  }
  await wal.close();
  const bytes = await contents(disk);
  for (let at = 0; ;) {
    const frame = frameAt(bytes, at);
    if (frame.kind !== 'frame') {
      starts.push(at);
      break;
    }
    if (at > 0 && decodeRecord(frame.record).type === RecordType.CRC) starts.push(at);
    at = frame.end;
  }
  return { bytes: bytes.subarray(0, at(starts, -1) + ZEROS_KEPT), starts, lastIndexes };
}

async function contents(disk: MemoryDisk): Promise<Buffer> {
  const file = await disk.open(`${DIR}/${FILE}`, 'read');
  const bytes = await file.read(0, await file.size());
  await file.close();
  return Buffer.from(bytes);
}

async function openBytes(bytes: Uint8Array) {
  const disk = new MemoryDisk();
  await disk.makeDir(DIR);
  const file = await disk.open(`${DIR}/${FILE}`, 'create');
  file.write(0, bytes);
  await file.close();
  const back = await Wal.open(disk, DIR, options);
  return { disk, ...back };
}

const outcome = (bytes: Uint8Array): Promise<string> =>
  openBytes(bytes).then(
    ({ entries, repaired }) => `${entries.length}${repaired === null ? '' : ' torn'}`,
    (cause: unknown) => {
      if (!(cause instanceof WalCorruptError)) throw cause;
      expect(cause.file).toBe(FILE);
      return `corrupt at ${cause.offset}`;
    },
  );

let sample: Sample;
beforeAll(async () => {
  sample = await buildSample();
});
const at = (list: readonly number[], position: number): number => list.at(position) ?? Number.NaN;

describe('a truncated segment', () => {
  test('recovers all complete appends, wherever it is truncated', async () => {
    const [start, end] = [at(sample.starts, -2), at(sample.starts, -1)];
    for (let cut = start; cut <= end; cut++) {
      const { disk, entries, repaired, wal } = await openBytes(sample.bytes.subarray(0, cut));
      expect(entries.length, `cut at ${cut}`).toBeGreaterThanOrEqual(at(sample.lastIndexes, -2));
      if (cut === start || cut === end) expect(repaired).toBeNull();
      else expect(repaired?.offset).toBeLessThanOrEqual(cut);
      if (cut === end) expect(entries).toHaveLength(at(sample.lastIndexes, -1));
      // The repair is durable, and later appends follow it.
      const next = { type: 'normal', term: 2, index: entries.length + 1, data: Buffer.alloc(9) };
      const hardState = { term: 2, vote: null, commit: at(sample.lastIndexes, -2) };
      await wal.append({ entries: [{ ...next, type: 'normal' }], hardState, mustSync: true });
      await wal.close();
      const again = await Wal.open(disk, DIR, options);
      expect(again.repaired).toBeNull();
      expect(again.entries).toHaveLength(entries.length + 1);
    }
  });
});

describe('missing sectors', () => {
  const without = (from: number, to: number) => Buffer.from(sample.bytes).fill(0, from, to);

  test('in the last append are repaired as a torn write', async () => {
    const [start, end] = [at(sample.starts, -2), at(sample.starts, -1)];
    for (let sector = Math.ceil(start / 512) * 512; sector < end; sector += 512) {
      const found = await outcome(without(sector, sector + 512));
      expect(found, `sector at ${sector}`).toMatch(/^\d+ torn$/);
      expect(Number.parseInt(found, 10)).toBeGreaterThanOrEqual(at(sample.lastIndexes, -2));
    }
    expect(await outcome(without(start, end))).toBe(`${at(sample.lastIndexes, -2)}`);
  });

  test('at the start marker of the last append make recovery discard that whole append', async () => {
    const start = at(sample.starts, -2);
    const sectorEnd = (Math.floor(start / 512) + 1) * 512;
    expect(await outcome(without(start, sectorEnd))).toBe(`${at(sample.lastIndexes, -2)} torn`);
  });

  test('anywhere before the last append are reported as corruption', async () => {
    for (let sector = 512; sector + 512 <= at(sample.starts, -2); sector += 512) {
      expect(await outcome(without(sector, sector + 512))).toMatch(/^corrupt at/);
    }
  });

  test('at the start marker of any append but the last are reported as corruption', async () => {
    for (const start of sample.starts.slice(0, -2)) {
      const sectorEnd = (Math.floor(start / 512) + 1) * 512;
      expect(await outcome(without(start, sectorEnd))).toBe(`corrupt at ${start}`);
    }
  });

  test('in the segment header are reported as corruption', async () => {
    expect(await outcome(without(0, 512))).toMatch(/^corrupt at 0/);
  });
});

describe('a power loss after a torn write was repaired', () => {
  const entry = (index: number, bytes: number) =>
    ({ type: 'normal', term: 1, index, data: Buffer.alloc(bytes, 7) }) as const;
  const batch = (index: number, bytes: number) => ({
    entries: [entry(index, bytes)],
    hardState: { term: 1, vote: null, commit: index - 1 },
    mustSync: true,
  });

  /** Runs `write` until its sync number `syncs`, at which the sectors that `keeps` picks survive. */
  async function tear(
    disk: MemoryDisk,
    write: () => Promise<unknown> | null,
    keeps: (sector: number) => boolean,
    syncs = 1,
  ): Promise<void> {
    let left = syncs;
    disk.setFault((operation, path) => {
      if (operation === 'sync' && path.endsWith(FILE) && --left === 0) throw new Error('power cut');
    });
    await expect(write()).rejects.toThrow('power cut');
    disk.setFault(null);
    disk.crash((what) => what.kind === 'directory' || keeps(what.block), 512);
  }

  test('leaves a WAL that opens, whichever sectors of the next append are lost', async () => {
    for (let kept = 0; kept < 2 ** 6; kept++) {
      const disk = new MemoryDisk();
      const first = await Wal.create(disk, DIR, metadata, options);
      await first.append(batch(1, 10));
      await tear(
        disk,
        () => first.append(batch(2, 900)),
        (sector) => sector === 0,
      );
      const { wal, repaired } = await Wal.open(disk, DIR, options);
      expect(repaired).not.toBeNull();
      await tear(
        disk,
        () => wal.append(batch(2, 2500)),
        (sector) => (kept >> sector) % 2 === 1,
      );
      const { entries } = await Wal.open(disk, DIR, options);
      expect(entries, `sectors ${kept.toString(2)}`).toHaveLength(kept === 2 ** 6 - 1 ? 2 : 1);
    }
  });

  test('leaves a WAL that opens, wherever the repair itself is torn', async () => {
    let torn = 0;
    // At some of these sizes, the first tear takes only the hard state, which is shorter than a mark.
    for (let bytes = 200; bytes < 360; bytes += 8) {
      for (const keptSector of [-1, 0, 1]) {
        const disk = new MemoryDisk();
        const wal = await Wal.create(disk, DIR, metadata, options);
        await wal.append(batch(1, 10));
        await wal.append(batch(2, bytes));
        const end = wal.extents()[0]?.end ?? 0;
        await wal.close();
        const file = await disk.open(`${DIR}/${FILE}`, 'write');
        await file.truncate(end - 1);
        await file.sync();
        const open = () => Wal.open(disk, DIR, options);
        await tear(disk, open, (sector) => sector === keptSector, 2);
        expect((await open()).entries, `${bytes} bytes, sector ${keptSector}`).toHaveLength(2);
        expect((await open()).repaired).toBeNull();
        if (end - 24 < 512 && end + 8 > 512) torn++;
      }
    }
    expect(torn).toBe(9);
  });
});

describe('flipped bits', () => {
  test('are reported as corruption in every byte of a frame except its padding', async () => {
    const end = at(sample.starts, -1);
    const padding = new Set<number>();
    for (let offset = 0; offset < end;) {
      const frame = frameAt(sample.bytes, offset);
      if (frame.kind !== 'frame') break;
      for (let i = offset + 8 + frame.record.length; i < frame.end; i++) padding.add(i);
      offset = frame.end;
    }
    for (let i = 0; i < end; i++) {
      const changed = Buffer.from(sample.bytes);
      changed.writeUInt8(changed.readUInt8(i) ^ (1 << (i % 8)), i);
      const found = await outcome(changed);
      if (!padding.has(i)) expect(found, `byte ${i}`).toMatch(/^corrupt at/);
      else expect(found, `padding ${i}`).toBe(`${at(sample.lastIndexes, -1)}`);
    }
  });

  test('after the last append are treated as a torn write', async () => {
    const changed = Buffer.from(sample.bytes);
    changed.writeUInt8(1, at(sample.starts, -1) + 3000);
    expect(await outcome(changed)).toBe(`${at(sample.lastIndexes, -1)} torn`);
  });
});

describe("in a WAL that Go's etcd wrote,", () => {
  function foreign(entries: number): { bytes: Buffer; ends: number[] } {
    const frames = new FrameEncoder(0);
    frames.begin(0);
    const marked = frames.finish().length;
    frames.begin(0);
    frames.crcRecord();
    frames.metadata(Buffer.from('08031004', 'hex'));
    frames.snapshot({
      index: 0,
      term: 0,
      confState: {
        voters: [],
        learners: [],
        votersOutgoing: [],
        learnersNext: [],
        autoLeave: false,
      },
    });
    for (let index = 1; index <= entries; index++) {
      frames.entry({ type: 'normal', term: 1, index, data: Buffer.alloc(1500, index) });
    }
    const bytes = Buffer.from(frames.finish()).subarray(marked);
    const ends: number[] = [];
    for (let offset = 0; ;) {
      const frame = frameAt(bytes, offset);
      if (frame.kind !== 'frame') break;
      offset = frame.end;
      ends.push(offset);
    }
    return { bytes: Buffer.concat([bytes, Buffer.alloc(8192)]), ends: ends.slice(2) };
  }

  test('a zeroed sector counts as a torn write in the last record, and as corruption in earlier records', async () => {
    const { bytes, ends } = foreign(5);
    expect(await outcome(bytes)).toBe('5');
    const sector = Math.ceil(at(ends, -2) / 512) * 512;
    expect(await outcome(Buffer.from(bytes).fill(0, sector, sector + 512))).toBe('4 torn');
    const early = Math.ceil(at(ends, 1) / 512) * 512;
    expect(await outcome(Buffer.from(bytes).fill(0, early, early + 512))).toMatch(/^corrupt at/);
  });

  test('the first append by etcd-node counts as torn if it lacks its first sector', async () => {
    const { disk, wal } = await openBytes(foreign(2).bytes);
    const start = wal.extents()[0]?.end ?? 0;
    const entries = [3, 4, 5].map(
      (index) => ({ type: 'normal', term: 1, index, data: Buffer.alloc(600, 1) }) as const,
    );
    await wal.append({ entries, hardState: null, mustSync: true });
    await wal.close();
    const sectorEnd = (Math.floor(start / 512) + 1) * 512;
    expect(await outcome((await contents(disk)).fill(0, start, sectorEnd))).toBe('2 torn');
  });

  test('a changed byte in the last record is corruption', async () => {
    const { bytes, ends } = foreign(3);
    const changed = Buffer.from(bytes);
    changed.writeUInt8(99, at(ends, -1) - 700);
    expect(await outcome(changed)).toMatch(/^corrupt at/);
  });

  test('an index gap, an unknown record type and conflicting metadata are corruption', async () => {
    const build = (add: (frames: FrameEncoder) => void) => {
      const frames = new FrameEncoder(0);
      frames.begin(0);
      frames.metadata(Buffer.from('08031004', 'hex'));
      frames.entry({ type: 'normal', term: 1, index: 1, data: Buffer.from('a') });
      add(frames);
      return Buffer.from(frames.finish());
    };
    const gap = build((frames) =>
      frames.entry({ type: 'normal', term: 1, index: 3, data: Buffer.from('c') }),
    );
    await expect(openBytes(gap)).rejects.toThrow(/entry 3 follows entry 1/);
    const unknown = build((frames) => frames.record(6, Buffer.from('a')));
    await expect(openBytes(unknown)).rejects.toThrow(/unknown record type/);
    const other = build((frames) => frames.metadata(Buffer.from('08031005', 'hex')));
    await expect(openBytes(other)).rejects.toThrow(/metadata differ/);
    const beyond = build((frames) => frames.state({ term: 1, vote: null, commit: 2 }));
    await expect(openBytes(beyond)).rejects.toThrow(/commit 2 is beyond/);
  });
});
