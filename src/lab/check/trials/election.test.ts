import { expect, it } from 'vitest';
import { must } from '../../../base/assert.ts';
import { namesOf } from '../../config/options.ts';
import { electionFaults } from './election.ts';
import { failuresOf } from './failures.ts';

const FAILURES = failuresOf(namesOf({ sites: 'a=pg1,etcd1,etcd2/b=pg2,pg3,etcd3' }), true);

function faultsOf(name: string, gone: string, { members = 3, ...settings }) {
  const failure = FAILURES.find((one) => one.name === name);
  return electionFaults(must(failure, name), gone.split(','), namesOf({ members }), {
    retry_timeout: 3,
    failsafe_mode: false,
    ...settings,
  });
}

it.each([
  ['standby-loss', 'pg2,etcd2,pg3', {}],
  ['standby-loss', 'pg2,etcd2,pg3', { retry_timeout: 4 }],
  ['standby-crash', 'pg2,etcd2', { failsafe_mode: true }],
  ['site-loss-b', 'etcd3', {}],
  ['site-cut-a', 'pg1,etcd1,etcd2', {}],
])("%s, which hits %s, fails for etcd's election with %j", (name, gone, settings) => {
  expect(faultsOf(name, gone, settings)).toMatchObject([
    { id: 'etcd-election', status: 'failed', text: expect.stringContaining('at least 5') },
  ]);
});

it.each([
  ['standby-loss', 'pg2,etcd2,pg3', { retry_timeout: 5 }],
  ['standby-loss', 'pg2,pg3', {}],
  ['standby-crash', 'pg2,etcd2', { members: 5 }],
  ['site-loss-b', 'etcd3', { failsafe_mode: true }],
  ['dcs-outage', 'etcd2,etcd3', { failsafe_mode: true }],
  ['standby-and-dcs', 'pg3,etcd2,etcd3', {}],
  ['node-crash', 'pg1,etcd1', {}],
])('a pass of %s, which hits %s, holds for any leader of etcd with %j', (name, gone, settings) => {
  expect(faultsOf(name, gone, settings)).toEqual([]);
});
