// The scenarios of whole members and commands.
import {
  cpSync,
  existsSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { expect } from 'vitest';
import { isIntactBackup } from '../../../src/background/backup-file.ts';
import { Backups } from '../../../src/background/backups.ts';
import { etcdctl } from '../../../src/cli/etcdctl/program.ts';
import { configFromOptions } from '../../../src/config/options.ts';
import type { Etcd, EtcdOptions } from '../../../src/index.ts';
import { silentLog } from '../../../src/log/log.ts';
import { takeOver } from '../../../src/member/take-over.ts';
import { recordRowKey } from '../../../src/mvcc/record.ts';
import { systemClock } from '../../../src/platform/clock.ts';
import { systemDisk as disk } from '../../../src/platform/disk.ts';
import { DB, newPath, utl } from '../../cli/etcdutl/support.ts';
import { runCommand } from '../../support/command.ts';
import { startEtcd } from '../../support/kit.ts';
import { put } from '../rows.ts';
import { withEngine } from './backend-scenarios.ts';
import type { Scenario } from './losses.ts';

async function withMember<T>(options: EtcdOptions, use: (etcd: Etcd) => Promise<T>): Promise<T> {
  const etcd = await startEtcd(options);
  return use(etcd).finally(() => etcd.close());
}

const keys = (dataDir: string, walDir = '') =>
  withMember(
    { dataDir, walDir, unsafeNoFsync: true, heartbeatInterval: 10, electionTimeout: 100 },
    (etcd) => etcd.dump(),
  );

async function etcdutl(...words: string[]): Promise<void> {
  const { code, stderr } = await utl(...words);
  expect(code, stderr).toBe(0);
}

/** The data directory of a stopped member with one key. */
const ORIGIN = newPath();
await withMember({ dataDir: ORIGIN }, ({ client }) => client.put('key', 'value'));
const SNAPSHOT = newPath('a.db');
await etcdutl('salvage', ORIGIN, SNAPSHOT);

const copyOrigin = async (root: string) => cpSync(ORIGIN, root, { recursive: true });
const toEtcd = (root: string) => etcdutl('migrate', '--to-etcd', root);

/** Go's etcd needs a database file, and a `.snap` file beside it. */
async function formatAndKeys(root: string) {
  const hasSnap = readdirSync(`${root}/member/snap`).some((name) => name.endsWith('.snap'));
  const isFile = statSync(`${root}/${DB}`, { throwIfNoEntry: false })?.isFile() === true;
  return [isFile && hasSnap, await keys(root)];
}

async function backupsIn(root: string) {
  const names = readdirSync(root).filter((name) => name.endsWith('.db'));
  return Promise.all(names.map((name) => isIntactBackup(`${root}/${name}`, async () => {})));
}

export const PROGRAMS = {
  member: {
    run: (dataDir, recorder) =>
      withMember({ dataDir }, async ({ client }) => {
        await client.put('key', 'value');
        recorder.acknowledge();
      }),
    recover: keys,
  },
  'new directories': {
    run: (root, recorder) =>
      withMember({ dataDir: `${root}/a/data`, walDir: `${root}/b/c/wal` }, async ({ client }) => {
        await client.put('key', 'value');
        recorder.acknowledge();
      }),
    recover: (root) => keys(`${root}/a/data`, `${root}/b/c/wal`),
  },
  repair: {
    prepare: (root) => copyOrigin(root).then(() => rmSync(`${root}/${DB}/CURRENT`)),
    run: (dataDir) => withMember({ dataDir }, async () => {}),
    recover: keys,
  },
  'to etcd': { prepare: copyOrigin, run: toEtcd, recover: formatAndKeys },
  takeover: {
    /** Go's etcd has stopped before it renamed a snapshot that it had received. */
    async prepare(root) {
      await copyOrigin(root);
      await toEtcd(root);
      rmSync(`${root}/${DB}.old`, { recursive: true });
      const snap = readdirSync(`${root}/member/snap`).find((name) => name.endsWith('.snap'));
      renameSync(`${root}/${DB}`, `${root}/member/snap/${snap?.split('-')[1]}.db`);
      writeFileSync(`${root}/${DB}`, '');
    },
    run: (dataDir) => takeOver(disk, configFromOptions({ dataDir }).config, silentLog()),
    recover: formatAndKeys,
  },
  restore: {
    prepare: (root) => disk.makeDir(`${root}/data`),
    // With the WAL elsewhere, its creation does not sync the member's directory.
    run: (root) =>
      etcdutl('snapshot', 'restore', SNAPSHOT, `--data-dir=${root}/data`, `--wal-dir=${root}/wal`),
    recover: async (root) =>
      existsSync(`${root}/data/member`) && keys(`${root}/data`, `${root}/wal`),
  },
  'restore into new directories': {
    run: (root) => etcdutl('snapshot', 'restore', SNAPSHOT, `--data-dir=${root}/a/data`),
    recover: async (root) => existsSync(`${root}/a/data/member`) && keys(`${root}/a/data`),
  },
  salvage: { run: (root) => etcdutl('salvage', ORIGIN, `${root}/a.db`), recover: backupsIn },
  save: {
    run: (root) =>
      withMember({}, ({ clientUrls }) =>
        runCommand(etcdctl, [`--endpoints=${clientUrls}`, 'snapshot', 'save', `${root}/a.db`]),
      ),
    recover: backupsIn,
  },
  backup: {
    prepare: (root) => disk.makeDir(`${root}/member`),
    run: (root) =>
      withEngine(`${root}/..`, async (engine) => {
        await engine.write([put(recordRowKey(2, 0), 140_000)]);
        const metric = { with: () => ({ set() {}, inc() {} }) };
        const view = () => ({ clusterVersion: '3.7.0', alarms: { list: () => [] } });
        await new Backups({
          config: configFromOptions({ dataDir: root, extBackupDir: root }).config,
          clock: systemClock,
          log: silentLog(),
          disk,
          // The backup of a member on disk is written by a child process, which is not recorded.
          inMemory: true,
          engine: { snapshot: () => engine.snapshot() },
          replica: { memberId: 1n, view, readBarrier: async () => {}, flush: async () => {} },
          isDamaged: () => false,
          metrics: { interval: metric, lastSuccess: metric, failures: metric },
        } as never).tick(0);
      }),
    // A member finds its backups by an ID in its directory.
    recover: async (root) =>
      (await backupsIn(root)).map((isIntact) => [isIntact, readdirSync(`${root}/member`)]),
  },
} satisfies Record<string, Scenario>;
