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
import type { Trial } from '../trials/trial.ts';
import { curedBy, planAdvice } from './advice.ts';

const subjectOf = (file: Settings, options: Options) => ({
  ...{ cluster: clusterOf(file), options },
  ...{ walBytes: 0, maxDowntimeMs: null, failsConditional: false },
});
const plan = (trials: Trial[], file: Settings = {}, options: Options = {}, isPartial = true) =>
  must(planAdvice(trials, subjectOf(file, options), isPartial), 'there is advice');

it('recommends a change only after its run has passed and its price is measured', () => {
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

it('combines all remedies into one change, which meets every failure', () => {
  const trials = [trialOf('partition', SPLIT), trialOf('dcs-outage', STEADY, { resumes: false })];
  const { advice, jobs } = plan(trials, {}, {}, false);
  expect(jobs).toHaveLength(10);
  expect(new Set(jobs.map(({ options }) => options)).size).toBe(1);
  expect(advice.reruns.map(({ name }) => name)).toEqual(['partition', 'dcs-outage']);
  expect(advice.command).toBe(
    'patronictl edit-config --set synchronous_mode=true --set failsafe_mode=true',
  );
  expect(advice.parts[1]).toMatchObject({
    change: 'watchdog.mode: required',
    otherwise: expect.stringContaining('no primary at all'),
  });
});

it('proposes no watchdog for Kubernetes', () => {
  const { advice } = plan([trialOf('patroni-hang', SPLIT)], { kubernetes: {} });
  expect(advice.diff).not.toContain('watchdog');
});

it('proposes only a watchdog if clients stay with a primary that was replaced', () => {
  const settings = { ...SETTINGS, synchronous_mode: true, synchronous_mode_strict: true };
  const { advice } = plan([trialOf('patroni-hang', FAILOVER, { settings, resumes: false })]);
  expect(advice.diff).toBe('+ watchdog:\n+   mode: required');
});

it('changes a parameter where the file sets it, and shows no other line', () => {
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
])('proposes a change if writes stop in %s with %j and %j', (name, own, options, line) => {
  const trial = trialOf(name, FAILOVER, { resumes: false, settings: { ...SETTINGS, ...own } });
  expect(plan([trial], {}, options).advice.diff).toMatch(line);
});

it.each([
  ['128', 'wal_keep_size: 2048MB'],
  ['4096', 'remove_data_directory_on_rewind_failure: true'],
])('helps a node to rejoin after much WAL, with wal_keep_size %s', (size, line) => {
  const record = recordOf(FAILOVER);
  const verdict = verdictOf(record, [0, 40_000], {
    ...finalOf(record, 'pg2'),
    notRejoined: ['pg1'],
  });
  const trial = trialOf('partition', FAILOVER, {
    ...{ verdict, settings: { ...SETTINGS, wal_keep_size: size } },
    demands: { ...DEMANDS, walBytes: 2 ** 28 },
  });
  expect(plan([trial]).advice.parts.map(({ change }) => change)).toEqual([line]);
});

it('proposes nothing for a pass', () => {
  expect(planAdvice([trialOf('node-crash', FAILOVER)], subjectOf({}, {}))).toBe(null);
});

it('does not recommend a change that adds a second primary in another failure', () => {
  const { advice, jobs } = plan([trialOf('dcs-outage', FAILOVER, { resumes: false })]);
  const curedWith = (phases = SPLIT): string[] => {
    for (const { failure, onResult } of jobs) {
      onResult(trialOf(failure.name, failure.name === 'partition' ? phases : STEADY));
    }
    return curedBy(advice);
  };
  expect([curedWith(FAILOVER), curedWith(SPLIT)]).toEqual([['dcs-outage'], []]);
});

it('recommends a change that only keeps a second primary in another failure', () => {
  const trials = [trialOf('dcs-outage', FAILOVER, { resumes: false }), trialOf('partition', SPLIT)];
  const { advice, jobs } = plan(trials);
  for (const { failure, onResult } of jobs) {
    onResult(trialOf(failure.name, failure.name === 'partition' ? SPLIT : STEADY));
  }
  expect(curedBy(advice)).toEqual(['dcs-outage']);
});

it.each([
  ['safety_margin: -1', SPLIT, { watchdog: 'required' }, {}],
  ['ttl: 30', SPLIT, { ttl: 20 }, {}],
  ['pause: false', FAILOVER, {}, { bootstrap: { dcs: { pause: true } } }],
  ['nosync: false', FAILOVER, { synchronous_mode: true }, { tags: { nosync: true } }],
  ['maximum_lag_on_failover: 1048576', FAILOVER, { maximum_lag_on_failover: 1 }, {}],
] as const)('proposes %s', (line, phases, own, file) => {
  const given = { resumes: phases === SPLIT, settings: { ...SETTINGS, ...own } };
  expect(plan([trialOf('partition', phases, given)], file).advice.diff).toContain(line);
});

it("proposes a synchronous standby outside the primary's site", () => {
  const given = { resumes: false, settings: { ...SETTINGS, synchronous_mode: true } };
  const options = { sites: 'dc1=pg1,pg3,etcd1/dc2=pg2,etcd2/dc3=etcd3' };
  const { advice } = plan([trialOf('site-loss-dc1', FAILOVER, given)], {}, options);
  expect(advice.diff).toContain('synchronous_node_count: 2');
});
