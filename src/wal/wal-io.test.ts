// Which operations the WAL asks of its disk, in which order, and what it reports about them.

import { describe, expect, test } from 'vitest';
import { Gate, settle } from '../../test/support/gate.ts';
import { limits } from '../base/limits.ts';
import type { OpenMode } from '../base/ports.ts';
import type { ClusterId, MemberId } from '../base/types.ts';
import { MemoryDisk, type MemoryFile } from '../platform/memory-disk.ts';
import { EMPTY_CONF_STATE } from '../raft/membership.ts';
import type { HardState } from '../raft/messages.ts';
import { scanSegment } from './scan.ts';
import { segmentFile } from './segment.ts';
import { Wal, type WalOptions } from './wal.ts';

const KIB = 1024;
const FIRST = `wal/${segmentFile(0, 0)}`;
const metadata = { memberId: 1n as MemberId, clusterId: 2n as ClusterId };
const state = (term: number, commit = 0, vote: bigint | null = null) =>
  ({ term, vote, commit }) as HardState;
const at = (index: number) => ({ index, term: 1, confState: EMPTY_CONF_STATE });

/** Lists the operations on it. A write takes 2 ms, and a sync `syncMs`. */
class WatchedDisk extends MemoryDisk {
  nowMs = 1000;
  syncMs = 0;
  isSlow = false;
  openFiles = 0;
  allocation: Gate | null = null;
  readonly #operations: string[] = [];

  async take(): Promise<string[]> {
    await settle();
    return this.#operations.splice(0);
  }

  override syncDir(path: string): Promise<void> {
    this.#operations.push(`syncDir ${path}`);
    return super.syncDir(path);
  }

  override async open(path: string, mode: OpenMode): Promise<MemoryFile> {
    const file = await super.open(path, mode);
    this.openFiles++;
    const note = (operation: string, ms = 0) => {
      this.#operations.push(operation);
      this.nowMs += ms;
    };
    return {
      ...file,
      isSlow: () => this.isSlow,
      write: (offset, bytes) => {
        note(`write ${offset}+${bytes.length}`, 2);
        file.write(offset, bytes);
      },
      writeLarge: (offset, bytes) => {
        note('writeLarge', 2);
        return file.writeLarge(offset, bytes);
      },
      sync: () => {
        note('sync', this.syncMs);
        return file.sync();
      },
      syncNow: () => {
        note('syncNow', this.syncMs);
        file.syncNow();
      },
      allocate: async (size) => {
        note(`allocate ${size}${path.endsWith('tmp') ? ` ${path}` : ''}`);
        await this.allocation?.pass();
        return file.allocate(size);
      },
      close: () => {
        this.openFiles--;
        return file.close();
      },
    };
  }
}

async function create(more: Partial<WalOptions> = {}, disk = new WatchedDisk()) {
  const options = { clock: { monotonic: () => disk.nowMs }, ...more };
  const wal = await Wal.create(disk, 'wal', metadata, options);
  const created = await disk.take();
  const head = () => wal.extents().at(-1)?.end ?? 0;
  const append = (bytes: number) => {
    const entry = {
      type: 'normal',
      term: 1,
      index: wal.lastIndex + 1,
      data: Buffer.alloc(bytes, 1),
    } as const;
    return wal.append({ entries: [entry], hardState: null, mustSync: true });
  };
  /** Appends an entry that takes exactly `bytes` of the file, which must be at least 32 KiB. */
  const fill = (bytes: number) => append(bytes - 64);
  return { disk, wal, options, created, head, append, fill };
}

describe('creating a WAL', () => {
  test('writes and syncs the first 64 KiB, and then preallocates more space', async () => {
    const { created, head } = await create();
    const reserve = `allocate ${head() + limits.walReserveBytes}`;
    expect(created).toEqual([`write 0+${64 * KIB}`, 'sync', 'syncDir wal', 'syncDir .', reserve]);
  });

  test.each([
    [0, [4, 1, 5]],
    [1, [4, 1, 5, 3]],
  ])(
    'writes a hard state record only for a nonzero term (term: %d, record types: %j)',
    async (term, types) => {
      const disk = new MemoryDisk();
      const first = { entries: [], hardState: state(term) };
      await Wal.create(disk, 'wal', metadata, { clock: { monotonic: () => 0 } }, first);
      const { value } = await scanSegment(disk, FIRST).next();
      expect(value).toMatchObject(types.map((type) => ({ type })));
    },
  );
});

describe('a hard state', () => {
  test.each([
    ['the same', state(1), 0],
    ['another term', state(2), 1],
    ['a vote', state(1, 0, 5n), 1],
    ['another commit index', state(1, 1), 1],
  ])('is synced only if it has changed (%s: %d syncs)', async (_, hardState, syncs) => {
    const { disk, wal, append } = await create();
    await append(1);
    await wal.append({ entries: [], hardState: state(1), mustSync: true });
    await disk.take();
    await wal.append({ entries: [], hardState, mustSync: true });
    expect((await disk.take()).filter((operation) => operation === 'sync')).toHaveLength(syncs);
  });
});

test.each([
  [null, [4, 3, 5]],
  [state(1, 5), [4, 5, 3, 5]],
])(
  'saveSnapshot() also writes a snapshot record before the hard state if it is given one (hard state: %o, record types: %j)',
  async (hardState, types) => {
    const { disk, wal } = await create();
    await wal.saveSnapshot(at(5), hardState);
    const { value } = await scanSegment(disk, FIRST).next();
    expect(value).toMatchObject([4, 1, 5, ...types].map((type) => ({ type })));
  },
);

test('a WAL that has failed refuses further writes, and still closes', async () => {
  const { disk, wal, append } = await create();
  disk.setFault(() => {
    throw new Error('full');
  });
  await expect(append(1)).rejects.toThrow('full');
  await expect(wal.saveSnapshot(at(0))).rejects.toThrow('full');
  disk.setFault(null);
  await wal.close();
  expect(disk.openFiles).toBe(0);
});

test('the WAL reports the sizes and durations of writes, syncs and snapshot records to its observer', async () => {
  const events: unknown[] = [];
  const observer = {
    wrote: (bytes: number, seconds: number) => events.push(['wrote', bytes, seconds]),
    synced: (seconds: number) => events.push(['synced', seconds]),
    snapshotSaved: (seconds: number) => events.push(['saved', seconds]),
  };
  const { disk, wal, options, fill } = await create({ observer });
  disk.syncMs = 5;
  await fill(32 * KIB);
  expect(events.splice(0)).toEqual([
    ['wrote', 32 * KIB, 0.002],
    ['synced', 0.005],
  ]);
  expect(wal.bytesSinceSnapshot).toBe(32 * KIB);
  await wal.saveSnapshot(at(1));
  expect(events.at(-1)).toEqual(['saved', 0.007]);
  expect(wal).toMatchObject({ bytesSinceSnapshot: 0, snapshotIndex: 1 });
  await fill(32 * KIB);
  await wal.close();
  expect((await Wal.open(disk, 'wal', options)).wal.bytesSinceSnapshot).toBe(32 * KIB - 64);
});

describe('a WAL append', () => {
  const how = async (disk: WatchedDisk) =>
    (await disk.take()).filter((o) => /^(sync|writeLarge)/.test(o)).join();

  async function underLoad(count = 60) {
    const made = await create();
    for (let i = 0; i < count; i++) await made.append(1);
    await made.disk.take();
    return made;
  }

  test('syncs on the event loop under load, unless it is large', async () => {
    const { disk, fill } = await underLoad();
    await fill(limits.walLoopSyncBytesMax);
    expect(await how(disk)).toBe('syncNow');
    await fill(limits.walLoopSyncBytesMax + 8);
    expect(await how(disk)).toBe('writeLarge,sync');
  });

  test('syncs on the thread pool if the sync option is "pool"', async () => {
    const { disk, append } = await create({ sync: 'pool' });
    for (let i = 0; i < 60; i++) await append(1);
    expect(await how(disk)).not.toContain('syncNow');
  });

  test('syncs on the thread pool if the disk reports that it is slow', async () => {
    const { disk, fill } = await underLoad();
    disk.isSlow = true;
    await fill(limits.walLoopSyncBytesMax);
    expect(await how(disk)).toBe('sync');
  });

  test.each([
    [4, 'syncNow,syncNow'],
    [5, 'syncNow,sync'],
  ])(
    'under load moves to the thread pool once a sync takes 5 ms (sync time: %d ms, disk calls: %s)',
    async (syncMs, places) => {
      const { disk, append } = await underLoad();
      disk.syncMs = syncMs;
      for (let i = 0; i < 2; i++) await append(1);
      expect(await how(disk)).toBe(places);
    },
  );

  test('syncs on the event loop under load, even if a sync was slow before the load', async () => {
    const { disk, append } = await create();
    disk.syncMs = 10_000;
    await append(1);
    disk.syncMs = 0;
    for (let i = 0; i < 40; i++) await append(1);
    expect(await how(disk)).toMatch(/syncNow$/);
  });

  test('syncs on the event loop if the sync option is "loop", unless it waits for a preallocation', async () => {
    const disk = new WatchedDisk();
    disk.allocation = new Gate();
    const { append, fill, head } = await create({ sync: 'loop' }, disk);
    expect(fill(64 * KIB - head())).toBeNull();
    await disk.take();
    const waiting = append(1);
    expect(await disk.take()).toEqual([]);
    await disk.allocation.open();
    await waiting;
    expect(await how(disk)).toBe('sync');
    expect(append(2 * limits.walReserveBytes)).toBeNull();
  });

  test('is neither written nor synced if the preallocation that it waits for fails', async () => {
    const disk = new WatchedDisk();
    disk.allocation = new Gate();
    const { fill } = await create({}, disk);
    const refused = expect(fill(128 * KIB)).rejects.toThrow('full');
    disk.setFault((operation) => {
      if (operation === 'allocate') throw new Error('full');
    });
    await disk.allocation.open();
    await refused;
    expect(await disk.take()).toEqual([]);
  });
});

describe('WAL preallocation', () => {
  const allocations = async (disk: WatchedDisk) =>
    (await disk.take()).filter((o) => o.startsWith('allocate'));

  test('extends the file again when half of the preallocated space is used', async () => {
    const { disk, fill, head } = await create();
    for (let i = 0; i < 7; i++) await fill(64 * KIB);
    expect(await allocations(disk)).toEqual([]);
    await fill(64 * KIB);
    expect(await allocations(disk)).toEqual([`allocate ${head() + limits.walReserveBytes}`]);
  });

  test('stops at the segment size, and prepares the next segment when this one is half full', async () => {
    const { disk, wal, created, fill, head } = await create({ segmentBytes: 128 * KIB });
    expect(created.at(-1)).toBe(`allocate ${128 * KIB}`);
    await fill(64 * KIB - head());
    expect(await allocations(disk)).toEqual([`allocate ${128 * KIB} wal/1.tmp`]);
    await fill(32 * KIB);
    expect(await allocations(disk)).toEqual([]);
    await fill(32 * KIB);
    await fill(64 * KIB);
    expect(await allocations(disk)).toEqual([`allocate ${128 * KIB} wal/0.tmp`]);
    expect(wal.extents().map(({ end }) => end === null)).toEqual([true, false]);
    await wal[Symbol.asyncDispose]();
    expect(disk.openFiles).toBe(0);
    await wal.close();
    expect(await disk.list('wal')).toEqual([segmentFile(0, 0), segmentFile(1, 4)]);
    expect(() => wal.append({ entries: [], hardState: null, mustSync: true })).toThrow('is open');
  });

  test('of the next segment stops the WAL if it fails, and close() still closes all files', async () => {
    const { disk, wal, fill } = await create({ segmentBytes: 128 * KIB });
    disk.setFault((_, path) => {
      if (path.endsWith('1.tmp')) throw new Error('full');
    });
    const appended = fill(64 * KIB);
    await appended;
    await disk.take();
    expect(wal.failure).toEqual(new Error('full'));
    await wal.close();
    expect(disk.openFiles).toBe(0);
  });
});

describe('opening a WAL', () => {
  test('rewrites and syncs the last append, removes temporary segments and leaks no file handle', async () => {
    const { disk, wal, options, fill, head } = await create();
    const start = head();
    await fill(32 * KIB);
    await wal.close();
    await (await disk.open('wal/1.tmp', 'create')).close();
    await disk.take();
    const opened = await Wal.open(disk, 'wal', options);
    expect(await disk.take()).toEqual([
      `write ${start}+${32 * KIB}`,
      'sync',
      'syncDir wal',
      'syncDir .',
    ]);
    await opened.wal.close();
    for await (const _ of scanSegment(disk, FIRST));
    expect([await disk.list('wal'), disk.openFiles]).toEqual([[segmentFile(0, 0)], 0]);
  });

  test('truncates a torn append, reports the discarded bytes and writes a new append mark', async () => {
    const { disk, options, fill, head } = await create();
    const offset = head() + 32;
    await fill(32 * KIB);
    await (await disk.open(FIRST, 'write')).truncate(offset + 100);
    const { repaired, wal } = await Wal.open(disk, 'wal', options);
    const reason = 'frame longer than the file';
    expect(repaired).toEqual({ file: segmentFile(0, 0), offset, bytes: 100, reason });
    expect(wal.extents()[0]?.end).toBe(offset + 32);
    expect((await disk.take()).join()).toContain(`sync,write ${offset}+32,sync,`);
  });
});

test('release() syncs the WAL directory only if it removes a segment', async () => {
  const { disk, wal, append } = await create({ walsMax: 1 });
  for (let i = 0; i < 2; i++) {
    wal.endSegment();
    await append(1);
  }
  await wal.saveSnapshot(at(2));
  await append(1);
  await wal.saveSnapshot(at(3));
  await disk.take();
  for (const index of [0, 2]) await wal.release(index);
  expect([wal.extents().length, await disk.take()]).toEqual([3, []]);
  await wal.release(3);
  expect([wal.extents().length, await disk.take()]).toEqual([2, ['syncDir wal']]);
});

test('the WAL syncs a large batch in parts, each ending as soon as it reaches the size limit', async () => {
  const { disk, wal } = await create();
  const data = Buffer.alloc(limits.walPartBytes);
  const entries = [1, 2, 3].map((index) => ({ type: 'normal', term: 1, index, data }) as const);
  await wal.append({ entries, hardState: null, mustSync: true });
  expect((await disk.take()).filter((operation) => operation === 'sync')).toHaveLength(3);
  expect(wal.bytesSinceSnapshot).toBeLessThan(3 * data.length + KIB);
});
