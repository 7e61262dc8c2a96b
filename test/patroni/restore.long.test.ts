// Follows "Restoring under Patroni" in docs/operating/recovery.md with real Patroni, from a backup
// that is older than the primary's node. Needs root, to run as `postgres`.
import { execFile, execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { it, type TestContext, vi } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { freeAddress } from '../support/member-flags.ts';
import { LEADS, PATRONI, type PatroniNode, startPatroni } from '../support/patroni-node.ts';
import { Server } from '../support/server.ts';
import { commandOf } from '../support/shipped.ts';
import { poll } from '../support/until.ts';

vi.setConfig({ maxConcurrency: 3 });

const run = promisify(execFile);
const ETCDUTL = join(import.meta.dirname, '../../dist/etcdutl.js');
const WAIT_MS_MAX = 90_000;
const ROWS = '100';
const RESTORE = '[Restore the backup]';
const STEP = /`((?:systemctl|etcdctl|curl) [^`]+)`(?: on the (\w+))?|\[Restore the backup\]/g;

const PAGE = readFileSync('docs/operating/recovery.md', 'utf8');
const SECTION = must(/^### Restoring under Patroni$(.*?)^#/ms.exec(PAGE)?.[1], 'the section');

const HAS_QUORUM_MODE = !/ [23]\./.test(`${execFileSync(PATRONI, ['--version'])}`);
const MODES = {
  asynchronous: {},
  synchronous: { synchronous_mode: true },
  strict: { synchronous_mode: true, synchronous_mode_strict: true },
  ...(HAS_QUORUM_MODE && { quorum: { synchronous_mode: 'quorum' } }),
};

interface Story {
  readonly mode: string;
  readonly failsafe: boolean;
  readonly api: 'etcd3' | 'etcd';
}

async function waitFor(node: PatroniNode, what: string, holds: () => Promise<boolean>) {
  if (await poll(holds, WAIT_MS_MAX, () => sleep(500))) return;
  throw new Error(`timed out: ${node.name} ${what}\n${node.patroni.log.slice(-3000)}`);
}
const leads = (node: PatroniNode) => node.patroni.saw(LEADS, WAIT_MS_MAX);
const hasAllRows = async (node: PatroniNode) => (await node.sql('select count(*) from t')) === ROWS;

/**
 * At the backup, pg1 leads, pg2 is its only standby, and a switchover to pg2 is scheduled. Then pg3
 * joins and takes over, and the configuration changes. pg2 is down and lacks the rows.
 */
async function clusterAfterFailover({ mode, failsafe, api }: Story, context: TestContext) {
  const flags = api === 'etcd' ? ['--enable-v2'] : [];
  const etcd = new Server({ ...(await freeAddress()), command: commandOf('etcd'), flags });
  context.onTestFinished(() => etcd.close('SIGKILL'));
  await etcd.start();
  const shell = (command: string) =>
    run('sh', ['-ec', command.replace(/^etcdctl/, commandOf('etcdctl').join(' '))], {
      env: { PATH: process.env['PATH'], ETCDCTL_ENDPOINTS: etcd.url, ETCD_URL: etcd.url },
      timeout: 60_000,
    });
  const dynamic = {
    ttl: 30,
    loop_wait: 2,
    retry_timeout: 10,
    failsafe_mode: failsafe,
    postgresql: { use_pg_rewind: true },
    ...MODES[mode as keyof typeof MODES],
  };
  const start = (name: string) =>
    startPatroni({ [api]: { host: etcd.endpoint } }, dynamic, name, context.onTestFinished);
  const follows = (standby: PatroniNode, primary: PatroniNode, states = 'sync|quorum') => {
    const wanted = mode === 'asynchronous' ? 'async' : states;
    const query = `select count(*) from pg_stat_replication where state = 'streaming'
      and application_name = '${standby.name}' and sync_state ~ '^(${wanted})$'`;
    return waitFor(standby, 'follows', async () => (await primary.sql(query)) === '1');
  };
  const isListed = (standby: PatroniNode) => {
    const role = mode === 'asynchronous' ? 'Replica' : '(Sync|Quorum) Standby';
    const row = new RegExp(`${standby.name} .* ${role} .* (running|streaming)`);
    return waitFor(standby, 'is listed', async () => row.test(await standby.ctl('list')));
  };

  const pg1 = await start('pg1');
  await leads(pg1);
  const pg2 = await start('pg2');
  await follows(pg2, pg1);
  await isListed(pg2);
  await pg1.ctl('switchover', '--force', '--candidate=pg2', '--scheduled=2100-01-01T00:00Z');
  const backup = join(etcd.dataDir, '../backup.db');
  await shell(`etcdctl snapshot save ${backup}`);
  await pg1.ctl('flush', '--force', 'test', 'switchover');

  // pg2 stops only after the clone, because pg3 has no older WAL to give it later.
  const pg3 = await start('pg3');
  await follows(pg3, pg1, 'async|quorum');
  await pg2.stop();
  await follows(pg3, pg1);
  await isListed(pg3);
  await pg1.ctl('edit-config', '--force', '--pg=work_mem=7MB');
  await pg1.ctl('failover', '--force', '--candidate=pg3');
  await leads(pg3);
  await follows(pg1, pg3);
  await pg3.sql(`create table t as select generate_series(1, ${ROWS})`);
  context.expect(await hasAllRows(pg3)).toBe(true);

  const restore = async (): Promise<void> => {
    await etcd.stop();
    await rm(etcd.dataDir, { recursive: true });
    await run(process.execPath, [
      ...[ETCDUTL, 'snapshot', 'restore', backup, `--data-dir=${etcd.dataDir}`],
      ...[`--name=${etcd.name}`, `--initial-advertise-peer-urls=${etcd.peerUrl}`],
      ...[`--initial-cluster=${etcd.name}=${etcd.peerUrl}`, '--initial-cluster-token=restored-1'],
    ]);
    await etcd.start();
  };
  /** Runs the commands of the text in their order. After a start, `started` does the waiting. */
  const follow = async (text: string, started: (node: PatroniNode) => Promise<unknown>) => {
    const otherApi = api === 'etcd' ? 'etcdctl' : 'curl';
    for (const [step, command = '', hosts] of text.matchAll(STEP)) {
      const nodes = hosts === 'primary' ? [pg3] : [pg1, pg2];
      if (step === RESTORE) await restore();
      else if (command === 'systemctl stop patroni') await Promise.all(nodes.map((n) => n.stop()));
      else if (command === 'systemctl start patroni') {
        for (const node of nodes) node.start();
        await Promise.all(nodes.map(started));
      } else if (!command.startsWith(otherApi)) await shell(command.replace('SCOPE', 'test'));
    }
  };
  return { pg1, pg2, pg3, follow };
}

const STORIES: Story[] = Object.keys(MODES).flatMap((mode) =>
  [false, true].map((failsafe) => ({ mode, failsafe, api: 'etcd3' as const })),
);
STORIES.push({ mode: 'synchronous', failsafe: true, api: 'etcd' });

it.concurrent.for(STORIES)(
  'the primary, its rows and its configuration stay: $mode, failsafe $failsafe, $api',
  async (story, context) => {
    const { pg1, pg2, pg3, follow } = await clusterAfterFailover(story, context);
    await follow(SECTION, (node) =>
      node === pg3 ? leads(node) : waitFor(node, 'has all rows', () => hasAllRows(node)),
    );
    const { expect } = context;
    expect(await pg3.sql('insert into t values (0) returning 1')).toBe('1');
    for (const node of [pg1, pg2]) expect(await node.sql('select pg_is_in_recovery()')).toBe('t');
    expect(await pg3.ctl('show-config')).toContain('work_mem: 7MB');
    expect(await pg3.ctl('list')).not.toMatch(/scheduled/i);
  },
);

it.concurrent.for([
  { mode: 'synchronous', failsafe: false, api: 'etcd3' },
  { mode: 'asynchronous', failsafe: true, api: 'etcd3' },
] as const)(
  'the primary is barred if `sync` and `failsafe` stay: $mode, failsafe $failsafe',
  async (story, context) => {
    const { pg3, follow } = await clusterAfterFailover(story, context);
    const tooFew = SECTION.replace(/^6\..*/m, '').replace(
      '`etcdctl del --prefix /service/SCOPE/`',
      '`etcdctl del /service/SCOPE/leader` `etcdctl del /service/SCOPE/failover`',
    );
    await follow(tooFew, (node) => node.patroni.saw('i am not the healthiest node', WAIT_MS_MAX));
    context.expect(await pg3.sql('select pg_is_in_recovery()')).toBe('t');
  },
);
