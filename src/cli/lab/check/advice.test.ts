import { expect, it } from 'vitest';
import { FAILOVER, SETTINGS, SPLIT, STEADY, trialOf } from '../../../../test/support/lab-result.ts';
import { curedBy, planAdvice } from './advice.ts';

it('recommends a change only after its run has passed and its price is measured', () => {
  const { advice, jobs } = planAdvice([trialOf('patroni-hang', SPLIT)], {}, {});
  const finish = (name: string, phases = STEADY): string[] => {
    jobs.find(({ failure }) => failure.name === name)?.onResult(trialOf(name, phases));
    return advice.flatMap(curedBy);
  };
  expect(jobs[0]?.options.overrides).toEqual({
    bootstrap: { dcs: { synchronous_mode: true } },
    watchdog: { mode: 'required' },
  });
  expect(finish('patroni-hang', FAILOVER)).toEqual([]);
  expect(finish('standby-loss')).toEqual([]);
  expect(finish('dcs-outage')).toEqual(['patroni-hang']);
  expect(finish('patroni-hang', SPLIT)).toEqual([]);
});

it('changes a parameter where the file sets it, and shows no other line', () => {
  const settings = { ...SETTINGS, synchronous_mode: true, synchronous_commit: 'local' };
  const file = { postgresql: { password: 'secret', parameters: { synchronous_commit: 'local' } } };
  const { advice } = planAdvice([trialOf('patroni-hang', SPLIT, { settings })], file, {});
  expect(advice[0]?.diff).toBe(`  postgresql:
    parameters:
-     synchronous_commit: local
+     synchronous_commit: on
+ watchdog:
+   mode: required`);
});

it.each([
  ['dcs-outage', {}, 'failsafe_mode: true'],
  ['node-crash', { synchronous_mode_strict: true }, 'synchronous_mode_strict: false'],
  ['site-loss-dc1', {}, '+ --sites dc1=pg1,etcd1/dc2=pg2,etcd2/witness=pg3,etcd3'],
])('proposes a change if writes stop in %s', (name, own, line) => {
  const trial = trialOf(name, FAILOVER, { resumes: false, settings: { ...SETTINGS, ...own } });
  expect(planAdvice([trial], {}, { sites: '2' }).advice[0]?.diff).toContain(line);
});

it('proposes nothing for a pass', () => {
  expect(planAdvice([trialOf('node-crash', FAILOVER)], {}, {})).toEqual({ advice: [], jobs: [] });
});

it.each([
  ['adds', FAILOVER, []],
  ['only keeps', SPLIT, ['dcs-outage']],
])('judges a change that %s a second primary in another failure', (_, before, cured) => {
  const trials = [
    trialOf('dcs-outage', FAILOVER, { resumes: false }),
    trialOf('partition', before),
  ];
  const { advice, jobs } = planAdvice(trials, {}, {});
  for (const { failure, onResult } of jobs) {
    onResult(trialOf(failure.name, failure.name === 'partition' ? SPLIT : STEADY));
  }
  expect(advice.flatMap(curedBy)).toEqual(cured);
});

it.each([
  ['safety_margin: -1', SPLIT, { watchdog: 'required' }, {}],
  ['ttl: 30', SPLIT, { ttl: 20 }, {}],
  ['pause: false', FAILOVER, {}, { bootstrap: { dcs: { pause: true } } }],
  ['nosync: false', FAILOVER, { synchronous_mode: true }, { tags: { nosync: true } }],
  ['maximum_lag_on_failover: 1048576', FAILOVER, { maximum_lag_on_failover: 1 }, {}],
] as const)('proposes %s', (line, phases, own, file) => {
  const given = { resumes: phases === SPLIT, settings: { ...SETTINGS, ...own } };
  const { advice } = planAdvice([trialOf('partition', phases, given)], file, {});
  expect(advice[0]?.diff).toContain(line);
});

it("proposes a synchronous standby outside the primary's site", () => {
  const given = { resumes: false, settings: { ...SETTINGS, synchronous_mode: true } };
  const options = { sites: 'dc1=pg1,pg3,etcd1/dc2=pg2,etcd2/dc3=etcd3' };
  const { advice } = planAdvice([trialOf('site-loss-dc1', FAILOVER, given)], {}, options);
  expect(advice[0]?.diff).toContain('synchronous_node_count: 2');
});
