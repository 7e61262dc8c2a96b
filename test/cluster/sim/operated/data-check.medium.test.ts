/** The comparison of members' data, on each kind of harm and on the innocent cases that resemble it. */

import { describe, expect, it, vi } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import { deleteRequest } from '../../../../src/client/kv/txn.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { LOCAL_CALLER } from '../../../../src/server/calls/access.ts';
import { restore, save } from './backups.ts';
import { checkNoAlarm, checkSameData, checkServing, read, saysSo } from './checks.ts';
import { apiOf, CONFIRMED, files, LONG_LOG, restoreAlone, running, stopped } from './compared.ts';
import { MISTAKES, STARTS } from './mistakes.ts';
import { bootstrapTogether, grow, PROCEDURES, whenServing } from './procedures.ts';
import { Site } from './site.ts';

/** Restores each member from a backup that has `writes` more keys than the one before. */
async function restoreApart(site: Site, writes: readonly number[]): Promise<void> {
  const backups = new Map();
  for (const [i, machine] of site.members.entries()) {
    await site.write(machine, writes[i]);
    backups.set(machine, await save(site, machine));
  }
  await site.empty(...site.members);
  for (const [machine, backup] of backups) await restore(site, machine, backup);
  site.acknowledged.clear();
}

describe("a cluster's first member, after losing its disk,", () => {
  it.each(Object.entries(STARTS))('stops if it restarts %s', async (_, start) => {
    const { site, a, b, c } = await running(grow);
    const acknowledged = new Map(site.acknowledged);
    await site.empty(a);
    await start(site, [a]);
    await site.until(8000);
    expect(stopped(site)).toEqual([a.name]);
    site.acknowledged = acknowledged;
    await checkServing(site, [b, c]);
    await site.stop(b, c);
    expect(await site.until(10_000, () => a.running !== null)).toBe(false);
  });

  it('stops even if it had earlier rejoined under another ID', async () => {
    const { site, a } = await running(grow);
    await PROCEDURES['replace a member with --ext-join'](site, a);
    await checkServing(site, site.members);
    await site.empty(a);
    a.selfJoin = null;
    site.start(a);
    await site.until(3000);
    expect(stopped(site)).toEqual([a.name]);
  });

  it('logs the data conflict and keeps running if its only peer has no quorum', async () => {
    const { site, a, b } = await running(grow, 2);
    await site.empty(a);
    site.start(a);
    await site.until(10_000);
    expect([stopped(site), saysSo(site, a), saysSo(site, b)]).toEqual([[], true, true]);
  });
});

it('a member that is forced behind a partition keeps serving beside the members that it removed', async () => {
  const { site, a } = await running();
  await MISTAKES['forced beside the others'](site, a);
  await STARTS['behind a partition'](site, [a]);
  await site.until(5000);
  await checkServing(site, [a]);
  expect(stopped(site)).toEqual([]);
});

it('a wiped member of a two-member cluster recovers once it learns from the leader that it lost entries', async () => {
  const { site } = await running(bootstrapTogether, 2, { electionTimeout: 5000 });
  const [follower] = site.others(must(site.leader, 'there is a leader')) as [Machine];
  await MISTAKES['emptied, with the state existing'](site, follower);
  site.start(follower);
  await checkServing(site, site.members);
  expect(site.complaints.map(({ text }) => text).join()).toContain('more was acknowledged');
});

describe('a member restored from a backup while its peers were not', () => {
  it.each([false, true])(
    'never serves, and keeps its data (concurrent writes: %s)',
    async (isBusy) => {
      const { site, a, b, c } = await running();
      await restoreAlone(site, a);
      site.isBusy = isBusy;
      site.start(a);
      expect(await site.until(15_000, () => site.accepts(a))).toBe(false);
      expect(stopped(site)).toEqual([a.name]);
      expect(await files(a)).toEqual(expect.arrayContaining(['diverged', 'snap', 'wal']));
      await site.write(b);
      await checkServing(site, [b, c]);
      expect(site.complaints.filter(({ machine }) => machine !== a)).toEqual([]);
    },
  );

  it('does not serve after a power loss that interrupts the hash comparison with its peers', async () => {
    const { site, a, b } = await running();
    await restoreAlone(site, a);
    const asked = vi.spyOn(apiOf(site, b), 'hashKv');
    site.start(a);
    expect(await site.until(5000, () => asked.mock.calls.length > 0)).toBe(true);
    a.losePower();
    expect(await site.until(15_000, () => site.accepts(a))).toBe(false);
    expect(stopped(site)).toEqual([a.name]);
  });

  it('stops although one of its four peers hangs', async () => {
    const { site, a, b } = await running(bootstrapTogether, 5);
    await restoreAlone(site, a);
    vi.spyOn(apiOf(site, b), 'hashKv').mockReturnValue(new Promise(() => {}));
    site.start(a);
    await site.until(3000);
    expect(stopped(site)).toEqual([a.name]);
  });

  it('replaces itself with --ext-join', async () => {
    const { site, a } = await running();
    await restoreAlone(site, a);
    site.addExtJoin(a);
    site.start(a);
    await checkServing(site, site.members);
    await checkSameData(site, false);
    expect(await a.disk.list('data/set-aside-1/member')).toContain('diverged');
  });

  it.each(['extSkipDataCheck', 'forceNewCluster'])(
    'serves despite its different data if %s is set',
    async (setting) => {
      const { site, a } = await running();
      await restoreAlone(site, a);
      site.start(a);
      expect(await site.until(5000, () => stopped(site).length > 0)).toBe(true);
      if (setting === 'forceNewCluster') {
        await site.stop(...site.others(a));
        a.forcesNewCluster = true;
      } else Object.assign(site.config, { [setting]: true });
      await checkServing(site, [a]);
      expect((await files(a)).includes('diverged')).toBe(setting === 'extSkipDataCheck');
    },
  );

  it('serves while its hash requests fail, and stops once they reveal that its data differs', async () => {
    const { site, a, b, c } = await running();
    await restoreAlone(site, a);
    for (const peer of [b, c]) vi.spyOn(apiOf(site, peer), 'hashKv').mockRejectedValue(new Error());
    site.start(a);
    await site.until(20_000);
    expect([site.accepts(a), stopped(site)]).toEqual([true, []]);
    expect(await files(a)).toContain('uncompared');
    vi.restoreAllMocks();
    await site.until(61_000);
    expect(stopped(site)).toEqual([a.name]);
  });
});

describe('members that are restored from different backups', () => {
  it.each([false, true])(
    'all report that their data differs, and keep serving (concurrent writes: %s)',
    async (isBusy) => {
      const { site } = await running();
      await restoreApart(site, [0, 1, 1]);
      site.isBusy = isBusy;
      await site.startInAnyOrder();
      await site.until(30_000);
      expect(site.members.map((one) => saysSo(site, one))).toEqual([true, true, true]);
      await checkServing(site, site.members);
      expect(stopped(site)).toEqual([]);
    },
  );

  it('converge once a quorum agrees, because the differing member replaces itself', async () => {
    const { site, a, b, c, hasLogged } = await running();
    await restoreApart(site, [0, 1, 0]);
    site.addExtJoin(a);
    await site.startInAnyOrder([a, b]);
    await site.until(100_000);
    await site.write(b, 3);
    expect([saysSo(site, a), saysSo(site, b)]).toEqual([true, true]);
    const { proc, memberId } = a;
    site.start(c);
    await site.until(15_000);
    await checkServing(site, site.members);
    await checkSameData(site, false);
    expect([a.proc === proc, a.memberId === memberId]).toEqual([true, false]);
    expect(hasLogged('no peer that responds has different data any more')).toBe(true);
  });
});

it("a member with an earlier deployment's data directory stops, even though its term is higher", async () => {
  const { site, a, b, c } = await running();
  for (let i = 0; i < 5; i++) await STARTS['after an election'](site, []);
  await PROCEDURES['deploy again with the same settings'](site);
  const old = site.copies.get(a)?.at(-1);
  await site.write(b, 30);
  await site.stop(a);
  await checkServing(site, [b, c]);
  a.disk.replace(old);
  site.start(a);
  await site.until(10_000);
  expect(stopped(site)).toEqual([a.name]);
  await checkServing(site, [b, c]);
});

describe('a member that starts normally', () => {
  it('serves before it requests any hash, and then compares its data with a peer only once', async () => {
    const { site, a, b, hasLogged } = await running();
    const asked = vi.spyOn(apiOf(site, b), 'hashKv');
    await PROCEDURES['restart one'](site, a);
    await whenServing(site);
    expect(await read(site, a)).not.toBeNull();
    expect([asked.mock.calls.length, hasLogged(CONFIRMED)]).toEqual([0, false]);
    expect(await site.until(1000, () => hasLogged(CONFIRMED))).toBe(true);
    await site.until(100_000);
    expect(asked).toHaveBeenCalledOnce();
  });

  it.each([
    ['at the current revision', 'k0', 0],
    ['in progress, with no key left', { prefix: '' }, 20_000],
  ])('passes the data check after a compaction %s', async (_, target, compactionSleepInterval) => {
    const { site, a, b, hasLogged } = await running(bootstrapTogether, 3, {
      compactionSleepInterval,
    });
    await site.call(b, async ({ api: { services }, replica }) => {
      await services.kv.deleteRange(deleteRequest(target), LOCAL_CALLER);
      await services.kv.compact({ revision: replica.view().store.revision, physical: false });
    });
    Object.assign(site.config, { compactionSleepInterval: 0 });
    await PROCEDURES['restart one'](site, a);
    expect(await site.until(10_000, () => hasLogged(CONFIRMED))).toBe(
      compactionSleepInterval === 0,
    );
    expect(await site.until(300_000, () => hasLogged(CONFIRMED))).toBe(true);
    checkNoAlarm(site);
  });

  it("serves after a late first start, even if one peer's hash request hangs and the other's fails once", async () => {
    const site = new Site(1, LONG_LOG);
    site.members = site.machines.slice(0, 3);
    const [a, b, c] = site.members as [Machine, Machine, Machine];
    for (const machine of site.members) site.configure(machine, 'new');
    for (const machine of [a, b]) site.start(machine);
    await site.until(10_000);
    vi.spyOn(apiOf(site, a), 'hashKv').mockReturnValue(new Promise(() => {}));
    const asked = vi.spyOn(apiOf(site, b), 'hashKv').mockRejectedValueOnce(new Error('busy'));
    site.start(c);
    expect(await site.until(10_000, () => site.frontends.has(c.clientUrl))).toBe(true);
    expect(asked).toHaveBeenCalledTimes(2);
  });

  it('does not report a lagging peer as having different data', async () => {
    const { site, a, b, c, hasLogged } = await running();
    await PROCEDURES['move the leader'](site, b);
    site.network.isIgnored = ({ to, type }) => to === c.memberId && type === 'app';
    await site.write(b, 5);
    await PROCEDURES['restart one'](site, a);
    await site.until(30_000);
    expect(hasLogged(CONFIRMED)).toBe(true);
    checkNoAlarm(site);
  });
});
