/** The procedures of etcd's manual and ours. Each does nothing where it does not apply. */

import { must } from '../../../../src/base/assert.ts';
import { oneOf } from '../../../../src/kit/simulation/cluster.ts';
import type { Machine, Running } from '../../../../src/kit/simulation/machine.ts';
import { restore, save } from './backups.ts';
import { PATIENCE_MS, type Site } from './site.ts';

export type Step = (site: Site, machine: Machine) => Promise<void>;

const WAYS_TO_JOIN = ['voter', 'learner', '--ext-join'] as const;

export const whenServing = (site: Site, machines: readonly Machine[] = site.members) =>
  site.until(PATIENCE_MS / 2, () => machines.every((one) => site.accepts(one)));

export async function bootstrapTogether(site: Site, size: number): Promise<void> {
  site.members = site.machines.slice(0, size);
  for (const machine of site.members) site.configure(machine, 'new');
  await site.startInAnyOrder();
  await whenServing(site);
}

export async function grow(site: Site, size: number): Promise<void> {
  await bootstrapTogether(site, 1);
  await site.write(must(site.members[0], 'there is an initial member'), site.random.below(20));
  for (const machine of site.machines.slice(1, size)) await add(site, machine);
}

const listed = ({ replica }: Running, { peerUrl }: Machine) =>
  replica
    .view()
    .members.list()
    .find(({ peerUrls }) => peerUrls.includes(peerUrl));

export async function add(site: Site, machine: Machine): Promise<void> {
  const way = oneOf(site.random, WAYS_TO_JOIN);
  const request = { peerUrls: [machine.peerUrl], isLearner: way === 'learner' };
  await site.empty(machine);
  if (way !== '--ext-join') {
    await site.insist((at) => listed(at, machine) ?? at.api.services.cluster.memberAdd(request));
    await site.until(100);
  }
  const token = site.members[0]?.bootstrapFlags?.initialClusterToken;
  site.members.push(machine);
  site.configure(machine, 'existing', token);
  if (way === '--ext-join') site.addExtJoin(machine);
  site.start(machine);
  if (!(await whenServing(site, [machine])) || way !== 'learner') return;
  await site.insist((at) => {
    const { id, isLearner } = must(listed(at, machine), 'it was added');
    return isLearner && at.api.services.cluster.memberPromote({ id });
  });
}

export async function remove(site: Site, machine: Machine): Promise<void> {
  site.members = site.others(machine);
  await site.insist((at) => {
    const member = listed(at, machine);
    return member !== undefined && at.api.services.cluster.memberRemove({ id: member.id });
  });
  await site.until(2000);
  await site.stop(machine);
}

const restoreAll =
  (hasNewToken: boolean): Step =>
  async (site, from) => {
    const backup = await save(site, from);
    if (backup === null) return;
    const token = hasNewToken ? `${site.timeline.nowMs}` : from.bootstrapFlags?.initialClusterToken;
    const bump = oneOf(site.random, [0n, 0n, 1000n]);
    await site.until(1000);
    await site.empty(...site.members);
    site.acknowledged = backup.acknowledged;
    for (const machine of site.members) {
      const { selfJoin } = machine;
      site.configure(machine, 'new', token);
      machine.selfJoin = selfJoin;
      await restore(site, machine, backup, bump);
    }
    await site.startInAnyOrder();
  };

/** Without the restart, the survivor never learns that the setting was taken out. */
export async function recoverQuorum(site: Site, survivor: Machine, restarts = true): Promise<void> {
  const lost = site.others(survivor);
  await site.stop(...lost, survivor);
  site.acknowledged = new Map([...site.acknowledged].filter(([, at]) => at === survivor));
  site.members = [survivor];
  survivor.forcesNewCluster = true;
  site.start(survivor);
  await whenServing(site);
  survivor.forcesNewCluster = false;
  if (restarts) {
    await site.stop(survivor);
    site.start(survivor);
    await whenServing(site);
  }
  for (const machine of lost) await add(site, machine);
}

export const PROCEDURES = {
  async 'restart one'(site, machine) {
    await site.stop(machine);
    await site.until(site.random.below(10_000));
    site.start(machine);
  },
  async 'restart all'(site) {
    await site.stop(...site.shuffled(site.members));
    await site.startInAnyOrder();
  },
  async 'move the leader'(site, { memberId: targetId }) {
    if (targetId === null) return;
    await site.insist(({ api }) => api.services.maintenance.moveLeader({ targetId }));
  },
  async 'set --ext-join on all'(site) {
    for (const machine of site.members) site.addExtJoin(machine);
  },
  async 'add a member'(site) {
    const spare = site.machines.find((one) => !site.members.includes(one));
    if (spare !== undefined) await add(site, spare);
  },
  async 'remove a member'(site, machine) {
    if (site.members.length > 1) await remove(site, machine);
  },
  async 'replace a member by hand'(site, machine) {
    if (site.members.length < 3) return;
    await site.stop(machine);
    await remove(site, machine);
    await add(site, machine);
  },
  async 'replace a member with --ext-join'(site, machine) {
    if (site.members.length < 3) return;
    await site.empty(machine);
    site.addExtJoin(machine);
    site.start(machine);
  },
  'restore all with a new token': restoreAll(true),
  'restore all with the same token': restoreAll(false),
  'recover from lost quorum': (site, survivor) => recoverQuorum(site, survivor),
  async 'deploy again with the same settings'(site) {
    const { length } = site.members;
    const isGrown = site.machines[0]?.bootstrapFlags?.initialCluster.includes(',') === false;
    await site.empty(...site.machines);
    site.acknowledged = new Map();
    await (isGrown ? grow : bootstrapTogether)(site, length);
  },
} satisfies Record<string, Step>;
