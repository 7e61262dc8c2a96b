/**
 * `--ext-join-may-found` on simulated hosts. `bootstrap-agreement.long.test.ts` has all
 * interruptions.
 */

import { describe, expect, it } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { initialMembers, interruptEachStep } from './bootstrap-agreement.ts';
import { checkServing } from './checks.ts';

const WAIT_MS = 20_000;

function change(machine: Machine, flags: Partial<NonNullable<Machine['bootstrapFlags']>>): void {
  machine.bootstrapFlags = { ...must(machine.bootstrapFlags, 'it is configured'), ...flags };
}

/** Three initial members, and `more` members that have joined with the same settings. */
async function running(more = 0) {
  const all = initialMembers(3);
  const { site, a } = all;
  const added = site.machines.slice(3, 3 + more);
  for (const machine of added) site.configure(machine, 'new');
  site.members.push(...added);
  await site.startInAnyOrder();
  await checkServing(site, site.members);
  await site.write(a, 5);
  expect(site.acknowledged.size).toBe(5);
  return { ...all, added };
}

it('two initial members form one cluster after a power loss at any step', async () => {
  expect(await interruptEachStep('a power loss', 2, 1)).toBeGreaterThan(30);
});

describe('no new cluster is bootstrapped', () => {
  it.each([
    ['lacks the setting', { extJoinMayFound: false }],
    ['has the state existing', { initialClusterState: 'existing' }],
    ['has another token', { initialClusterToken: 'other' }],
    ['lists only itself', { initialCluster: 'm3=http://10.0.0.3:2380' }],
    ['lists fewer', { initialCluster: 'm2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380' }],
  ] as const)('while an initial member %s, or is down', async (_, flags) => {
    const { site, clusterIds, c } = initialMembers(3);
    change(c, flags);
    await site.startInAnyOrder();
    await site.until(WAIT_MS);
    await site.stop(c);
    await site.until(WAIT_MS);
    expect(clusterIds.size).toBe(0);
    site.configure(c, 'new');
    site.start(c);
    await checkServing(site, site.members);
  });

  it.each(['runs', 'is down'])('by two emptied members while the third %s', async (state) => {
    const { site, memberIds, a, b, c } = await running();
    await site.empty(a, b);
    if (state === 'is down') await site.stop(c);
    await site.startInAnyOrder([a, b]);
    await site.until(WAIT_MS);
    expect([a.running, b.running, memberIds.size]).toEqual([null, null, 3]);
  });

  it('if all initial members are wiped while a member that was added later dials them', async () => {
    const { site, clusterIds, a, b, c } = await running(1);
    await site.empty(a, b, c);
    await site.startInAnyOrder();
    await site.until(WAIT_MS);
    expect(clusterIds.size).toBe(1);
  });

  it('if all initial members are wiped and a join endpoint serves a cluster that no longer lists them', async () => {
    const { site, clusterIds, a, b, c, added } = await running(1);
    await site.stop(...added);
    await site.empty(a, b, c);
    for (const machine of added) machine.forcesNewCluster = true;
    await site.startInAnyOrder(added);
    await checkServing(site, added);
    for (const machine of [a, b, c]) site.addExtJoin(machine);
    for (const machine of [a, b, c]) site.start(machine);
    await checkServing(site, site.members);
    expect(clusterIds.size).toBe(1);
  });
});

it('a wiped initial member forms no quorum with a peer that does not know that it has run before', async () => {
  const { site, a, b, c } = initialMembers(3);
  for (const machine of site.members) site.start(machine);
  expect(await site.until(WAIT_MS, () => a.running !== null)).toBe(true);
  a.kill();
  await site.stop(a);
  await checkServing(site, [b, c]);
  await site.write(b, 5);
  await site.stop(c);
  await site.empty(b);
  await site.startInAnyOrder([a, b]);
  await site.until(WAIT_MS);
  expect([b.running, site.acknowledged.size]).toEqual([null, 5]);
  site.start(c);
  await checkServing(site, site.members);
});

it('a member with a disk from the old cluster cannot vote after the cluster is bootstrapped again', async () => {
  const { site, clusterIds, a, b, c } = await running();
  await site.empty(a, b, c);
  site.acknowledged.clear();
  await site.startInAnyOrder();
  await checkServing(site, site.members);
  expect(clusterIds.size).toBe(2);
  await site.write(a, 1);
  await site.stop(a, b, c);
  c.disk.replace(site.copies.get(c)?.[0]);
  await site.startInAnyOrder([b, c]);
  await site.until(WAIT_MS);
  expect(c.running).not.toBeNull();
  expect(site.leader).toBeUndefined();
  site.start(a);
  await checkServing(site, [a, b]);
});
