/** Rows that time what operators do: starts, restarts, HashKV, backups, etcdctl and migration. */

import { mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { unaryMethods } from '../src/client/rpc.ts';
import { type Member, SEED } from './cluster.ts';
import { fill, putsDuring } from './light-loads.ts';
import { elapsedMs, PRINT_STATUS, peakMib, run } from './processes.ts';
import { check, grouped, type Row, scaled } from './row.ts';
import { otherSide } from './sides.ts';
import { median, percentile } from './statistics.ts';

const MILLION = 1_000_000;

const VALUE_BYTES = 100;
const BACKUP_MS_MAX = 300_000;

const keysOf = (keys: number): string => `${grouped(keys)} keys of ${VALUE_BYTES} B`;

async function hashOf({ connection }: Member, revision: number): Promise<number> {
  return (await connection.call(unaryMethods.hashKV, { revision })).hash;
}

const start: Row = {
  name: 'start',
  group: 'operations',
  title: () => 'a new member',
  lines: [
    { figure: 'ms', what: 'process start to first write, ms' },
    { figure: 'cpuMs', what: 'CPU time until then, ms' },
    { figure: 'rss', what: 'peak RSS, MiB' },
    { figure: 'anon', what: 'private memory after that write, MiB' },
  ],
  async measure({ cluster }) {
    const ms = await elapsedMs(() => cluster.start(1));
    return { ms, cpuMs: cluster.cpuMs(), ...cluster.memory() };
  },
};

/** The kernel counts CPU time in steps of 10 ms, so even a trial run lasts for two seconds. */
const lightPutsOf = (scale: number): number => Math.max(scaled(200, scale), 20);

const light: Row = {
  name: 'light',
  group: 'operations',
  title: (scale) => `three new members, and ${lightPutsOf(scale)} puts at ten a second`,
  lines: [{ figure: 'share', what: 'CPU time of a member, % of a core' }],
  async measure({ cluster, scale }) {
    const member = await cluster.start(3);
    const { ms, cpuMs } = await cluster.timed('light', async () => {
      for (let i = 0; i < lightPutsOf(scale); i++) {
        await Promise.all([member.connection.call(unaryMethods.put, SEED), sleep(100)]);
      }
    });
    return { share: (100 * cpuMs) / ms / 3 };
  },
};

const million: Row = {
  name: 'million',
  group: 'operations',
  title: (scale) => keysOf(scaled(MILLION, scale)),
  lines: [
    { figure: 'rss', what: 'peak RSS while writing them, MiB' },
    { figure: 'netRss', what: 'the same less a bare Node process, MiB', goal: 1 },
    { figure: 'anon', what: 'private memory after writing them, MiB' },
    { figure: 'hashMs', what: 'HashKV, ms', goal: 1 },
    { figure: 'restartMs', what: 'restart after SIGKILL to first write, ms' },
    { figure: 'restartRss', what: 'peak RSS of that restart, MiB' },
    { figure: 'coldHashMs', what: 'HashKV after that restart, ms', goal: 1 },
  ],
  async measure({ cluster, side, scale }) {
    const member = await cluster.start(1);
    await cluster.timed('fill', () => fill(member, scaled(MILLION, scale), VALUE_BYTES));
    const memory = cluster.memory();
    const { revision, keys } = await member.state();
    const hashes: number[] = [];
    const hash = async (): Promise<number> => hashes.push(await hashOf(member, revision));
    const { ms: hashMs } = await cluster.timed('hash', hash);
    await member.stop('SIGKILL');
    const restartMs = await elapsedMs(() => member.start(side));
    const restartRss = cluster.memory().rss;
    const { ms: coldHashMs } = await cluster.timed('cold-hash', hash);
    check('keys after the restart', (await member.state()).keys, keys);
    check('HashKV after the restart', hashes[1], hashes[0]);
    return { ...memory, hashMs, restartMs, restartRss, coldHashMs };
  },
};

async function fileAppears(directory: string, pattern: RegExp): Promise<void> {
  for (const end = performance.now() + BACKUP_MS_MAX; performance.now() < end; await sleep(20)) {
    if (readdirSync(directory).some((name) => pattern.test(name))) return;
  }
  throw new Error(`no backup appeared in ${directory}`);
}

const backup: Row = {
  name: 'backup',
  group: 'operations',
  reference: 'none',
  title: (scale) => keysOf(scaled(MILLION, scale)),
  lines: [
    { figure: 'duRss', what: 'peak RSS of `etcdctl du`, MiB' },
    { figure: 'usualP99', what: 'p99 of a put every 2 ms, ms' },
    { figure: 'backupP99', what: 'the same during a scheduled backup, ms' },
    { figure: 'backupMs', what: 'duration of that backup, ms' },
  ],
  async measure({ cluster, side, scale }) {
    // The backup fails every second until its directory exists.
    const directory = join(cluster.directory, 'backups');
    const flags = [`--ext-backup-dir=${directory}`, '--ext-backup-interval=1s'];
    const member = await cluster.start(1, flags);
    const keys = scaled(MILLION, scale);
    await fill(member, keys, VALUE_BYTES);

    const [node = '', etcdctl = ''] = side.etcdctl;
    const preload = `--import=data:text/javascript,import fs from 'node:fs';${PRINT_STATUS}`;
    const args = ['du', '--depth=9', '-w=json', `--endpoints=${member.url}`];
    const du = await run([node, preload, etcdctl, ...args]);
    check('keys that du counts', JSON.parse(du.output).total.keys, keys + 1);

    const pause = (ms: number): Promise<void> => sleep(ms * Math.min(1, scale));
    await putsDuring(member, pause(2000));
    const usualP99 = percentile(await putsDuring(member, pause(5000)), 0.99);
    mkdirSync(directory);
    await putsDuring(member, fileAppears(directory, /\.db/));
    let during: number[] = [];
    const { ms: backupMs } = await cluster.timed('backup', async () => {
      during = await putsDuring(member, fileAppears(directory, /\.db$/));
    });
    return { duRss: peakMib(du.log), usualP99, backupP99: percentile(during, 0.99), backupMs };
  },
};

const etcdctl: Row = {
  name: 'etcdctl',
  group: 'operations',
  title: () => "each side's `etcdctl get`",
  lines: [
    { figure: 'ms', what: 'process start to exit, ms' },
    { figure: 'timesBare', what: 'as a multiple of `node -e 0`', limit: 2 },
  ],
  async measure({ cluster, side, scale }) {
    const { url } = await cluster.start(1);
    const get = async (): Promise<void> => {
      const { output } = await run([...side.etcdctl, `--endpoints=${url}`, 'get', SEED.key]);
      check('the output of etcdctl', output, `${SEED.key}\n${SEED.value}\n`);
    };
    // The first run fills Node's compile cache.
    await get();
    const { build } = side;
    const gets: number[] = [];
    const bare: number[] = [];
    while (gets.length < scaled(11, scale)) {
      gets.push(await elapsedMs(get));
      if (build !== null) bare.push(await elapsedMs(() => run([build.node, '-e', '0'])));
    }
    const ms = median(gets);
    return build === null ? { ms } : { ms, timesBare: ms / median(bare) };
  },
};

const takeOver: Row = {
  name: 'take-over',
  group: 'other',
  title: (scale) => `a follower of three etcd members with ${keysOf(scaled(100_000, scale))}`,
  lines: [{ figure: 'ms', what: 'downtime when it restarts as this server, ms' }],
  async measure({ cluster, side, scale }) {
    const leader = await cluster.start(3, [], Array(3).fill(await otherSide('etcd', '')));
    await fill(leader, scaled(100_000, scale), VALUE_BYTES);
    const [follower = leader] = cluster.members.filter((member) => member !== leader);
    const { revision } = await follower.state();
    await follower.stop('SIGTERM');
    const ms = await elapsedMs(() => follower.start(side));
    check(
      "the follower's HashKV",
      await hashOf(follower, revision),
      await hashOf(leader, revision),
    );
    return { ms };
  },
};

/** Longer than the pause before a comparison and its hashes together. */
const COMPARED_MS = 4000;

/** Only etcd-node compares its data with its peers' after the restart. */
const compared: Row = {
  name: 'compared',
  group: 'other',
  title: (scale) => `a follower of three with ${keysOf(scaled(MILLION, scale))}`,
  lines: [
    { figure: 'restartMs', what: 'restart after SIGKILL to first write, ms' },
    { figure: 'usualP99', what: "p99 of the leader's puts, one every 2 ms, before it, ms" },
    { figure: 'p99', what: 'the same in the 4 s after it, with the comparison, ms' },
    { figure: 'peerP99', what: 'the same at the other follower, ms' },
  ],
  async measure({ cluster, side, scale }) {
    const first = await cluster.start(3);
    const [leader = first, peer = first, follower = first] = cluster.members;
    const { header } = await leader.connection.call(unaryMethods.status, {});
    if (header !== null)
      await first.connection.call(unaryMethods.moveLeader, { targetId: header.memberId });
    await fill(leader, scaled(MILLION, scale), VALUE_BYTES);
    const p99 = async (at = leader): Promise<number> =>
      percentile(await putsDuring(at, sleep(COMPARED_MS)), 0.99);
    await p99();
    const [usualP99] = await Promise.all([p99(), p99(peer)]);
    const comparisons = (): number => follower.log.split('same keys as a quorum').length - 1;
    const atBootstrap = comparisons();
    await follower.stop('SIGKILL');
    const restartMs = await elapsedMs(() => follower.start(side));
    const [atLeader, peerP99] = await Promise.all([p99(), p99(peer)]);
    // A hash that outlasts the window has held up puts, and its result follows them.
    if (comparisons() < 2 * atBootstrap) await sleep(COMPARED_MS);
    check('comparisons', comparisons(), 2 * atBootstrap);
    return { restartMs, usualP99, p99: atLeader, peerP99 };
  },
};

export const OPERATIONS: readonly Row[] = [
  start,
  light,
  million,
  backup,
  etcdctl,
  takeOver,
  compared,
];
