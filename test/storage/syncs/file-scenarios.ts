// The scenarios of the WAL and of a member's small files.
import { existsSync, mkdirSync, readdirSync } from 'node:fs';
import { dirname } from 'node:path';
import type { Disk } from '../../../src/base/ports.ts';
import type { ClusterId, MemberId } from '../../../src/base/types.ts';
import { configFromOptions } from '../../../src/config/options.ts';
import { DiskFaults } from '../../../src/kit/embed/faults/disk.ts';
import { membersToStart, writeMembersFile } from '../../../src/kit/embed/group/members-file.ts';
import { JoinFiles } from '../../../src/member/join/files.ts';
import { finishReplacement, replaceDatabase } from '../../../src/member/take-over.ts';
import { systemClock } from '../../../src/platform/clock.ts';
import { systemDisk, unsyncedDisk } from '../../../src/platform/disk.ts';
import { EMPTY_CONF_STATE } from '../../../src/raft/membership.ts';
import { clearMarker, readMarkers, setMarker } from '../../../src/replica/data-loss/markers.ts';
import { Wal, type WalOptions } from '../../../src/wal/wal.ts';
import { writeImage } from '../crash-model.ts';
import { filesIn, noise } from '../rows.ts';
import type { Scenario } from './losses.ts';

/** The kit's members write through this wrapper. */
const disk = new DiskFaults(systemClock).over(systemDisk);
const IDS = { memberId: 1n as MemberId, clusterId: 2n as ClusterId };
const WAL: WalOptions = { clock: systemClock, sync: 'pool', segmentBytes: 2000, walsMax: 1 };

const configOf = (dataDir: string) => configFromOptions({ dataDir }).config;
const createWal = (root: string) => Wal.create(disk, `${root}/wal`, IDS, WAL);
const openWal = async (root: string, options = WAL) =>
  (await Wal.open(disk, `${root}/wal`, options)).wal;

function append(wal: Wal, index: number, bytes: number) {
  const entries = [{ type: 'normal', term: 1, index, data: noise('', bytes) }] as const;
  return wal.append({ entries, hardState: { term: 1, vote: null, commit: index }, mustSync: true });
}

async function lastIndex(root: string): Promise<number | null> {
  if (!(await Wal.exists(disk, `${root}/wal`))) return null;
  const { wal, snapshot, entries } = await Wal.open(unsyncedDisk, `${root}/wal`, WAL);
  await wal.close();
  return snapshot.index + entries.length;
}

/** Each file holds its own name. */
const files =
  (...names: string[]) =>
  async (root: string) =>
    writeImage(root, new Map(names.map((name) => [name, Buffer.from(name)])));

function setAside(over: Disk): Scenario {
  const joinFiles = (root: string) => new JoinFiles(over, configOf(root));
  return {
    prepare: files('member/wal/0.wal', 'member/snap/db', 'member/joining'),
    async run(root) {
      await joinFiles(root).setAside('set-aside-1');
      await joinFiles(root).writeRecord(null);
    },
    async recover(root) {
      if (existsSync(`${root}/member/joining`)) await joinFiles(root).setAside('set-aside-1');
      return [...(await filesIn(root)).keys()].filter((name) => name !== 'member/joining');
    },
  };
}

export const FILES = {
  WAL: {
    async run(root, recorder) {
      const wal = await createWal(root);
      // Each append fills a segment.
      for (const index of [1, 2, 3, 4]) {
        recorder.acknowledge();
        await append(wal, index, 2000);
      }
      recorder.acknowledge();
      await wal.saveSnapshot({ index: 4, term: 1, confState: EMPTY_CONF_STATE });
      await wal.release(4);
      await wal.close();
    },
    recover: lastIndex,
  },
  'killed WAL': {
    async run(root, recorder) {
      await recorder.kill(
        (path) => !path.endsWith('.tmp'),
        () => createWal(root),
      );
      const killed = await openWal(root);
      recorder.acknowledge();
      await recorder.kill(
        () => true,
        () => append(killed, 1, 10),
      );
      await killed.close();
      const wal = await openWal(root, { ...WAL, sync: 'loop' });
      recorder.acknowledge();
      await append(wal, 2, 10);
      recorder.acknowledge();
      await wal.close();
    },
    recover: lastIndex,
  },
  markers: {
    prepare: files('member/founded'),
    async run(root, recorder) {
      await setMarker({ disk, config: configOf(root) }, 'wal-lost');
      recorder.acknowledge();
      await clearMarker({ disk, config: configOf(root) }, 'founded');
    },
    recover: (root) => readMarkers({ disk, config: configOf(root) }),
  },
  'join record': {
    prepare: async (root) => mkdirSync(`${root}/member`),
    run: (root) => new JoinFiles(disk, configOf(root)).writeRecord({ ...IDS, replacing: null }),
    recover: async (root) =>
      `${(await new JoinFiles(disk, configOf(root)).readRecord())?.clusterId}`,
  },
  'set aside': setAside(disk),
  'set aside on mounts': setAside({
    ...disk,
    async rename(from, to) {
      if (to.startsWith(dirname(from))) return disk.rename(from, to);
      throw Object.assign(new Error('cross-device link'), { code: 'EXDEV' });
    },
  }),
  exchange: {
    prepare: files('db/old', 'staged/new'),
    async run(root) {
      await disk.rename(`${root}/staged`, `${root}/db.next`);
      await replaceDatabase(disk, root);
    },
    async recover(root) {
      await finishReplacement(disk, root);
      return [readdirSync(`${root}/db`), (await filesIn(root)).size];
    },
  },
  'members file': {
    prepare: files('m7/member'),
    run: (root) => writeMembersFile(root, [{ name: 'm7' }]),
    recover: async (root) => membersToStart(root, 1),
  },
} satisfies Record<string, Scenario>;
