/**
 * The exit codes of `lab patroni run` and `check`. The commands are real, but their labs replay
 * made-up records on a clock that passes only when the command waits.
 */

import { mkdtempSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate, setTimeout } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { checkCommand } from '../../src/lab/check/command.ts';
import { readCluster } from '../../src/lab/check/files/cluster-files.ts';
import { ttlForWatchdogs } from '../../src/lab/check/files/watchdog.ts';
import { NotFormed } from '../../src/lab/check/sandboxed/formation.ts';
import type { Observation } from '../../src/lab/check/trials/findings.ts';
import { Strain } from '../../src/lab/check/trials/strain.ts';
import { watch } from '../../src/lab/check/trials/trial.ts';
import type { Settings } from '../../src/lab/config/options.ts';
import type { LabRecord } from '../../src/lab/observe/record.ts';
import { verdictOf } from '../../src/lab/observe/verdict.ts';
import { NoSandbox } from '../../src/lab/sandbox/layout.ts';
import { runCommand as scenarioCommand } from '../../src/lab/scenario/command.ts';
import type { Session } from '../../src/lab/session.ts';
import { runCommand } from '../support/command.ts';
import {
  END_MS,
  FAILOVER,
  finalOf,
  type Phase,
  recordOf,
  SETTINGS,
  STEADY,
  trialOf,
} from '../support/lab-result.ts';
import { soundFile, withValues } from '../support/patroni-rules.ts';

const lab = vi.hoisted(() => ({
  nowMs: 0,
  session: {},
  runTrial: vi.fn(),
  settings: {},
  patroni: '',
  /** If this is set, there is a sandbox, in which no cluster forms. */
  host: null as object | null,
}));
vi.mock('node:timers/promises', async (original) => ({
  ...(await original<object>()),
  setTimeout: async (ms: number) => {
    lab.nowMs += ms;
  },
}));
vi.mock('../../src/lab/scenario/temporary.ts', () => ({
  withLab: (_options: unknown, _around: unknown, work: (session: unknown) => Promise<void>) =>
    work(lab.session),
}));
vi.mock('../../src/lab/check/files/loader.ts', () => ({ loadingFaults: async () => [] }));
vi.mock('../../src/lab/cluster/setup.ts', async (original) => ({
  ...(await original<object>()),
  installedPatroni: async () => lab.patroni,
}));
vi.mock('../../src/lab/sandbox/host.ts', async (original) => ({
  ...(await original<object>()),
  inspectHost: async () => lab.host ?? Promise.reject(new NoSandbox('it needs bwrap')),
}));
vi.mock('../../src/lab/check/sandboxed/sandboxed.ts', () => ({
  withSandbox: async (_options: unknown, _blueprint: unknown, _around: unknown, work: unknown) => {
    if (work) throw new NotFormed('pg2 keeps failing');
  },
}));
vi.mock('../../src/lab/observe/settings.ts', async (original) => ({
  ...(await original<object>()),
  readEffective: async () => lab.settings,
}));
vi.mock('../../src/lab/check/trials/trial.ts', async (original) => ({
  ...(await original<object>()),
  runTrial: lab.runTrial,
}));

beforeEach(() => {
  Object.assign(lab, { nowMs: 0, settings: SETTINGS, patroni: '5.0.0', host: null });
  vi.spyOn(performance, 'now').mockImplementation(() => lab.nowMs);
});
afterEach(() => void vi.restoreAllMocks());

/** A lab that has seen as much of `phases` as time has passed. A fault needs watching until `watchedMs`. */
function replay(phases: readonly Phase[], watchedMs = 0): Session {
  const whole = recordOf(phases);
  const recordNow = (): LabRecord => ({
    ...whole,
    roles: whole.roles.filter(({ atMs }) => atMs <= lab.nowMs).sort((a, b) => a.atMs - b.atMs),
    writes: whole.writes.filter(({ endMs }) => Number(endMs) <= lab.nowMs),
  });
  let hasFault = false;
  const end = new AbortController();
  lab.session = {
    lab: { nodes: whole.nodes, end },
    signal: end.signal,
    changes: [],
    versions: { patroni: '4', postgres: '15', etcd: 'etcd-node' },
    get record() {
      return recordNow();
    },
    now: () => lab.nowMs,
    follow: () => () => {},
    unwatchedMs: () => (hasFault ? Math.max(0, watchedMs - lab.nowMs) : 0),
    async perform() {
      hasFault = true;
      return { ended: Promise.resolve() };
    },
    async verdict() {
      const record = recordNow();
      return verdictOf(record, [0, lab.nowMs], finalOf(record, record.writes.at(-1)?.node ?? ''));
    },
  };
  return lab.session as Session;
}

/** Runs the command on a file, and returns its exit code, result and JUnit report. */
async function command(name: 'run' | 'check', file: object, ...flags: string[]) {
  const out = mkdtempSync(join(tmpdir(), 'verdicts-'));
  writeFileSync(join(out, 'given.yml'), JSON.stringify(file));
  const program = { use: 'patroni', short: '', commands: [scenarioCommand, checkCommand] };
  const { code, stdout } = await runCommand(program, [
    name,
    join(out, 'given.yml'),
    `--out=${out}`,
    ...flags,
  ]);
  const read = (type: string) =>
    readFileSync(join(out, `given${name === 'run' ? '' : '-check'}.${type}`), 'utf8');
  return { code, stdout, out, result: JSON.parse(read('json')), junit: read('xml') };
}

describe('lab patroni run', () => {
  // The first step begins after 1.3 s, the primary fails at 10 s, and the next one writes at 20 s.
  const KILL = ['wait 8700ms', 'kill pg1'];

  it.each([
    [['until new-leader within 10200ms', 'until healthy within 10200ms'], 0],
    [['until new-leader within 9800ms', 'until healthy'], 1],
    [['until new-leader', 'until healthy within 9700ms'], 1],
    [['until new-leader', 'wait 1s', 'kill pg2', 'until new-leader within 5s'], 1],
    [
      ['wait 5s', 'until new-leader within 5200ms', 'until no-leader within 1s', 'until healthy'],
      1,
    ],
  ])('counts each within from its own step, so %j exits with %d', async (steps, code) => {
    // The time for which the lab watches a fault is longer than each limit, and extends none.
    replay(FAILOVER, 35_000);
    const scenario = { steps: [...KILL, ...steps], expect: ['one-primary'] };
    expect((await command('run', scenario)).code).toBe(code);
  });

  it.each([['until healthy'], ['wait 1s']])(
    'watches a fault until it can have caused a failover, after "%s"',
    async (step) => {
      replay(FAILOVER, 35_000);
      const scenario = { steps: ['kill pg2', step], expect: ['same-leader'] };
      expect((await command('run', scenario)).code).toBe(1);
    },
  );

  it.each([
    [['one-primary', 'stall-at-most 11s', 'new-leader'], 0, 'failures="0" errors="0"'],
    [['stall-at-most 1m', 'stall-at-most 10s', 'new-leader'], 1, 'failures="1" errors="0"'],
    [['one-primary', 'no-lost-writes for libpq', 'new-leader'], 2, 'failures="0" errors="1"'],
    [['no-lost-writes for libpq', 'same-leader', 'one-primary'], 1, 'failures="1" errors="1"'],
  ])('with the expectations %j exits with %d', async (expectations, code, counts) => {
    replay(FAILOVER);
    const outcome = await command('run', { steps: ['wait 35s'], expect: expectations });
    expect(outcome).toMatchObject({
      code,
      junit: expect.stringContaining(`<testsuites tests="3" ${counts}`),
    });
  });

  it('waits for the end of every timed fault, and gives the cluster settle to recover', async () => {
    const session = replay(FAILOVER);
    const verdict = vi.spyOn(session, 'verdict');
    vi.spyOn(session, 'perform').mockImplementationOnce(async () => ({
      ended: setImmediate().then(() => setTimeout(30_000)),
    }));
    const steps = ['cut pg1 for 30s', 'cut pg2 for 1s'];
    expect((await command('run', { steps, settle: '7s', expect: ['same-leader'] })).code).toBe(1);
    expect(verdict.mock.calls).toMatchObject([[{ settleMs: 7000 }]]);
  });

  it('exits with 2 if the cluster is not healthy before the first step', async () => {
    replay([['pg1', 'replica', 0]]);
    const { code, result } = await command('run', { steps: ['wait 1s'], expect: ['one-primary'] });
    expect([code, result.error]).toEqual([2, expect.stringContaining('not healthy before')]);
  });

  it('exits with 2 if a step cannot be performed', async () => {
    Object.assign(replay(STEADY), { perform: () => Promise.reject(new Error('no such process')) });
    const steps = [...KILL, 'wait 1s'];
    const { code, result } = await command('run', { steps, expect: ['one-primary'] });
    expect([code, result.error]).toEqual([2, expect.stringContaining('kill pg1: no such process')]);
  });

  it('exits with 2 if the lab fails after its expectations have held', async () => {
    const session = replay(STEADY);
    Object.assign(session, { follow: () => () => expect.fail('no cleanup') });
    expect((await command('run', { steps: ['wait 5s'], expect: ['one-primary'] })).code).toBe(2);
  });
});

describe('lab patroni check', () => {
  const FILE = { scope: 'a', bootstrap: { dcs: { ttl: 30 } } };
  const ONLY = ['switchover', 'partition', 'patroni-hang'];

  /** Every failure takes 10.2 s of downtime. `given` describes the one that runs in the middle. */
  function check(flags: string[], given: Partial<Observation> = {}) {
    lab.runTrial.mockReset().mockImplementation(async (_session, { name }, demands) => {
      const own = lab.runTrial.mock.calls.length === 2 ? given : {};
      return { trial: trialOf(name, FAILOVER, { ...own, demands }), isFirstLeader: true };
    });
    return command(
      'check',
      FILE,
      '--sandbox=false',
      '--advice=false',
      '--parallel=1',
      `--only=${ONLY}`,
      ...flags,
    );
  }

  const UNTESTED = { skippedWal: true };
  const REBUILT = { evidence: { rebuilt: [{ node: 'pg1', cause: undefined }], notStarted: [] } };
  it.each<[string[], Partial<Observation>, number]>([
    [[], {}, 0],
    [[], { resumes: false }, 1],
    [[], { strain: 'the machine was too busy' }, 2],
    [[], { evidence: { rebuilt: [], notStarted: ['/bin/callback'] } }, 1],
    [['--run=false'], {}, 2],
    [['--max-downtime=0s'], {}, 1],
    [['--max-downtime=10199ms'], {}, 1],
    [['--max-downtime=10200ms'], {}, 2],
    [['--max-downtime=10200ms', '--accept=timing'], {}, 0],
    [['--max-downtime=1m1s', '--fail-conditional'], {}, 0],
    [[], UNTESTED, 2],
    [['--accept=timing,no,wal,no-wals'], UNTESTED, 2],
    [['--accept=timing,no-wal,rebuild'], UNTESTED, 0],
    [[], REBUILT, 1],
    [['--accept=rebuild'], REBUILT, 0],
  ])('with %j and the result %j exits with %d', async (flags, given, code) => {
    expect((await check(flags, given)).code).toBe(code);
  });

  /** Checks a file on a machine without a sandbox, in whose lab the failure is survived. */
  function checkFile(values: Settings, failure: string, ...flags: string[]) {
    lab.runTrial.mockReset().mockImplementation(async (_session, { name }, demands) => ({
      trial: trialOf(name, FAILOVER, { demands }),
    }));
    return command(
      'check',
      withValues(FILE, values),
      '--advice=false',
      `--only=${failure}`,
      ...flags,
    );
  }

  const WATCHDOG = { 'watchdog.mode': 'required' };
  const GUARDED = { ...WATCHDOG, 'bootstrap.dcs.failsafe_mode': true };
  const ETCD = { 'etcd3.hosts': 'a,b,c' };
  it.each<[Settings, string, string[], number]>([
    [{}, 'node-crash', [], 0],
    [GUARDED, 'dcs-hang', [], 1],
    [GUARDED, 'dcs-hang', ['--accept=watchdog,timeout,watchdog-race'], 1],
    [GUARDED, 'dcs-hang', ['--accept=watchdog-timeout'], 0],
    [{ ...GUARDED, 'bootstrap.dcs.ttl': 47 }, 'dcs-hang', [], 0],
    [{ 'postgresql.parameters.fsync': 'off' }, 'node-crash', [], 1],
    [{ 'bootstrap.dcs.synchronus_mode': true }, 'switchover', [], 1],
    [
      { 'bootstrap.dcs.synchronus_mode': 1 },
      'switchover',
      ['--accept=bootstrap.dcs.synchronus_mode'],
      0,
    ],
    [{ 'postgresql.parameters.max_connections': 9 }, 'switchover', [], 0],
    [WATCHDOG, 'node-crash', [], 0],
    [WATCHDOG, 'node-crash', ['--fail-conditional'], 1],
    [WATCHDOG, 'node-crash', ['--fail-conditional', '--accept=watchdog'], 0],
    [{ 'postgresql.pre_promote': '/fence' }, 'node-crash', [], 2],
    [{ 'postgresql.pre_promote': '/fence' }, 'node-crash', ['--accept=pre_promote'], 0],
    [ETCD, 'switchover', [], 2],
    [{ 'postgresql.authentication.superuser.password': 'a' }, 'switchover', [], 2],
    [
      { 'bootstrap.pg_hba': ['host all,replication all all trust'] },
      'postgres-hang',
      ['--accept=no-user'],
      2,
    ],
    [ETCD, 'switchover', ['--sandbox=false'], 0],
    [{ ...ETCD, ...GUARDED }, 'dcs-hang', [], 1],
    [{ consul: { host: 'a' } }, 'switchover', ['--sandbox=false'], 2],
    [{ consul: { host: 'a' } }, 'switchover', ['--sandbox=false', '--accept=other-dcs'], 0],
  ])('of %j, with %s and %j, exits with %d', async (values, failure, flags, code) => {
    const outcome = await checkFile(values, failure, ...flags);
    expect(outcome.code, outcome.stdout).toBe(code);
    expect(/<testsuites [^>]*failures="0" errors="0"/.test(outcome.junit)).toBe(code === 0);
  });

  const CROSS_SITE = {
    'bootstrap.dcs.synchronous_mode': true,
    'bootstrap.dcs.synchronous_cross_site': 'prefer_remote',
    site: 'a',
  };
  it.each<[string, Settings, string[], number]>([
    ['5.0.0', CROSS_SITE, [], 0],
    ['4.1.6', CROSS_SITE, [], 2],
    ['3.3.2', { 'bootstrap.dcs.synchronous_mode': 'quorum' }, [], 2],
    ['5.0.0', { 'postgresql.parameters_primary.work_mem': '8MB' }, [], 0],
    ['4.1.6', { 'postgresql.parameters_primary.work_mem': '8MB' }, [], 2],
    ['5.0.0', { 'postgresql.parameters_replica.fsync': 'off' }, [], 1],
    ['5.0.0', { 'bootstrap.dcs.novelty': 1 }, [], 0],
    ['5.0.1', {}, [], 0],
    ['5.0.1', { 'bootstrap.dcs.novelty': 1 }, [], 2],
    ['5.0.1', { 'bootstrap.dcs.novelty': 1 }, ['--accept=bootstrap.dcs.novelty'], 0],
  ])('with Patroni %s, %j and %j, exits with %d', async (patroni, values, flags, code) => {
    lab.patroni = patroni;
    const outcome = await checkFile(values, 'node-crash', ...flags);
    expect(outcome.code, outcome.stdout).toBe(code);
  });

  it.each<[string, unknown]>([
    ['bootstrap.dcs.synchronous_zone', 'far'],
    ['bootstrap.dcs.synchronous_mode', 'majority'],
    ['postgresql.parameters_witness', { fsync: 'off' }],
    ['postgresql.parameters.wal_keep_size', '2GB'],
    ['bootstrap.dcs.postgresql.slots', { feed: { database: 'postgres', plugin: 'pgoutput' } }],
    ['tags.witness', true],
  ])('cannot tell what a later Patroni does with %s', async (path, value) => {
    lab.patroni = '10.2.0';
    const logical = { 'bootstrap.dcs.postgresql.parameters.wal_level': 'logical' };
    const { code, stdout } = await checkFile({ ...logical, [path]: value }, 'node-crash');
    expect(code, stdout).toBe(2);
    expect(stdout).toContain(`--accept=${path}\n`);
    expect(stdout).not.toMatch(/Patroni (ignores|is not known|does not know|creates no)/);
  });

  it('names all missing inputs and one command line before the first lab starts', async () => {
    const values = {
      'postgresql.pre_promote': '/fence',
      'postgresql.config_dir': '/etc/postgresql',
      'postgresql.parameters': { archive_mode: 'on', archive_command: 'pgbackrest push %p' },
      'etcd3.host': 'dcs:2379',
      citus: { group: 1 },
    };
    const flags = ['--sandbox=false', '--accept=a b'];
    const { stdout } = await checkFile(values, 'switchover', ...flags);
    const [before = ''] = stdout.split('starting a lab');
    expect(before).toContain(
      'these settings are untested: citus, config_dir, pre_promote, archive_command.',
    );
    expect(before).toContain('that --only leaves out: etcd-hosts.');
    expect(before).toMatch(
      /check \S+given.yml OTHER_NODE_FILES --sandbox=false --only=switchover --advice=false --out=\S+ --postgresql-conf=CONF_FILE --members=\w+ '--accept=a b,citus,pre_promote,archive_command'\n/,
    );
    expect(stdout).toMatch(/it survived 1 of 1 scenarios, 1 of them on conditions; only/);
  });

  it('proposes to run the commands if none of them needs a backup repository', async () => {
    const parameters = { archive_mode: 'on', archive_command: 'cp %p /wal/%f' };
    const { stdout } = await checkFile(
      { postgresql: { parameters, pre_promote: '/fence' } },
      'switchover',
    );
    expect(stdout).toMatch(/ check .* --allow-commands\n/);
  });

  it('lists the same findings with --run=false', async () => {
    const values = { ...ETCD, 'postgresql.pre_promote': '/fence', 'bootstrap.ttl': 99 };
    const found = async (...flags: string[]) =>
      /^Found by reading:\n(- .*\n)+/m.exec(
        (await checkFile(values, 'node-crash', ...flags)).stdout,
      )?.[0];
    expect(await found('--run=false')).toMatch(/pre_promote.*no-sandbox.*bootstrap.ttl/s);
    expect(await found('--run=false')).toBe(await found());
  });

  /** Checks, with a sandbox, a file that is bound to loopback as Patroni's samples are. */
  function checkSample(...flags: string[]) {
    const machine = { libraries: [], locales: [], postgresMajor: 15, buffersBytesMax: 2 ** 27 };
    lab.host = { machine, programs: { binDir: '/bin' }, versions: { patroni: '5.0.0' } };
    const file = withValues(soundFile('a', '127.0.0.1'), {
      'bootstrap.dcs.postgresql.pg_hba': [
        'host replication all 127.0.0.1/32 md5',
        'host all all all md5',
      ],
    });
    return command('check', file, '--only=node-crash', ...flags);
  }
  const DEFECTS = ['postgresql-address', 'restapi-address', 'pg_hba-replication'];
  const defectsIn = (text: string) => text.match(/(?<=^- FAIL .*\[).*(?=\]$)/gm);

  it('names the defects in every result if the cluster does not form, and asks for an edit', async () => {
    const { code, stdout, out, result, junit } = await checkSample();
    const [before = '', after = ''] = stdout.split('Findings:');
    expect([code, defectsIn(before), defectsIn(after)]).toEqual([1, DEFECTS.slice(0, 2), DEFECTS]);
    expect(before).toMatch(/^Suspected defects.*\n.*\[pg_hba-replication]$/m);
    expect(after).toMatch(/^- Edit your files .*form a cluster; it fails for postgresql-/ms);
    expect(after).not.toContain('--accept');
    const page = readFileSync(join(out, 'given-check.html'), 'utf8');
    for (const text of [JSON.stringify(result.readings), junit, page]) {
      expect(DEFECTS.filter((id) => text.includes(id))).toEqual(DEFECTS);
    }
  });

  it('prints a suspected defect as a defect with --run=false', async () => {
    const { code, stdout } = await checkSample('--run=false');
    expect([code, defectsIn(stdout)]).toEqual([1, DEFECTS]);
    expect(stdout).toContain('Correct the defects');
    expect(stdout).not.toContain('Suspected');
  });

  it('says what to do next if --run=false finds nothing, and does not pass', async () => {
    const { code, stdout, out, result } = await check(['--run=false']);
    expect([code, result.status, result.isConditional]).toEqual([2, 'error', false]);
    expect(stdout).toMatch(/leave out --run=false\.\nUNKNOWN .*reading found no defect/);
    expect(readFileSync(join(out, 'given-check.html'), 'utf8')).toContain('<h1>UNKNOWN');
  });

  it('does not list a scenario as left out if it ran with the change', async () => {
    const { result } = await checkFile(GUARDED, 'dcs-hang', '--advice=true');
    const [leftOut, ...others] = result.notTested;
    expect(result.advice[0].priceRuns[0].name).toBe('node-crash');
    expect(leftOut).toMatch(/^What --only left out: switchover, postgres-crash, standby-loss/);
    expect(others[0]).toMatch(/^node-crash with your unchanged files/);
  });

  it('names what would settle a result that it cannot tell', async () => {
    const { stdout } = await checkFile(ETCD, 'switchover');
    expect(stdout).toMatch(
      /^- UNKNOWN The check cannot verify .*give --sandbox=false\. \[no-sandbox\]$/m,
    );
    expect(stdout).toMatch(/^UNKNOWN +switchover .*^UNKNOWN .*; not tested: no-sandbox$/ms);
  });

  it('says how many scenarios ran, and names a defect in one that did not', async () => {
    const { code, stdout } = await checkFile(GUARDED, 'dcs-outage');
    expect(code).toBe(0);
    expect(stdout).toMatch(/did not run: .*\[watchdog-timeout\].*only 1 of the 12 scenarios ran/s);
  });

  it('writes only the change, which cures the file when Patroni merges it', async () => {
    const values = { ...GUARDED, 'postgresql.authentication.superuser.password': 'Secret-1' };
    const flags = ['--sandbox=false', '--advice=true'];
    const { out, result } = await checkFile(values, 'dcs-hang', ...flags);
    expect(result.advice).toMatchObject([{ recommendedFor: ['dcs-hang'] }]);
    const results = readdirSync(out).filter((name) => name !== 'given.yml');
    expect(results.filter((name) => readFileSync(join(out, name)).includes('Secret-1'))).toEqual(
      [],
    );
    // Patroni merges the files of a directory in the order of their names.
    renameSync(result.advice[0].file, join(out, 'z.yml'));
    const cured = readCluster([out]);
    expect(cured.dynamic).toEqual({ ttl: 47, failsafe_mode: true });
    expect(ttlForWatchdogs(cured)).toBe(undefined);
  });

  it('keeps a loss of rows from a run on a busy machine, although its retry passes', async () => {
    lab.runTrial.mockReset().mockImplementation(async (_session, { name }, demands) => {
      const wasTooBusy = lab.runTrial.mock.calls.length === 2;
      const record = recordOf(FAILOVER);
      const final = { ...finalOf(record, 'pg2'), ...(wasTooBusy && { ids: new Set([0]) }) };
      const verdict = verdictOf(record, [0, END_MS], final);
      const strain = wasTooBusy ? 'the machine was too busy' : null;
      return { trial: { ...trialOf(name, FAILOVER, { demands, verdict, strain }), wasTooBusy } };
    });
    const flags = ['--sandbox=false', '--advice=false', '--parallel=1', `--only=${ONLY}`];
    expect((await command('check', FILE, ...flags)).code).toBe(1);
    expect(lab.runTrial).toHaveBeenCalledTimes(4);
  });

  it('runs each failure of --only once, and is conditional if one of them is', async () => {
    const { result } = await check([], UNTESTED);
    expect(lab.runTrial.mock.calls.map(([, { name }]) => name).sort()).toEqual(ONLY.toSorted());
    expect(result).toMatchObject({ status: 'error', isConditional: true });
  });

  it.each([
    [[], 256],
    [['--wal=0'], 0],
    [['--wal=48MB'], 48],
    [['--wal=2GB'], 2048],
  ])('with %j demands %d MB of WAL of every failure', async (flags, megabytes) => {
    await check(flags);
    const demanded = lab.runTrial.mock.calls.map(([, , { walBytes }]) => walBytes / 2 ** 20);
    expect(demanded).toEqual([megabytes, megabytes, megabytes]);
  });
});

describe.each([
  // The leader steps down after the longer of ttl and loop_wait plus twice retry_timeout.
  [{ ttl: 6, loop_wait: 1, retry_timeout: 2 }, 9],
  [{ ttl: 3, loop_wait: 1, retry_timeout: 4 }, 12],
])('with %j, a check', (timing, demotion) => {
  const resumes = (course: 'lasting' | 'brief' | 'failover', phases: readonly Phase[]) => {
    lab.nowMs = 1000;
    return watch(replay(phases), { course }, 'pg1', { ...SETTINGS, ...timing });
  };

  it('sees a primary that steps down late in a lasting failure', async () => {
    expect(await resumes('lasting', [['pg1', 'primary', 0, 1 + demotion - 4]])).toBe(false);
    expect(await resumes('lasting', [['pg1', 'primary', 0, 1 + demotion]])).toBe(true);
  });

  it('waits for a failover for as long as primary_race_backoff postpones it', async () => {
    const within = (primary_race_backoff: number) => {
      lab.nowMs = 1000;
      const session = replay([['pg2', 'primary', 1]]);
      Object.defineProperty(session, 'record', { get: () => ({ writes: [], clients: {} }) });
      const settings = { ...SETTINGS, ...timing, primary_race_backoff };
      return watch(session, { course: 'failover' }, 'pg1', settings).then(() => lab.nowMs);
    };
    expect((await within(120)) - (await within(0))).toBe(120_000);
  });

  it('waits for writes for one more cycle and 15 s', async () => {
    const returning = (after: number) =>
      resumes('lasting', [['pg1', 'primary', 1 + demotion + 1 + after]]);
    expect([await returning(14), await returning(16)]).toEqual([true, false]);
  });
});

it.each([
  [[900, 0, 900], 0, false],
  [[700, 0, 700, 700, 0], 0, true],
  [[1500, ...Array(50).fill(0), 1500], 0, false],
  [[2000, ...Array(60).fill(0)], 0, true],
  [[], 1000, false],
  [[], 1001, true],
])(
  'the machine is too busy after 2 s of delays within 5 s, or a query of over 1 s: case %#',
  async (delays, queryMs, isBusy) => {
    using strain = new Strain();
    for (const ms of delays) {
      lab.nowMs += 100 + ms;
      strain.problem();
    }
    await strain.time(setImmediate().then(() => setTimeout(queryMs)));
    expect(strain.problem() !== null).toBe(isBusy);
  },
);
