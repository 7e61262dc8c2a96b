/** `--force-new-cluster` that stays in a member's settings, or is given to the wrong members. */

import { describe, expect, it } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { restore, save } from './backups.ts';
import { checkServing } from './checks.ts';
import { files, running } from './compared.ts';
import { add, bootstrapTogether, recoverQuorum, remove } from './procedures.ts';
import type { Site } from './site.ts';

const IGNORED = 'ignoring --force-new-cluster';

function startForced(site: Site, machine: Machine): void {
  machine.forcesNewCluster = true;
  site.start(machine);
}

const memberCount = ({ running }: Machine) => running?.replica.view().members.list().length;

async function recovered() {
  const cluster = await running();
  await recoverQuorum(cluster.site, cluster.a, false);
  await checkServing(cluster.site, cluster.site.members);
  return cluster;
}

describe('after a recovered cluster has grown again, the setting', () => {
  it('does not discard what the others wrote while the survivor was down', async () => {
    const { site, a, b, c } = await recovered();
    await site.stop(a);
    await site.until(3000);
    await site.write(b, 20);
    expect(site.acknowledged.size).toBe(40);
    startForced(site, a);
    await checkServing(site, [a, b, c]);
    expect(site.warnedOf(IGNORED)).toEqual([a]);
  });

  it('removes nobody if the survivor starts first after a power cut', async () => {
    const { site, a, b, c } = await recovered();
    await site.stop(a, b, c);
    startForced(site, a);
    await site.until(20_000);
    expect(site.accepts(a)).toBe(false);
    site.start(b);
    site.start(c);
    await checkServing(site, [a, b, c]);
  });

  it('recovers again once the file that the log names is deleted', async () => {
    const { site, a, b, c } = await recovered();
    await site.stop(a, b, c);
    startForced(site, a);
    await site.until(3000);
    expect(site.warnedOf('delete member/forced')).toEqual([a]);
    await site.stop(a);
    await a.disk.lose('data/member/forced');
    startForced(site, a);
    await checkServing(site, [a]);
    expect(memberCount(a)).toBe(1);
  });
});

it('a survivor can repeat it, also after a voter was added with a wrong address', async () => {
  const { site, a, b, c } = await running();
  await site.stop(a, b, c);
  for (let round = 0; round < 3; round++) {
    startForced(site, a);
    await checkServing(site, [a]);
    const request = { peerUrls: [`http://nowhere-${round}:2380`], isLearner: false };
    await site.call(a, ({ api }) => api.services.cluster.memberAdd(request));
    expect(memberCount(a)).toBe(2);
    await site.stop(a);
  }
  expect(site.warnedOf(IGNORED)).toEqual([]);
});

const hasSaid = ({ complaints }: Site, machine: Machine, text: string) =>
  complaints.some((one) => one.machine === machine && one.text.includes(text));

async function expectRefused(site: Site, machine: Machine): Promise<void> {
  startForced(site, machine);
  await site.until(20_000);
  expect(hasSaid(site, machine, '--force-new-cluster is refused')).toBe(true);
  expect(site.accepts(machine)).toBe(false);
  await checkServing(site, site.others(machine));
}

describe('beside a quorum, the setting is refused', () => {
  async function refused() {
    const cluster = await running();
    await cluster.site.stop(cluster.a);
    await cluster.site.until(3000);
    await cluster.site.write(cluster.b, 20);
    await expectRefused(cluster.site, cluster.a);
    return cluster;
  }

  it('and a start without it rejoins, after which a recovery works', async () => {
    const { site, a } = await refused();
    a.forcesNewCluster = false;
    await checkServing(site, site.members);
    await recoverQuorum(site, a);
    await checkServing(site, site.members);
  });

  it('also when the service manager repeats the start while the peers restart', async () => {
    const { site, a, b, c } = await refused();
    await site.stop(b, c);
    await site.until(20_000);
    expect(hasSaid(site, a, 'had a quorum at an earlier start')).toBe(true);
    await site.startInAnyOrder([b, c]);
    await checkServing(site, [b, c]);
  });

  it('until the operator stops the peers, and deletes the file that the error names', async () => {
    const { site, a, b, c } = await refused();
    expect(hasSaid(site, a, 'delete data/member/force-refused')).toBe(true);
    await site.stop(a, b, c);
    await a.disk.lose('data/member/force-refused');
    site.start(a);
    expect(await site.until(20_000, () => site.accepts(a))).toBe(true);
    expect(memberCount(a)).toBe(1);
  });

  it('if the quorum includes members that the forced one has never heard of', async () => {
    const { site, a, b, c } = await running();
    await site.stop(a);
    await remove(site, a);
    for (const machine of site.machines.slice(3)) await add(site, machine);
    await remove(site, c);
    await site.write(b, 5);
    await expectRefused(site, a);
  });

  it('if the quorum has just been restored, and has not elected a leader yet', async () => {
    const { site, a, b, c } = await running();
    const backup = must(await save(site, a), 'it serves');
    await site.empty(a, b, c);
    for (const machine of [a, b, c]) await restore(site, machine, backup);
    site.network.change(b.number, c.number, { isCut: true }, 5000);
    for (const machine of [b, c]) site.start(machine);
    await site.until(1000);
    await expectRefused(site, a);
  });

  it('if the quorum is a member that was forced earlier', async () => {
    const { site, a, b, c } = await running();
    await site.stop(a, b, c);
    site.members = [a];
    startForced(site, a);
    await checkServing(site, [a]);
    await expectRefused(site, b);
  });
});

describe('without a quorum, the setting applies', () => {
  it.each([
    [2, 1],
    [4, 2],
    [5, 2],
  ])('in a cluster of %i in which %i others still run', async (size, others) => {
    const { site, a } = await running(bootstrapTogether, size);
    await site.stop(a, ...site.members.slice(1 + others));
    startForced(site, a);
    await checkServing(site, [a]);
    expect(memberCount(a)).toBe(1);
  });

  it('in a cluster of five in which another survivor and two emptied members run', async () => {
    const { site, a, c } = await running(bootstrapTogether, 5);
    const [d, e] = site.members.slice(3) as [Machine, Machine];
    await site.stop(a, e);
    await site.empty(c, d);
    for (const machine of [c, d]) site.configure(machine, 'existing');
    await site.startInAnyOrder([c, d]);
    expect(await site.until(30_000, () => c.running !== null && d.running !== null)).toBe(true);
    startForced(site, a);
    await checkServing(site, [a]);
  });
});

it('two members that learn of their removal from a forced one acknowledge no more writes', async () => {
  const { site, a } = await running();
  const forced = site.others(must(site.leader, 'there is a leader'))[0] ?? a;
  const [b, c] = site.others(forced) as [Machine, Machine];
  await site.stop(forced);
  for (const { number } of [b, c])
    site.network.change(forced.number, number, { isCut: true }, 60_000);
  startForced(site, forced);
  await checkServing(site, [forced]);
  site.network.heal();
  await site.until(600);
  const { size } = site.acknowledged;
  expect([b, c].map((one) => site.accepts(one))).toEqual([true, true]);
  await site.write(b);
  expect(site.acknowledged.size).toBe(size);
});

describe('if all members get the setting together', () => {
  async function rivals() {
    const cluster = await running();
    const { site } = cluster;
    await site.stop(...site.members);
    for (const machine of site.members) startForced(site, machine);
    let servingMax = 0;
    await site.until(30_000, () => {
      servingMax = Math.max(servingMax, site.members.filter((one) => site.accepts(one)).length);
      return false;
    });
    return { ...cluster, servingMax };
  }

  it('at most one ever serves, although the service manager restarts them', async () => {
    const { site, servingMax } = await rivals();
    expect(servingMax).toBeLessThanOrEqual(1);
    expect(site.members.some((one) => hasSaid(site, one, 'runs the same cluster alone'))).toBe(
      true,
    );
  });

  it('one that has stopped stays down, until the operator chooses it', async () => {
    const { site } = await rivals();
    const chosen = site.members.find((one) => hasSaid(site, one, 'delete data/member/rival'));
    if (chosen === undefined) throw new Error('no member has found a rival');
    await site.stop(...site.members);
    startForced(site, chosen);
    expect(await site.until(20_000, () => site.accepts(chosen))).toBe(false);
    await site.stop(chosen);
    expect(await files(chosen)).toContain('rival');
    await chosen.disk.lose('data/member/rival');
    site.start(chosen);
    expect(await site.until(20_000, () => site.accepts(chosen))).toBe(true);
  });
});
