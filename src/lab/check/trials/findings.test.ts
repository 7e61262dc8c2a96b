import { expect, it, onTestFinished, vi } from 'vitest';
import {
  clusterOf,
  DEMANDS,
  FAILOVER,
  finalOf,
  idsOn,
  recordOf,
  SETTINGS,
  SPLIT,
  STEADY,
  trialOf,
} from '../../../../test/support/lab-result.ts';
import { must } from '../../../base/assert.ts';
import { namesOf } from '../../config/options.ts';
import { UserConfig } from '../../config/user-config.ts';
import { worstOrder } from '../../observe/libpq.ts';
import { verdictOf } from '../../observe/verdict.ts';
import { labelOf } from '../../scenario/result.ts';
import { type Decisions, fails, onlyIf } from '../classes.ts';
import { pageOf } from '../report/page.ts';
import { tablesOf, textOf } from '../report/report.ts';
import { layoutOf } from '../sandboxed/machines.ts';
import { excusesFor } from './evidence.ts';
import { failuresOf, withQuorumLoss } from './failures.ts';
import { hasRecovered, hidesFailure } from './runner.ts';
import { Strain } from './strain.ts';
import type { Trial } from './trial.ts';

const statusesOf = ({ checks }: Trial): string => checks.map(({ status }) => status).join(' ');

it('on an overloaded machine, passes are reported as unknown, while lost rows and split brain remain failures', () => {
  const strain = 'too busy';
  expect(trialOf('node-crash', FAILOVER).status).toBe('passed');
  expect(statusesOf(trialOf('node-crash', FAILOVER, { strain }))).toMatch(/^(unknown ?){4}$/);
  const busy = trialOf('node-crash', FAILOVER, { strain });
  const report = { ...busy, readings: [], nodes: {}, failures: [busy], advice: [], notTested: [] };
  expect(textOf(report)).toMatch(/^Findings:.*too busy.*^ERROR +node-crash +unknown/ms);
  expect(statusesOf(trialOf('partition', SPLIT, { strain }))).toBe('failed failed unknown unknown');
});

it('an unobserved write or downtime is unknown, and writes that never resume exceed any budget', () => {
  const demands = { ...DEMANDS, maxDowntimeMs: 3_600_000 };
  const verdict = must(trialOf('node-crash', FAILOVER).verdict, 'the trial has a verdict');
  const statusOf = (check: string, given: object) =>
    trialOf('node-crash', FAILOVER, { demands, ...given }).checks.find(({ text }) => text === check)
      ?.status;
  const unknown = { unknown: 'not observed' };
  expect([
    statusOf('writes-resume', { verdict: { ...verdict, isWritable: unknown } }),
    statusOf('max-downtime', { verdict: { ...verdict, unavailableMs: unknown } }),
    statusOf('max-downtime', { resumes: false }),
    statusOf('max-downtime', {}),
  ]).toEqual(['unknown', 'unknown', 'failed', 'passed']);
});

it.each<[Decisions, string, string]>([
  [{}, 'passed failed unknown passed', 'FAIL'],
  [{ accepted: ['scope'] }, 'passed passed unknown passed', 'UNKNOWN'],
  [{ accepted: ['scope', 'citus'] }, 'passed passed passed passed', 'CONDITIONAL'],
  [{ accepted: ['scope', 'citus', 'watchdog'] }, 'passed passed passed passed', 'PASS'],
  [{ accepted: ['scope'], failsConditional: true }, 'passed passed unknown failed', 'FAIL'],
])('with a finding of each class and %j, the results are %s', (decisions, statuses, label) => {
  const readings = [
    fails('scope', { any: ['one-primary'] }, ''),
    onlyIf('citus', { any: ['writes-resume'] }, ''),
    onlyIf('watchdog', { any: ['replicas-rejoin'] }, ''),
  ];
  const trial = trialOf('node-crash', FAILOVER, {
    demands: { ...DEMANDS, readings, ...decisions },
  });
  expect([statusesOf(trial), labelOf(trial)]).toEqual([statuses, label]);
});

it.each([
  [true, '128', 'unknown'],
  [true, '512', 'passed'],
  [false, '128', 'passed'],
])(
  'a rejoin with WAL that a slot kept (%s), and wal_keep_size %s, is %s',
  (keptWal, size, status) => {
    const { checks } = trialOf('standby-loss', STEADY, {
      keptWal,
      demands: { ...DEMANDS, walBytes: 256 * 2 ** 20 },
      settings: { ...SETTINGS, wal_keep_size: size },
    });
    expect(checks[3]?.status).toBe(status);
  },
);

it('the check reports an error if a Patroni hang causes no failover', () => {
  expect(trialOf('patroni-hang', STEADY).status).toBe('error');
});

it('the check fails a cluster in strict synchronous mode that acknowledges a commit without a standby', () => {
  const settings = { ...SETTINGS, synchronous_mode_strict: true };
  const { checks } = trialOf('standby-loss', STEADY, { settings });
  expect(checks[2]).toMatchObject({ text: 'writes-stop', status: 'failed' });
});

it.each([
  [true, 'PASS'],
  [false, 'ERROR'],
])(
  'blocked writes in strict synchronous mode pass the check only if a primary exists (has primary: %s)',
  (hasPrimary, label) => {
    const settings = { ...SETTINGS, synchronous_mode_strict: true };
    const given = { settings, hasPrimary, resumes: false, repairedMs: 19_000 };
    expect(labelOf(trialOf('standby-loss', FAILOVER, given))).toBe(label);
  },
);

it.each([
  [false, []],
  [true, ['no-wal']],
])(
  'the rejoin result carries a caveat only if the scenario skipped writing extra WAL (skipped: %s)',
  (skippedWal, ids) => {
    expect(idsOn(trialOf('standby-loss', STEADY, { skippedWal }).checks[3])).toEqual(ids);
  },
);

it.each([
  [0, 'node-crash pg2,kill pg3'],
  [1, 'node-crash pg2,kill pg3'],
  [2, 'node-crash pg2,node-crash pg3'],
])(
  'if etcd tolerates the loss of %i machines, the standby-loss scenario runs the steps "%s"',
  (spare, steps) => {
    const failure = failuresOf(namesOf({}), false).find(({ name }) => name === 'standby-loss');
    expect(failure?.steps(['pg2', 'pg3'], ({ length }) => length <= spare).join()).toBe(steps);
  },
);

it('the check detects a busy machine from repeated timer delays or a slow query', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  let nowMs = 0;
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
  onTestFinished(() => {
    clock.mockRestore();
    vi.useRealTimers();
  });
  using strain = new Strain();
  const problemWith = (tickMs: number): string | null => {
    for (let i = 0; i < 500; i++) {
      nowMs += tickMs;
      vi.advanceTimersToNextTimer();
    }
    return strain.problem();
  };
  expect(problemWith(110)).toBe(null);
  expect(problemWith(200)).toContain('too busy');
  const timed = strain.time(Promise.resolve());
  nowMs += 1500;
  await timed;
  expect(strain.problem()).toContain('an empty query took 1.5 s');
});

it("the check detects when a passing rerun would hide the first run's failure", () => {
  const first = trialOf('partition', SPLIT, { strain: 'too busy' });
  expect(hidesFailure(trialOf('partition', FAILOVER), first)).toBe(true);
  expect(hidesFailure(trialOf('partition', SPLIT), first)).toBe(false);
  const verdict = { ...must(first.verdict, 'it has a verdict'), lost: [] };
  expect(hidesFailure(trialOf('partition', SPLIT, { verdict }), first)).toBe(true);
});

it('a cluster does not count as recovered if the old primary keeps that role longer than the new primary', () => {
  expect(hasRecovered(trialOf('patroni-hang', SPLIT))).toBe(true);
  expect(hasRecovered(trialOf('patroni-hang', [...STEADY, ['pg2', 'primary', 20, 30]]))).toBe(
    false,
  );
});

it.each([
  [{ isWritable: false }, 'passed passed failed passed'],
  [{ lost: { unknown: 'unreadable' } }, 'unknown passed passed passed'],
  [{ splitBrain: { ms: 1, nodes: ['pg1', 'pg2'], spans: [] } }, 'passed failed passed passed'],
])(
  'a scenario does not pass if writes through HAProxy have the result %j, although direct writes pass',
  (own, statuses) => {
    const good = must(trialOf('node-crash', FAILOVER).verdict, 'it has a verdict');
    const verdict = { ...good, clients: { haproxy: { ...good, ...own } } };
    expect(statusesOf(trialOf('node-crash', FAILOVER, { verdict }))).toBe(statuses);
  },
);

it.each([
  [25_000, /^until repaired$/],
  [35_000, /^for \d/],
])(
  "the report shows a split brain's duration only if it ended before the fault was healed (at %i ms)",
  (atMs, figure) => {
    const trial = { ...trialOf('patroni-hang', SPLIT), steps: [{ line: 0, text: 'heal', atMs }] };
    expect(tablesOf({ failures: [trial], advice: [] }).before[0]?.cells[1]?.text).toMatch(figure);
  },
);

it('results mention that the lab substituted the DCS, emulated the watchdog or replaced pg_hba', () => {
  const overrides = { consul: {}, watchdog: { mode: 'required' }, postgresql: { pg_hba: [] } };
  const { changes } = new UserConfig({ overrides });
  const notes = trialOf('node-crash', FAILOVER, { changes }).checks.map((one) => String(one.notes));
  expect(notes[1]).toMatch(/DCS is etcd.*emulated device/);
  expect(notes[3]).toContain('pg_hba was replaced');
});

it('the check skips the standby-crash scenario for two nodes in strict synchronous mode', () => {
  const names = failuresOf(namesOf({ nodes: 2 }), true).map(({ name }) => name);
  expect(names).not.toContain('standby-crash');
});

it.each([
  ['has', true, []],
  ['lacks', false, ['pg1', 'pg2']],
])(
  'a late commit on the old primary counts as split brain only if its row is lost (new primary %s it)',
  (_, isKept, nodes) => {
    const record = recordOf(FAILOVER);
    const without = finalOf(record, 'pg2');
    record.writes.push({
      id: 999,
      node: 'pg1',
      startMs: 9900,
      endMs: 25_000,
      outcome: 'acknowledged',
    });
    const final = isKept ? finalOf(record, 'pg2') : without;
    expect(verdictOf(record, [0, 40_000], final).splitBrain).toMatchObject({ nodes });
  },
);

it('the write check fails and names libpq if libpq was the only client that could not write', () => {
  const record = recordOf(FAILOVER);
  record.clients.libpq = record.writes.filter(({ node }) => node === 'pg1');
  const { checks } = trialOf('patroni-hang', FAILOVER, { record, resumes: false });
  expect(checks[2]).toMatchObject({
    status: 'failed',
    observed: expect.stringMatching(/stayed read-write.*libpq/),
  });
});

it('worstOrder lists a former primary before its successor, even if it returns from a hang as primary', () => {
  const hang = [
    ['pg1', 'unresponsive', 10],
    ['pg2', 'primary', 20],
    ['pg1', 'primary', 30],
  ] as const;
  expect(worstOrder(recordOf([...STEADY, ...hang]))).toEqual(['pg1', 'pg2']);
  const back = [...FAILOVER, ['pg1', 'primary', 35]] as const;
  expect(worstOrder(recordOf(back))).toEqual(['pg2', 'pg1']);
});

it.each(['standby-then-primary', 'standby-and-dcs'])(
  'the check tolerates a write outage in the %s scenario, but not a split brain or a failure to recover',
  (name) => {
    const stopped = trialOf(name, FAILOVER, { resumes: false });
    expect(stopped.status).toBe('passed');
    expect(stopped.checks[2]?.observed).toMatch(/^there were no writes until the repair/);
    expect(trialOf(name, SPLIT, { resumes: false }).status).toBe('failed');
    const verdict = { ...must(stopped.verdict, 'it has a verdict'), isWritable: false };
    expect(trialOf(name, FAILOVER, { resumes: false, verdict }).status).toBe('failed');
  },
);

it.each([
  ['partition', 9, 'FAIL'],
  ['partition', 15, 'UNKNOWN'],
  ['partition', 25, 'PASS'],
  ['node-crash', 25, 'FAIL'],
  ['node-crash', 30, 'PASS'],
])(
  '10 s of downtime in the %s scenario, with a limit of %i s, is labelled %s',
  (name, budget, label) => {
    const demands = { ...DEMANDS, maxDowntimeMs: budget * 1000 };
    expect(labelOf(trialOf(name, FAILOVER, { demands }))).toBe(label);
  },
);

it('the report mentions asynchronous replication without adding a footnote mark to any table cell', () => {
  const { before, notes } = tablesOf({ failures: [trialOf('partition', SPLIT)], advice: [] });
  expect(before[0]?.cells.flatMap(({ marks }) => marks)).toEqual([]);
  expect(notes.join()).toContain('replication is asynchronous');
});

it('the report warns that a client that cancels commits loses rows even with the recommended change', () => {
  const good = must(trialOf('node-crash', FAILOVER).verdict, 'it has a verdict');
  const verdict = { ...good, clients: { cancelling: { ...good, lost: [7] } } };
  const failures = [trialOf('node-crash', SPLIT)];
  const reruns = [trialOf('node-crash', FAILOVER, { verdict })];
  const change = {
    diff: '',
    prices: [],
    parts: [],
    command: null,
    unsafeBefore: [],
    newDefects: [],
  };
  const { after, notes } = tablesOf({
    failures,
    advice: [{ ...change, reruns, priceRuns: [], recommendedFor: [] }],
  });
  expect(after[0]?.cells[0]?.text).toBe('none');
  expect(notes.filter((note) => note.startsWith('with the change'))).toEqual([
    'with the change, a client that cancels slow commits lost acknowledged rows (the table does not count this client, because no setting protects a cancelled commit)',
  ]);
});

it('a node rebuilt from scratch fails the check unless the user accepts "rebuild"', () => {
  const evidence = { rebuilt: [{ node: 'pg1', cause: 'no WAL' }], notStarted: [] };
  const trialWith = (...accepted: string[]) =>
    trialOf('partition', FAILOVER, {
      evidence,
      demands: { ...DEMANDS, accepted },
    });
  expect(trialWith('timing').checks[3]).toMatchObject({
    status: 'failed',
    caveats: [{ id: 'rebuild' }],
    observed: expect.stringMatching(/deleted the data directory of pg1.*no WAL/),
  });
  expect(labelOf(trialWith('rebuild'))).toBe('PASS');
});

it('the check fails a cluster that keeps writing but does not reconnect to etcd', () => {
  expect(trialOf('dcs-outage', STEADY).status).toBe('passed');
  expect(trialOf('dcs-outage', STEADY, { lacksDcs: true }).status).toBe('failed');
});

it('the text and HTML reports show the same lost-row count and caveat sections', () => {
  const record = recordOf(SPLIT);
  record.clients.libpq = structuredClone(record.writes.filter(({ id }) => id % 5 === 0));
  const final = finalOf(record, 'pg2');
  const verdict = verdictOf(record, [0, 40_000], { ...final, clientIds: final.ids });
  const changes = [{ path: 'watchdog', kind: 'added', reason: 'emulated' }] as const;
  const trial = trialOf('partition', SPLIT, { record, verdict, changes });
  const lists = { readings: [], advice: [], notTested: ['x'], unread: ['y'], accepted: ['z'] };
  const report = { ...trial, ...lists, nodes: {}, failures: [trial] };
  const [text, page] = [textOf(report), pageOf(report)];
  expect(page.match(/(?<!of )\b\d+(?= lost<| (of \d+ )?acknowledged rows)/g)).toEqual([
    '60',
    '60',
    '60',
  ]);
  expect(text).toMatch(/^FAIL +partition +60 /m);
  expect(text.match(/^.*(?=:$)/gm)).toEqual(['Findings', 'Conditions', 'Notes', 'Not tested']);
  expect(page).toContain('Supplied by the lab (emulated): watchdog');
  expect(page.match(/(?<=<h2>)[^<]*/g)?.join()).toBe(
    'Findings,As it is,Conditions,Notes,Not tested,partition',
  );
});

it.each([
  ['standby-loss', 'pg2 etcd2 etcd3 pg3', { losesDcs: true }],
  ['standby-then-primary', 'pg2 etcd2 pg1 etcd1', { losesDcs: true, mayStop: expect.any(String) }],
  ['standby-loss', 'pg2 etcd2 pg3', {}],
  ['node-crash', 'pg1 etcd1 etcd2', { losesDcs: true }],
  ['partition', 'pg1 etcd1 etcd2', { course: 'lasting' }],
  ['site-loss-dc1', 'pg1 pg3 etcd1 etcd3', {}],
])(
  'the expectations of the %s scenario account for whether losing %s breaks the etcd quorum',
  (name, gone, change) => {
    const names = namesOf({ sites: '2' });
    const failure = must(
      failuresOf(names, false).find((one) => one.name === name),
      'a failure',
    );
    const description = expect.any(String);
    expect(withQuorumLoss(failure, gone.split(' '), names)).toEqual({
      ...failure,
      ...change,
      description,
    });
  },
);

it.each([
  [{ pre_promote: '/fence' }, 'failed unknown unknown passed'],
  [{ before_stop: '/stop' }, 'failed failed failed passed'],
])(
  'failures other than lost rows become unknown only if a skipped hook may have caused them (hook: %j)',
  (postgresql, statuses) => {
    const sandbox = Object(layoutOf(clusterOf({ postgresql }), {}));
    const excuses = excusesFor({ sandbox }, ['INFO: promoted self to leader']);
    const evidence = { rebuilt: [], notStarted: [], excuses };
    expect(statusesOf(trialOf('patroni-hang', SPLIT, { evidence, resumes: false }))).toBe(statuses);
    expect(trialOf('patroni-hang', FAILOVER, { evidence }).status).toBe('passed');
  },
);
