import { expect, it } from 'vitest';
import { namesOf } from './options.ts';
import { formatSites } from './sites.ts';

it('the lab assigns Patroni nodes and etcd members to sites round-robin', () => {
  const layout = 'dc1=pg1,pg3,etcd1,etcd3/dc2=pg2,etcd2';
  for (const sites of ['2', layout]) expect(formatSites(namesOf({ sites }).sites)).toBe(layout);
});

it.each([
  ['', 'expected a number, or a layout'],
  ['3', 'from 2 to 2 sites'],
  ['a=pg1,pg2,etcd1', 'at least two sites'],
  ['a=pg1/b=pg2', 'etcd1 must be in exactly one site'],
  ['a=pg1,etcd1/b=pg2,pg1', 'pg1 must be in exactly one site'],
  ['a=pg1,etcd1/b=pg3', '"pg3" is not one of'],
  ['a=pg1,etcd1/leader=pg2', 'the name leader is taken'],
])('the lab refuses the invalid site layout %j', (sites, message) => {
  expect(() => namesOf({ nodes: 2, members: 1, sites })).toThrow(message);
});
