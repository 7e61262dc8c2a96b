import { expect, it } from 'vitest';
import { clusterOf } from '../../../../test/support/lab-result.ts';
import { filesWith } from '../../../../test/support/patroni-rules.ts';
import type { Settings } from '../../config/options.ts';
import { OUTAGES } from '../trials/failures.ts';
import { bearsOn } from './reading.ts';
import { ttlForWatchdogs, watchdogFaults } from './watchdog.ts';

const timing = (ttl: number, loop_wait: number, retry_timeout: number) => ({
  'bootstrap.dcs': { ttl, loop_wait, retry_timeout },
});

const clusterWith = (both: Settings, b: Settings = {}) =>
  clusterOf(
    ...filesWith({ both: { 'watchdog.mode': 'required', ...timing(30, 10, 10), ...both }, b }),
  );

it.each<[Settings, number | undefined]>([
  [{}, 47],
  [timing(46, 10, 10), 47],
  [timing(47, 10, 10), undefined],
  [timing(30, 5, 5), undefined],
  [timing(30, 4, 7), 32],
  [{ 'watchdog.safety_margin': 1 }, 43],
  [{ 'watchdog.safety_margin': -1 }, 84],
  [{ ...timing(20, 1, 3), 'etcd3.hosts': 'a,b,c,d,e' }, 23],
  [{ 'etcd3.use_proxies': true }, undefined],
  [{ 'etcd3.proxy': 'http://a:2379', ...timing(30, 20, 5) }, 32],
  [{ 'watchdog.mode': 'off' }, undefined],
  [{ watchdog: null }, undefined],
  [{ 'bootstrap.dcs.failsafe_mode': false }, undefined],
])('with failsafe_mode, a watchdog and %j, the lowest safe ttl is %s', (both, ttl) => {
  expect(ttlForWatchdogs(clusterWith(both))).toBe(ttl);
});

it('the watchdog of a node that no failure promotes counts too', () => {
  expect(ttlForWatchdogs(clusterWith(timing(30, 5, 5), { 'watchdog.safety_margin': 12 }))).toBe(34);
});

it.each([
  [true, ['dcs-hang']],
  [false, ['dcs-hang', 'dcs-cut']],
])('if Patroni waits in full (%s), a short watchdog fails %j', (isFull, names) => {
  const faults = watchdogFaults(clusterWith({}), isFull);
  const isFailed = (name: string): boolean =>
    faults.some((one) => bearsOn(one, { name, course: 'lasting' }, 'writes-resume'));
  expect([...OUTAGES, 'standby-loss', 'patroni-hang'].filter(isFailed)).toEqual(names);
});
