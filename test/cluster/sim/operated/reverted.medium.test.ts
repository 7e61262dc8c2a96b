/** Machines are reverted to snapshots with their memory, and members that exit are restarted. */

import { describe, expect, it, vi } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import { SimulatedBackends } from '../../../../src/kit/simulation/backends.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { setMarker } from '../../../../src/replica/data-loss/markers.ts';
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
  expect(down.length).toBeLessThan(site.members.length / 2);
  await cureMinority(site, down);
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

/** Saves the disk of a running machine. Returns the revert, after which the machine boots. */
function saveDisk(site: Site, machine: Machine): () => void {
  const { files, backends } = machine.disk.contents;
  const copy = files.copy();
  const saved = { files: copy, backends: new SimulatedBackends(copy, site.config, backends) };
  return () => {
    machine.kill();
    machine.disk.replace(saved);
    machine.boot();
  };
}

/** Saves the machines in turn, with writes in between, and later reverts them together. */
async function revertAll(site: Site, order: readonly Machine[], withMemory: readonly Machine[]) {
  const leader = leaderOf(site);
  const kept = new Map(site.acknowledged);
  const reverts: (() => void)[] = [];
  for (const machine of order) {
    reverts.push(withMemory.includes(machine) ? machine.saveWithMemory() : saveDisk(site, machine));
    await checkServing(site, site.members);
    await site.write(leader, 3);
    await site.until(500);
  }
  for (const machine of order) machine.kill();
  // Messages in flight do not outlive the machines.
  await site.until(200);
  for (const revert of reverts) revert();
  site.acknowledged = kept;
}

async function startLab(joins: boolean) {
  const site = new Site(SEED);
  site.mayBootstrap = joins;
  await bootstrapTogether(site, 3);
  await site.until(2000);
  const leader = leaderOf(site);
  await site.write(leader, 3);
  await site.until(500);
  const [a, b] = site.others(leader) as [Machine, Machine];
  return { site, leader, a, b };
}

const ORDERS = [
  ['leader', 'a', 'b'],
  ['leader', 'b', 'a'],
  ['a', 'leader', 'b'],
  ['b', 'leader', 'a'],
  ['a', 'b', 'leader'],
  ['b', 'a', 'leader'],
] as const;

describe.each([false, true])('machines that are reverted together (--ext-join: %s)', (joins) => {
  describe.each(['all', 'none', 'the leader'] as const)('with the memory of %s', (memory) => {
    it.each(ORDERS)('regain a quorum after snapshots of %s, %s and %s', async (...order) => {
      const { site, ...roles } = await startLab(joins);
      const withMemory = { all: site.members, none: [], 'the leader': [roles.leader] }[memory];
      await revertAll(
        site,
        order.map((role) => roles[role]),
        withMemory,
      );
      await site.until(30_000);
      if (memory !== 'none' && order[2] === 'leader') {
        for (const one of [roles.a, roles.b])
          expect(hasSaid(site, one, 'more was acknowledged')).toBe(true);
      }
      // One member may stay out: the earliest, if the leader has kept a quorum and so its term, or
      // the latest, if the other two have elected a leader that lacks its writes.
      const isTermKept = memory !== 'none' && order[1] === 'leader';
      const isOutvoted = stopped(site).includes(roles[order[2]].name);
      if (!joins && (isTermKept || isOutvoted)) await followAdvice(site);
      await checkServing(site, site.members);
      await checkSameData(site, false);
    });
  });

  it('serve again once the markers that 0.9.0 wrote are deleted', async () => {
    const { site, leader, a, b } = await startLab(joins);
    await revertAll(site, [a, b, leader], site.members);
    await site.stop(a, b);
    for (const { disk } of [a, b])
      await setMarker({ disk: disk.contents.files, config: site.config }, 'wal-lost');
    await site.until(5000);
    await site.startInAnyOrder([a, b]);
    await site.until(30_000);
    expect(await read(site, leader)).toBeNull();

    await site.stop(a, b);
    for (const { disk } of [a, b]) await disk.lose('data/member/wal-lost');
    await site.startInAnyOrder([a, b]);
    await checkServing(site, site.members);
    await checkSameData(site, false);
  });
});

describe('a follower whose disk was rolled back', () => {
  it('stops serving at once, and writes no marker', async () => {
    const { site } = await running();
    const follower = followerOf(site);
    const revert = await saveAndWrite(site, [follower]);
    revert();
    expect(site.accepts(follower)).toBe(true);
    await site.until(300);
    expect(site.accepts(follower)).toBe(false);
    expect(hasSaid(site, follower, 'more was acknowledged')).toBe(true);
    expect(await files(follower)).not.toContain('wal-lost');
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
