import { describe, expect, it, vi } from 'vitest';
import {
  DEMANDS,
  END_MS,
  FAILOVER,
  finalOf,
  idsOn,
  type Phase,
  recordOf,
  SETTINGS,
  SPLIT,
  STEADY,
} from '../../../../test/support/lab-result.ts';
import { must } from '../../../base/assert.ts';
import { namesOf } from '../../config/options.ts';
import type { Step } from '../../faults/actions.ts';
import type { LabRecord, Write } from '../../observe/record.ts';
import { failuresOf } from './failures.ts';
import { runTrial, whoCannotWrite } from './trial.ts';

/** What the mocks below report. Time passes only when a trial waits. */
interface World {
  nowMs: number;
  readonly record: LabRecord;
  /** The preparations and actions of the trial, in order. */
  readonly done: string[];
  readonly settings?: object;
  readonly strain?: string;
  readonly notStarted?: readonly string[];
  readonly lacksDcs?: boolean;
  readonly rebuilt?: readonly { node: string }[];
  /** When a slot does not release the extra WAL. */
  readonly keepsWal?: 'before' | 'during';
  readonly missesChanges?: boolean;
  /** Whether each node's machine has an etcd member. */
  readonly isColocated?: boolean;
  /** The node that runs with fsync off while it is the primary. */
  readonly unsynced?: string;
  readonly isConfined?: boolean;
}
let world: World;

vi.mock('../../cluster/lab.ts', async (original) => ({
  ...(await original<object>()),
  untilNodes: async () => {},
  until: (_lab: unknown, _print: unknown, _what: string, obstacle: () => unknown) => obstacle(),
  sleep: async (_lab: unknown, ms: number) => {
    world.nowMs += ms;
  },
  async poll(_lab: unknown, _print: unknown, _what: string, obstacle: () => unknown, ms: number) {
    const endMs = world.nowMs + ms;
    while (obstacle() !== null && world.nowMs < endMs) world.nowMs += 1000;
    return obstacle();
  },
}));
vi.mock('../../cluster/members.ts', async (original) => ({
  ...(await original<object>()),
  hasQuorum: () => true,
}));
vi.mock('../../cluster/nodes.ts', async (original) => ({
  ...(await original<object>()),
  dynamicConfigOf: () => ({}),
  failoverMsOf: () => 8000,
  leaderOf: () => 'pg1',
  untilModesApply: async () => {},
}));
vi.mock('../../config/directory.ts', async (original) => ({
  ...(await original<object>()),
  configOf: () => ({}),
  nameOf: (_lab: unknown, node: string) => node,
}));
vi.mock('../../observe/final.ts', () => ({
  settle: async () => null,
  readFinal: async () => ({
    toMs: END_MS,
    final: finalOf(world.record, world.record.writes.at(-1)?.node ?? ''),
  }),
}));
vi.mock('../../observe/settings.ts', async (original) => ({
  ...(await original<object>()),
  readEffective: async () => ({ ...SETTINGS, ttl: 6, loop_wait: 1, ...world.settings }),
}));
vi.mock('./archiving.ts', () => ({ archiveFindings: async () => [{ id: 'archive-error' }] }));
vi.mock('./consumer.ts', () => ({
  Consumer: class {
    start() {}
    untilCopied() {}
    finding = () => ({ status: world.missesChanges ? 'failed' : 'passed', observed: '' });
    [Symbol.dispose]() {}
  },
}));
vi.mock('./evidence.ts', async (original) => ({
  ...(await original<object>()),
  recurringErrors: async () => [{ id: 'logged-error' }],
  renewsLeaderKey: async () => !world.lacksDcs,
  watchEvidence: () => () => ({
    rebuilt: world.rebuilt ?? [],
    notStarted: world.notStarted ?? [],
    isConfined: world.isConfined,
  }),
}));
vi.mock('./standbys.ts', () => ({ preferLocalStandbys: () => world.done.push('local standbys') }));
vi.mock('./strain.ts', () => ({
  Strain: class {
    time() {}
    problem = () => world.strain ?? null;
    [Symbol.dispose]() {}
  },
}));
vi.mock('./wal.ts', async (original) => ({
  ...(await original<object>()),
  watchMissingWal: () => () => undefined,
  writeWalBefore(_lab: unknown, bytes: number) {
    world.done.push(`${bytes} B before`);
    return world.keepsWal !== 'before';
  },
  writeWalDuring(_lab: unknown, bytes: number) {
    world.done.push(`${bytes} B during`);
    return world.keepsWal !== 'during';
  },
}));

const commits = (node: string, ...starts: number[]): Write[] =>
  starts.map((startMs, id) => ({ id, node, startMs, endMs: startMs + 5, outcome: 'acknowledged' }));

/** pg2 replaces pg1 after 24 s. */
function obstacleWith(libpq: Write[]): string | null {
  const writes = [...commits('pg1', 23_000), ...commits('pg2', 24_000, 25_000)];
  return whoCannotWrite({ record: { writes, clients: { libpq } }, now: () => 25_500 }, 0, ['pg2']);
}

it('the check reports that libpq cannot write if its last commit preceded the failover', () => {
  expect(obstacleWith(commits('pg1', 22_200, 23_200))).toBe('the libpq client cannot write');
});

it.each(['pg1', 'pg2'])(
  'the check reports that libpq can write if it commits on %s after the failover',
  (node) => {
    expect(obstacleWith(commits(node, 24_200, 25_200))).toBe(null);
  },
);

describe('a trial', () => {
  async function run(name: string, phases: readonly Phase[], given: Partial<World> = {}) {
    world = { nowMs: 0, record: recordOf(phases), done: [], ...given };
    const names = namesOf({ sites: '2' });
    const active: { action: string; targets: readonly string[] }[] = [];
    const roleOf = (node: string) =>
      world.record.roles.findLast((one) => one.node === node && one.atMs <= world.nowMs)?.role;
    const membersOn = (node: string) => (world.isColocated ? [node.replace('pg', 'etcd')] : []);
    const query = async (node: string) => {
      const isOff = node === world.unsynced && roleOf(node) === 'primary';
      return [{ fsync: isOff ? 'off' : 'on' }];
    };
    const session = {
      ...{
        lab: { ...names, sandbox: { membersOn }, probes: { roleOf, query } },
        faults: { active },
        changes: [],
      },
      now: () => world.nowMs,
      get record() {
        const { record, nowMs } = world;
        // Once the lab has healed, the trial sees the rest of the record.
        const toMs = world.done.includes('heal') ? END_MS : nowMs;
        return { ...record, writes: record.writes.filter(({ startMs }) => startMs < toMs) };
      },
      perform({ action, args }: Step) {
        world.done.push([action, ...args].join(' '));
        active.push({
          action,
          targets: [...args, ...(action === 'node-crash' ? args.flatMap(membersOn) : [])],
        });
      },
    };
    const failure = failuresOf(names, false).find((one) => one.name === name);
    const demands = { ...DEMANDS, walBytes: 7, slots: ['cdc'], watchesHealthy: true };
    return (await runTrial(session as never, must(failure, 'it exists'), demands, '')).trial;
  }

  it.each<[string, readonly Phase[], string]>([
    ['partition', FAILOVER, '7 B before, partition leader, 7 B during, heal'],
    ['patroni-hang', FAILOVER, 'delay-wal 700ms leader, patroni-hang leader, heal'],
    ['site-loss-dc1', FAILOVER, 'local standbys, site-loss dc1, heal'],
    ['standby-and-dcs', STEADY, 'node-crash pg2, dcs-outage, heal'],
    ['standby-loss', STEADY, 'node-crash pg3, node-crash pg2, 7 B during, heal'],
    ['standby-then-primary', FAILOVER, 'node-crash pg3, node-crash leader, heal'],
  ])('of %s takes all its steps, with the synchronous pg3 first', async (name, phases, done) => {
    const settings = { synchronous_standby_names: 'ANY 1 ("pg3")' };
    expect(await run(name, phases, { settings })).toMatchObject({ status: 'passed' });
    expect(world.done.join(', ')).toBe(done);
  });

  it.each([
    [5, 'passed', 'etcd-spared'],
    [3, 'failed', 'etcd-election'],
  ])(
    'with etcd on the nodes and retry_timeout %i is %s, with %s',
    async (retry_timeout, status, id) => {
      const given = { isColocated: true, settings: { retry_timeout, failsafe_mode: false } };
      const trial = await run('standby-loss', STEADY, given);
      expect(world.done.join(', ')).toBe('node-crash pg2, kill pg3, 7 B during, heal, start pg3');
      expect([trial.status, ...trial.checks.flatMap(idsOn)]).toEqual([status, id]);
    },
  );

  it('keeps the warnings about the healthy cluster', async () => {
    expect((await run('node-crash', FAILOVER)).warnings).toEqual([
      { id: 'logged-error' },
      { id: 'archive-error' },
    ]);
  });

  const NO_WAL = { wal_keep_size: '0' };
  const NO_PRIMARY: readonly Phase[] = [
    ['pg1', 'primary', 0, 2],
    ['pg1', 'down', 2],
  ];

  it('starts the standby that died first before the old primary, if writes have stopped', async () => {
    const settings = { synchronous_standby_names: 'pg3' };
    const { status } = await run('standby-then-primary', NO_PRIMARY, { settings });
    expect([status, ...world.done].join(', ')).toBe(
      'failed, node-crash pg3, node-crash leader, start pg3, heal',
    );
  });

  it.each<[string, readonly Phase[], Partial<World>, string]>([
    ['node-crash', FAILOVER, {}, 'passed'],
    ['node-crash', FAILOVER, { strain: 'too busy' }, 'error'],
    ['node-crash', FAILOVER, { missesChanges: true }, 'failed no-missed-changes'],
    ['node-crash', FAILOVER, { notStarted: ['/bin/a'] }, 'failed commands-start'],
    ['node-crash', FAILOVER, { notStarted: ['/bin/a'], isConfined: true }, 'error commands-start'],
    ['node-crash', FAILOVER, { unsynced: 'pg2' }, 'failed no-lost-writes replicas-rejoin'],
    ['node-crash', FAILOVER, { unsynced: 'pg1' }, 'failed no-lost-writes replicas-rejoin'],
    ['node-crash', FAILOVER, { rebuilt: [{ node: 'pg1' }] }, 'failed replicas-rejoin'],
    ['partition', FAILOVER, { keepsWal: 'before', settings: NO_WAL }, 'error kept-wal'],
    ['standby-loss', STEADY, { keepsWal: 'during', settings: NO_WAL }, 'error kept-wal'],
    ['node-crash', SPLIT, {}, 'failed no-lost-writes one-primary'],
    ['dcs-outage', STEADY, { lacksDcs: true }, 'failed dcs-returns'],
    ['standby-loss', NO_PRIMARY, {}, 'failed writes-resume no-wal'],
    ['standby-loss', NO_PRIMARY, { settings: { synchronous_mode_strict: true } }, 'error no-wal'],
  ])('of %s judges what it has seen: case %#', async (name, phases, given, expected) => {
    const { status, checks } = await run(name, phases, given);
    const problems = checks.flatMap((check) =>
      check.status === 'failed' ? check.text : idsOn(check),
    );
    expect([status, ...problems].join(' ')).toBe(expected);
  });
});
