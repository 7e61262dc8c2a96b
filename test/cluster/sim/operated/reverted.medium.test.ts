/** Machines are reverted to snapshots with their memory, and members that exit are restarted. */

import { describe, expect, it, vi } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { checkNoAlarm, checkSameData, checkServing, read } from './checks.ts';
import { apiOf, files, running, stopped } from './compared.ts';
import { add, bootstrapTogether, PROCEDURES, remove } from './procedures.ts';
import { Site } from './site.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const REPLACE = 'etcdctl member remove';

const leaderOf = (site: Site) => must(site.leader, 'there is a leader');
const followerOf = (site: Site) => must(site.others(leaderOf(site))[0], 'there is a follower');
const hasSaid = ({ complaints }: Site, at: Machine, words: string) =>
  complaints.some(({ machine, text }) => machine === at && text.includes(words));

/** Saves the machines, and lets all members acknowledge more writes. Returns the revert. */
async function saveAndWrite(site: Site, machines: readonly Machine[]): Promise<() => void> {
  const reverts = machines.map((machine) => machine.saveWithMemory());
  await checkServing(site, site.members);
  for (const machine of site.members) await site.write(machine, 3);
  await site.until(500);
  return () => {
    for (const revert of reverts) revert();
  };
}

async function cureMinority(site: Site, down: readonly Machine[]): Promise<void> {
  const target = site.others(leaderOf(site)).find((one) => !down.includes(one));
  const odd = down.filter((one) => !hasSaid(site, one, 'etcdctl move-leader'));
  if (odd.length < down.length) {
    await PROCEDURES['move the leader'](site, must(target, 'a quorum serves'));
  }
  for (const one of odd) {
    expect(hasSaid(site, one, REPLACE) || site.warnedOf(REPLACE).includes(one)).toBe(true);
    await remove(site, one);
  }
  for (const one of odd) await add(site, one);
}

/** Does what the logs advise, and fails if a member neither serves nor names a cure. */
async function followAdvice(site: Site): Promise<void> {
  const down: Machine[] = [];
  for (const one of site.members) if ((await read(site, one)) === null) down.push(one);
  if (down.length === 0) return;
  if (down.length < site.members.length) return cureMinority(site, down);
  expect(site.warnedOf('--force-new-cluster')).toHaveLength(down.length);
  const lastIndex = (one: Machine): number => one.running?.started.raft.lastIndex ?? 0;
  const survivor = down.reduce((best, one) => (lastIndex(one) > lastIndex(best) ? one : best));
  const acknowledged = new Map(site.acknowledged);
  await PROCEDURES['recover from lost quorum'](site, survivor);
  site.acknowledged = acknowledged;
}

/** Followers are alike, so these are all sets of members. */
const SETS = [1, 2, 3, 5].flatMap((size) =>
  Array.from({ length: size }, (_, followers) => [
    { size, leaders: 0, followers },
    { size, leaders: 1, followers },
  ])
    .flat()
    .filter(({ leaders, followers }) => leaders + followers > 0),
);

describe.each([false, true])(
  'the cluster serves or logs how to recover (--ext-join: %s)',
  (joins) => {
    it.each(SETS.filter(({ size }) => !joins || size === 3))(
      'after the disks of $leaders leader and $followers followers of $size members are rolled back',
      async ({ size, leaders, followers }) => {
        const site = new Site(100 * SEED + 2 * followers + leaders);
        site.mayBootstrap = joins;
        await bootstrapTogether(site, size);
        site.isBusy = site.random.below(2) === 0;
        await site.until(2000);
        const leader = leaderOf(site);
        const reverted = site.others(leader).slice(0, followers);
        if (leaders > 0) reverted.push(leader);
        const before = new Map(site.acknowledged);
        const revert = await saveAndWrite(site, reverted);
        revert();
        // As in etcd, a reverted majority can elect a leader that lacks the later writes.
        if (reverted.length > size / 2) site.acknowledged = before;
        await site.until(10_000);
        // Such a leader can reuse a term and overtake the intact logs, which only a restart reveals.
        if (site.isBusy && reverted.length > size / 2) {
          const intact = site.members.filter((one) => !reverted.includes(one));
          for (const one of intact) await PROCEDURES['restart one'](site, one);
        }
        site.isBusy = false;
        await site.until(15_000);
        await followAdvice(site);
        await checkServing(site, site.members);
        await checkSameData(site, false);
      },
    );
  },
);

describe('a follower whose disk was rolled back', () => {
  it.each([
    ['responds', 300],
    ['hangs', 1300],
  ])('stops serving if the request for the member list %s', async (state, ms) => {
    const { site } = await running();
    const follower = followerOf(site);
    const revert = await saveAndWrite(site, [follower]);
    if (state === 'hangs') {
      site.network.isSilent = true;
      site.peerPorts.delete(leaderOf(site).peerUrl);
    }
    revert();
    expect(site.accepts(follower)).toBe(true);
    await site.until(ms);
    expect(site.accepts(follower)).toBe(false);
    expect(hasSaid(site, follower, 'more was acknowledged')).toBe(true);
    expect(await files(follower)).toContain('wal-lost');
  });

  it('catches up under a leader to which it has acknowledged nothing', async () => {
    const { site } = await running();
    const follower = followerOf(site);
    const revert = await saveAndWrite(site, [follower]);
    await site.stop(follower);
    await PROCEDURES['restart one'](site, leaderOf(site));
    await checkServing(site, site.others(follower));
    revert();
    await checkServing(site, site.members);
    checkNoAlarm(site);
  });
});

describe('when a majority with rolled-back disks elects a leader, the intact member', () => {
  async function outvoted(writes: number, laterWrites: number) {
    const { site, a, b, c } = await running();
    await PROCEDURES['move the leader'](site, a);
    const reverts = [a, b].map((machine) => machine.saveWithMemory());
    await checkServing(site, site.members);
    await site.write(c, writes);
    for (const { number } of [a, b]) site.network.change(number, c.number, { isCut: true }, 60_000);
    for (const revert of reverts) revert();
    for (const target of [b, a, b, a]) await PROCEDURES['move the leader'](site, target);
    await site.write(a, laterWrites);
    site.network.heal();
    await site.until(30_000);
    return { site, c };
  }

  it.each([0, 40])(
    'stops and keeps its data if the majority has made %d further writes',
    async (laterWrites) => {
      const { site, c } = await outvoted(20, laterWrites);
      expect(stopped(site)).toEqual([c.name]);
      expect(await files(c)).toEqual(expect.arrayContaining(['diverged', 'snap', 'wal']));
    },
  );

  it('keeps running and logs advice to replace it if its log differs but its keys match', async () => {
    const { site, c } = await outvoted(0, 0);
    expect(stopped(site)).toEqual([]);
    expect(site.warnedOf(REPLACE).map(({ name }) => name)).toEqual([c.name]);
  });
});

describe('a follower that has lost no entries keeps running', () => {
  it('if it is suspended until it needs a snapshot', async () => {
    const shortLog = { snapshotCount: 10, snapshotCatchupEntries: 5 };
    const { site } = await running(bootstrapTogether, 3, shortLog);
    const leader = leaderOf(site);
    const follower = followerOf(site);
    const snapshots = vi.spyOn(must(leader.running, 'it runs').replica.peers, 'sendSnapshot');
    follower.proc?.pause();
    site.network.change(leader.number, follower.number, { isCut: true }, 10_000);
    await site.write(leader, 50);
    await site.until(12_000);
    follower.proc?.resume();
    await checkServing(site, site.members);
    expect(snapshots).toHaveBeenCalled();
    checkNoAlarm(site);
  });

  it.each([
    [5, 0],
    [50, 1],
  ])(
    'if a stale append message arrives %d times, which triggers %d hash comparisons',
    async (copies, hashes) => {
      const { site } = await running();
      const leader = leaderOf(site);
      const asked = vi.spyOn(apiOf(site, leader), 'hashKv');
      const from = must(leader.memberId, 'it has run');
      const { memberId: to, term } = must(followerOf(site).running, 'it runs').replica;
      const old = {
        type: 'app',
        from,
        to,
        term,
        index: 3,
        logTerm: 1,
        entries: [],
        commit: 3,
      } as const;
      for (let i = 0; i < copies; i++) site.network.listener(to)?.events.message(old);
      await site.until(20_000);
      expect(asked).toHaveBeenCalledTimes(hashes);
      await checkServing(site, site.members);
      checkNoAlarm(site);
    },
  );

  it('if messages are lost, repeated and reordered while leaders change', async () => {
    const { site } = await running();
    const bad = { lost: 100, repeated: 200, jitterMs: 700 };
    for (const one of site.members) {
      for (const { number } of site.others(one))
        site.network.change(one.number, number, bad, 30_000);
    }
    site.isBusy = true;
    for (const target of site.members) {
      await site.until(5000);
      await PROCEDURES['move the leader'](site, target);
    }
    await checkServing(site, site.members);
    checkNoAlarm(site);
  });
});
