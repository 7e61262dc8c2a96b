import { expect, it } from 'vitest';
import {
  clusterOf,
  DEMANDS,
  FAILOVER,
  finalOf,
  recordOf,
  SETTINGS,
  SPLIT,
  STEADY,
  trialOf,
} from '../../../../test/support/lab-result.ts';
import { must } from '../../../base/assert.ts';
import type { Settings } from '../../config/options.ts';
import { verdictOf } from '../../observe/verdict.ts';
import type { Options } from '../../scenario/scenario.ts';
import { OUTAGES } from '../trials/failures.ts';
import type { Observation } from '../trials/findings.ts';
import type { Trial } from '../trials/trial.ts';
import { curedBy, planAdvice } from './advice.ts';

const subjectOf = (file: Settings, options: Options) => ({
  ...{ cluster: clusterOf(file), options },
  ...{ walBytes: 0, maxDowntimeMs: null, failsConditional: false },
});
const plan = (trials: Trial[], file: Settings = {}, options: Options = {}, isPartial = true) =>
  must(planAdvice(trials, subjectOf(file, options), isPartial), 'there is advice');

it('the check recommends a change only after a rerun with it passes and its side effects are measured', () => {
  const { advice, jobs } = plan([trialOf('patroni-hang', SPLIT)]);
  const finish = (name: string, phases = STEADY): string[] => {
    jobs.find(({ failure }) => failure.name === name)?.onResult(trialOf(name, phases));
    return curedBy(advice);
  };
  expect(jobs[0]?.options.settings).toEqual({
    bootstrap: { dcs: { synchronous_mode: true } },
    watchdog: { mode: 'required' },
  });
  expect(finish('patroni-hang', FAILOVER)).toEqual([]);
  expect(finish('standby-loss')).toEqual([]);
  expect(finish('dcs-outage')).toEqual(['patroni-hang']);
  expect(finish('patroni-hang', SPLIT)).toEqual([]);
});

it('the check combines all fixes into one configuration change, and reruns every failure scenario with it', () => {
  const trials = [trialOf('partition', SPLIT), trialOf('dcs-outage', STEADY, { resumes: false })];
  const { advice, jobs } = plan(trials, {}, {}, false);
  expect(jobs).toHaveLength(12);
  expect(new Set(jobs.map(({ options }) => options)).size).toBe(1);
  expect(advice.reruns.map(({ name }) => name)).toEqual(['partition', 'dcs-outage']);
  expect(advice.command).toBe(
    'patronictl edit-config --set synchronous_mode=true --set failsafe_mode=true --set ttl=47',
  );
  expect(advice.parts[1]).toMatchObject({
    change: 'watchdog.mode: required',
    otherwise: expect.stringContaining('no primary at all'),
  });
});

const WATCHDOG = { watchdog: { mode: 'required' } };
const GUARDED = { ...WATCHDOG, bootstrap: { dcs: { failsafe_mode: true } } };
const FAILSAFE = { ...SETTINGS, failsafe_mode: true };

it.each([
  ['dcs-outage', {}, SETTINGS, ['failsafe_mode: true']],
  ['dcs-outage', WATCHDOG, SETTINGS, ['failsafe_mode: true', 'ttl: 47']],
  ['dcs-hang', GUARDED, FAILSAFE, ['ttl: 47']],
  ['dcs-cut', GUARDED, FAILSAFE, ['ttl: 47']],
])(
  'if %s stops writes with the file %j, the change is tested against all three outages',
  (name, file, settings, changes) => {
    const { advice, jobs } = plan([trialOf(name, FAILOVER, { resumes: false, settings })], file);
    expect(advice.parts.map(({ change }) => change)).toEqual(changes);
    expect(jobs.map(({ failure }) => failure.name)).toEqual(expect.arrayContaining(OUTAGES));
    expect(jobs[0]?.demands.readings.map(({ id }) => id)).not.toContain('watchdog-timeout');
  },
);

it('the check raises ttl along with a watchdog that it proposes in failsafe mode', () => {
  const trial = trialOf('patroni-hang', SPLIT, { settings: { ...FAILSAFE, ttl: 25 } });
  const file = { bootstrap: { dcs: { failsafe_mode: true, ttl: 25 } } };
  expect(plan([trial], file).advice.parts.map(({ change }) => change)).toEqual([
    'synchronous_mode: true',
    'watchdog.mode: required',
    'ttl: 47',
  ]);
});

it('the check proposes no longer ttl if no outage of etcd has stopped writes', () => {
  const trials = [trialOf('dcs-hang', STEADY, { settings: FAILSAFE })];
  expect(planAdvice(trials, subjectOf(GUARDED, {}))).toBe(null);
});

it('the check proposes no watchdog for Kubernetes', () => {
  const { advice } = plan([trialOf('patroni-hang', SPLIT)], { kubernetes: {} });
  expect(advice.diff).not.toContain('watchdog');
});

it('the check proposes only a watchdog if clients stay with a primary that was replaced', () => {
  const settings = { ...SETTINGS, synchronous_mode: true, synchronous_mode_strict: true };
  const { advice } = plan([trialOf('patroni-hang', FAILOVER, { settings, resumes: false })]);
  expect(advice.diff).toBe('+ watchdog:\n+   mode: required');
});

it('the recommended diff changes a parameter where the file sets it, and shows no other line', () => {
  const settings = { ...SETTINGS, synchronous_mode: true, synchronous_commit: 'local' };
  const file = { postgresql: { password: 'secret', parameters: { synchronous_commit: 'local' } } };
  expect(plan([trialOf('patroni-hang', SPLIT, { settings })], file).advice.diff).toBe(`  postgresql:
    parameters:
-     synchronous_commit: local
+     synchronous_commit: on
+ watchdog:
+   mode: required`);
});

const STRICT = { synchronous_mode_strict: true };

it.each([
  ['dcs-outage', {}, {}, 'failsafe_mode: true'],
  ['node-crash', STRICT, {}, 'synchronous_mode_strict: false'],
  ['node-crash', STRICT, { nodes: 2 }, /^- --nodes 2\n\+ --nodes 3$/],
  ['site-loss-dc1', {}, { sites: '2' }, '+ --sites dc1=pg1,etcd1/dc2=pg2,etcd2/witness=pg3,etcd3'],
])(
  'the check proposes a fix if writes do not resume after %s (settings: %j, lab options: %j)',
  (name, own, options, line) => {
    const trial = trialOf(name, FAILOVER, { resumes: false, settings: { ...SETTINGS, ...own } });
    expect(plan([trial], {}, options).advice.diff).toMatch(line);
  },
);

/** A partition after which the old primary stays out. */
function withoutRejoin(given: Partial<Observation>): Trial {
  const record = recordOf(FAILOVER);
  const final = { ...finalOf(record, 'pg2'), notRejoined: ['pg1'] };
  const verdict = verdictOf(record, [0, 40_000], final);
  return trialOf('partition', FAILOVER, { ...given, verdict });
}

const SOCKET = 'pg_rewind: error: could not open file "./.s.PGSQL.5432" for reading';
const NO_EVIDENCE = { rebuilt: [], notStarted: [] };

it('the check proposes a larger wal_keep_size if a node cannot rejoin after heavy writes', () => {
  const trial = withoutRejoin({ demands: { ...DEMANDS, walBytes: 2 ** 28 } });
  expect(plan([trial]).advice.parts).toMatchObject([{ change: 'wal_keep_size: 2048MB' }]);
});

it('the check proposes a larger wal_keep_size if a rejoin depended on a watchdog reset', () => {
  const record = recordOf(FAILOVER);
  record.faults.push({ action: 'watchdog', text: '', targets: ['pg1'], fromMs: 0, toMs: 1 });
  const demands = { ...DEMANDS, walBytes: 2 ** 28 };
  const { parts } = plan([trialOf('partition', FAILOVER, { record, demands })]).advice;
  expect(parts).toMatchObject([{ change: 'wal_keep_size: 2048MB' }]);
});

it('the check does not propose to delete the data of a node that cannot be rewound', () => {
  const evidence = { ...NO_EVIDENCE, rewindError: 'pg_rewind: error: permission denied' };
  expect(planAdvice([withoutRejoin({ evidence })], subjectOf({}, {}))).toBe(null);
});

it.each([
  ['.', '/var/run/postgresql'],
  ['/pg/data, /pg/data-sockets', '/pg/data-sockets'],
])(
  'the check proposes changing unix_socket_directories from "%s" to "%s" if a socket breaks pg_rewind',
  (from, to) => {
    const postgresql = { data_dir: '/pg/data', parameters: { unix_socket_directories: from } };
    const rebuilt = [{ node: 'pg1', cause: SOCKET }];
    for (const trial of [
      withoutRejoin({ evidence: { ...NO_EVIDENCE, rewindError: SOCKET } }),
      trialOf('partition', FAILOVER, { evidence: { ...NO_EVIDENCE, rebuilt } }),
    ]) {
      expect(trial.checks[3]?.observed).toContain('because unix_socket_directories');
      const { parts } = plan([trial], { postgresql }).advice;
      expect(parts).toMatchObject([{ change: `unix_socket_directories: ${to}` }]);
    }
  },
);

it('the check proposes no configuration change for a scenario that passed', () => {
  expect(planAdvice([trialOf('node-crash', FAILOVER)], subjectOf({}, {}))).toBe(null);
});

it('the check does not recommend a change that causes a split brain in another failure scenario', () => {
  const { advice, jobs } = plan([trialOf('dcs-outage', FAILOVER, { resumes: false })]);
  const curedWith = (phases = SPLIT): string[] => {
    for (const { failure, onResult } of jobs) {
      onResult(trialOf(failure.name, failure.name === 'partition' ? phases : STEADY));
    }
    return curedBy(advice);
  };
  expect([curedWith(FAILOVER), curedWith(SPLIT)]).toEqual([['dcs-outage'], []]);
});

it('the check recommends a change even if it leaves an existing split brain in another failure scenario', () => {
  const trials = [trialOf('dcs-outage', FAILOVER, { resumes: false }), trialOf('partition', SPLIT)];
  const { advice, jobs } = plan(trials);
  for (const { failure, onResult } of jobs) {
    const healthy = failure.course === 'failover' ? FAILOVER : STEADY;
    onResult(trialOf(failure.name, failure.name === 'partition' ? SPLIT : healthy));
  }
  expect(curedBy(advice)).toEqual(['dcs-outage']);
});

it.each([
  ['safety_margin: -1', SPLIT, { watchdog: 'required' }, {}],
  ['ttl: 30', SPLIT, { ttl: 20 }, {}],
  ['pause: false', FAILOVER, {}, { bootstrap: { dcs: { pause: true } } }],
  ['nosync: false', FAILOVER, { synchronous_mode: true }, { tags: { nosync: true } }],
  ['maximum_lag_on_failover: 1048576', FAILOVER, { maximum_lag_on_failover: 1 }, {}],
] as const)(
  'the check proposes %s if the network partition scenario fails',
  (line, phases, own, file) => {
    const given = { resumes: phases === SPLIT, settings: { ...SETTINGS, ...own } };
    expect(plan([trialOf('partition', phases, given)], file).advice.diff).toContain(line);
  },
);

it("the check proposes a synchronous standby outside the primary's site", () => {
  const given = { resumes: false, settings: { ...SETTINGS, synchronous_mode: true } };
  const options = { sites: 'dc1=pg1,pg3,etcd1/dc2=pg2,etcd2/dc3=etcd3' };
  const { advice } = plan([trialOf('site-loss-dc1', FAILOVER, given)], {}, options);
  expect(advice.diff).toContain('synchronous_node_count: 2');
});

it.each([
  ['10.0.0.1:8008', ['dcs-outage']],
  ['0.0.0.0:8008', []],
])(
  'the check recommends failsafe_mode only if the nodes can call each other (at %s)',
  (address, cured) => {
    const file = { restapi: { listen: '0.0.0.0:8008', connect_address: address } };
    const { advice, jobs } = plan([trialOf('dcs-outage', STEADY, { resumes: false })], file);
    for (const { failure, demands, onResult } of jobs) {
      onResult(
        trialOf(failure.name, failure.course === 'failover' ? FAILOVER : STEADY, { demands }),
      );
    }
    expect(curedBy(advice)).toEqual(cured);
  },
);

it.each<[string, Settings, string, boolean]>([
  ['4.1.6', {}, 'synchronous_node_count=2', false],
  ['5.0.0', {}, 'synchronous_cross_site=prefer_remote', true],
])(
  'if the site of the primary and its standby fails, Patroni %s with %j gets %s',
  (patroni, file, setting, setsSite) => {
    const settings = { ...SETTINGS, synchronous_mode: true };
    const lost = trialOf('site-loss-dc1', STEADY, { settings, resumes: false });
    const trial = { ...lost, lab: { ...lost.lab, versions: { patroni } } } as Trial;
    const sites = 'dc1=pg1,pg2,etcd1/dc2=pg3,etcd2/dc3=etcd3';
    const { advice, jobs } = plan([trial], file, { sites });
    expect(advice.command).toBe(`patronictl edit-config --set ${setting}`);
    expect(advice.diff.includes('+ site: dc2  # on pg3')).toBe(setsSite);
    expect(jobs[0]?.options.setsSite).toBe(setsSite);
  },
);

it("the advice changes synchronous_commit in the primary's section, if that sets it", () => {
  const settings = { ...SETTINGS, synchronous_mode: true, synchronous_commit: 'off' };
  const file = { postgresql: { parameters_primary: { synchronous_commit: 'off' } } };
  const { change } = plan([trialOf('postgres-crash', STEADY, { settings })], file);
  expect(change).toEqual({ postgresql: { parameters_primary: { synchronous_commit: 'on' } } });
});
