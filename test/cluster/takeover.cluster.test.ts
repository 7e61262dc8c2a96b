// In-place migration and back: members restart one by one with the other implementation on the same
// data directory while clients write. Some are killed during the takeover. Also runs the commands
// of docs/operating/migrating.md verbatim.

import { execFile } from 'node:child_process';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { linkPrograms, scriptOf } from '../support/page.ts';
import { Program as Process } from '../support/program.ts';
import { until } from '../support/until.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import { Load } from './support/load.ts';
import type { Member } from './support/member.ts';
import { Network } from './support/network.ts';
import { findPrograms, type Program } from './support/programs.ts';

const run = promisify(execFile);
const SEED = Number(process.env['SEED'] ?? 1);
/** The most times that each member is killed while it takes over its data directory. */
const KILLS = Number(process.env['KILLS'] ?? 2);
const KILL_MS_MAX = 600;
const CLIENTS = 4;
const SOME = 60;
const SIZE = 3;
const TEST_MS_MAX = 300_000;
const FLAGS = ['--snapshot-count=100'];
const TAKING_OVER = 'taking over the data directory';
const TAKES_OR_HAS = new RegExp(`${TAKING_OVER}|restarting local member`);
const READY = 'ready to serve client requests';
const DOCUMENT = 'docs/operating/migrating.md';
const { tested, others, ctl } = await findPrograms();
/** Where the newest etcd is, with its tools. */
const etcd = dirname(others.at(-1)?.command[0] ?? '');

describe.each(others)('a cluster of $label under load', (other) => {
  it('stays consistent while its data directories are migrated to etcd-node in place, and back', {
    timeout: TEST_MS_MAX,
  }, async () => {
    console.log(`${other.label} and ${tested.label}, seed ${SEED}`);
    await withCluster({ ctl, flags: FLAGS }, async (cluster) => {
      await cluster.bootstrap(Array.from({ length: SIZE }, () => other));
      const { members } = cluster;
      const load = new Load({ clients: CLIENTS, seed: SEED, members: () => members });
      try {
        load.start();
        await load.more(SOME);
        // Once the last older member has left, the cluster version rises and none can rejoin.
        const isOlder = minorOf(other) !== minorOf(tested);
        const [there, back, again] = isOlder
          ? [members.slice(1), members.slice(1, 2), members.slice(0, 2)]
          : [members, members, []];
        await swap(cluster, load, there, tested);
        await swap(cluster, load, back, other);
        await swap(cluster, load, again, tested);
        console.log(await load.stop());
        for (const member of members) expect(await load.violations(member)).toEqual([]);
      } finally {
        await load.close();
      }
    });
  });
});

async function swap(cluster: Cluster, load: Load, members: readonly Member[], to: Program) {
  for (const [i, member] of members.entries()) {
    const id = await cluster.idOf(member);
    // Kill every second member, so that its data directory is not closed cleanly.
    if (i % 2 === 0) await member.kill();
    else await member.stop();
    member.program = to;
    if (to === tested) {
      console.log(`${member.name} killed ${await interrupted(cluster, member)} times`);
    } else await run(process.execPath, ['dist/etcdutl.js', 'migrate', '--to-etcd', member.dataDir]);
    await cluster.restart(member);
    expect(await cluster.idOf(member)).toBe(id);
    await load.more(SOME);
    await cluster.agree();
  }
}

/** Kills a member during its takeover, and returns how often. The last kill may come too late. */
async function interrupted(cluster: Cluster, member: Member): Promise<number> {
  for (let kill = 0; kill < KILLS; kill++) {
    cluster.launch(member);
    while (member.running && !TAKES_OR_HAS.test(member.log)) await pause(1);
    if (!member.log.includes(TAKING_OVER)) {
      await member.kill();
      return kill;
    }
    await pause((KILL_MS_MAX * (kill + 0.5)) / KILLS);
    await member.kill();
  }
  return KILLS;
}

function minorOf({ version }: Program): string {
  return version.replace(/\.\d+$/, '');
}

it('etcdutl migrate --to-etcd writes a 3.6 database after a downgrade to 3.6', {
  timeout: TEST_MS_MAX,
}, async () => {
  await withCluster({ ctl }, async (cluster) => {
    await cluster.bootstrap([tested]);
    const member = await cluster.leader();
    await cluster.ctl(['downgrade', 'enable', '3.6']);
    const versions = async () => (await fetch(`http://${member.endpoint}/version`)).text();
    await until('it is of 3.6', async () => /"storage":"3\.6\.0"/.test(await versions()));
    await member.stop();
    await run(process.execPath, ['dist/etcdutl.js', 'migrate', '--to-etcd', member.dataDir]);
    const database = join(member.dataDir, 'member/snap/db');
    const { stdout } = await run(join(etcd, 'etcdutl'), ['snapshot', 'status', database, '-wjson']);
    expect(JSON.parse(stdout)).toMatchObject({ version: '3.6.0' });
  });
});

it(`the migration commands in ${DOCUMENT} succeed and keep all keys`, {
  timeout: TEST_MS_MAX,
}, async () => {
  const text = await readFile(DOCUMENT, 'utf8');
  const commands = scriptOf(text).trim().split('\n');
  const dir = await mkdtemp(join(tmpdir(), 'etcd-migrating-'));
  const network = await Network.create();
  try {
    await linkPrograms(join(dir, 'bin'));
    const host = await network.host();
    const options = { cwd: dir, env: { PATH: `${dir}/bin:${etcd}:${process.env['PATH']}` } };
    const call = (line: string) => {
      const [file = '', ...args] = host.within(['sh', '-c', line]);
      return run(file, args, options);
    };
    let servers = 0;
    for (const line of commands) {
      if (!/^(etcd|etcd-node) /.test(line)) {
        await call(line);
        continue;
      }
      const server = new Process(host.within(['sh', '-c', `exec ${line}`]), options);
      try {
        await server.saw(READY);
        await call(`${ctl} put key${servers++} value`);
        const { stdout } = await call(`${ctl} get --prefix key --count-only -w fields`);
        expect(stdout).toContain(`"Count" : ${servers}`);
        await server.stop();
      } finally {
        await server.close();
      }
    }
    expect(servers).toBe(3);
  } finally {
    await network.close();
    await rm(dir, { recursive: true, force: true });
  }
});
