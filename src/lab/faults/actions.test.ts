import { expect, it } from 'vitest';
import { namesOf } from '../config/options.ts';
import { parseStep } from './actions.ts';

const names = namesOf({ nodes: 2 });

it.each([
  ['cut', { action: 'cut', args: [] }],
  [' black-hole  all for 1m30s', { action: 'black-hole', args: ['all'], forMs: 90_000 }],
  ['latency 3s sync for 2s', { action: 'latency', args: ['3s', 'sync'], forMs: 2000 }],
  ['restore-dcs same-token', { action: 'restore-dcs', args: ['same-token'] }],
  ['cut-member etcd3 leader', { action: 'cut-member', args: ['etcd3', 'leader'] }],
])('the scenario step %j is parsed into an action and its arguments', (line, step) => {
  expect(parseStep(line, names)).toEqual(step);
});

it.each([
  ['frieze pg1', 'unknown action "frieze"'],
  ['partition pg3', 'expected one of pg1, pg2, leader, replica, sync'],
  ['partition all', 'expected one of'],
  ['kill', 'expected one of pg1, pg2, etcd1'],
  ['cut-member pg1', 'expected one of etcd1'],
  ['cut for', 'expected a duration'],
  ['cut for 10', 'expected a duration'],
  ['cut for 1s 2s', 'usage: cut [node] [for <time>]'],
  ['wipe-dcs for 1s', 'usage: wipe-dcs'],
  ['wipe-dcs same', 'expected one of same-token'],
  ['latency 2m', 'expected a duration of up to 1m'],
  ['throttle-wal 5', 'expected a size'],
  ['load 0 1kB', 'expected from 1 to 100000 writes'],
  ['load 100 1MB', 'exceeds 64MB a second'],
  ['site-latency 1s', 'site-latency needs --sites'],
  ['set ttl', 'expected key=value'],
])('the invalid scenario step %j is refused', (line, message) => {
  expect(() => parseStep(line, names)).toThrow(message);
});
