/** The comparison beside Go members whose store is too large to hash without a stall. */

import { afterEach, describe, expect, it, vi } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import { limits } from '../../../../src/base/limits.ts';
import type { Settings } from '../../../../src/config/flags.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { checkNoAlarm, checkSameData, checkServing, saysSo } from './checks.ts';
import { apiOf, CONFIRMED, restoreAlone, running, stopped } from './compared.ts';
import { MISTAKES, STARTS } from './mistakes.ts';
import { bootstrapTogether, grow, PROCEDURES, whenServing } from './procedures.ts';
import type { Site } from './site.ts';

const SKIPPED = 'not comparing the keys with Go members';
const HASH_MS = 2400;
const REAL_LIMITS = { ...limits };
afterEach(() => void Object.assign(limits, REAL_LIMITS));

interface Hash {
  readonly at: Machine;
  readonly atMs: number;
}

/** Gives `machines` the peer port of Go's etcd, with a slow hash. Returns the list of their hashes. */
function disguiseAsGo(site: Site, machines: readonly Machine[]): Hash[] {
  const hashes: Hash[] = [];
  const set = site.peerPorts.set.bind(site.peerPorts);
  vi.spyOn(site.peerPorts, 'set').mockImplementation((url, port) => {
    const at = machines.find(({ peerUrl }) => peerUrl === url);
    if (at === undefined) return set(url, port);
    const { memberId: _, requestComparison: __, ...api } = port.api;
    const hashKv = async (revision: number) => {
      const atMs = site.timeline.nowMs;
      const hash = await api.hashKv(revision);
      hashes.push({ at, atMs });
      await new Promise<void>((done) => port.proc.after(HASH_MS, done));
      return hash;
    };
    return set(url, { ...port, api: { ...api, hashKv } });
  });
  for (const [url, port] of [...site.peerPorts]) site.peerPorts.set(url, port);
  return hashes;
}

/** `a` runs etcd-node, and the others look like Go's etcd. `b` leads. */
async function besideGo(size = 3, settings: Partial<Settings> = {}, bootstrap = bootstrapTogether) {
  const all = await running(bootstrap, size, settings);
  const { site, a, b } = all;
  await PROCEDURES['move the leader'](site, b);
  Object.assign(limits, { quickHashRowsMax: 10 });
  return { ...all, hashes: disguiseAsGo(site, site.others(a)) };
}

const gapsOf = (hashes: readonly Hash[]): number[] =>
  hashes.slice(1).map(({ atMs }, i) => atMs - must(hashes[i], 'the one before').atMs);

describe('without a sign of divergence, no Go member is asked for a hash', () => {
  it.each([
    ['rows', {}],
    ['bytes', { quickHashRowsMax: 100_000, quickHashBytesMax: 100 }],
  ])('after a restart with many %s, and the skipped check is logged once', async (_, sizes) => {
    const { site, a, info, hashes } = await besideGo();
    Object.assign(limits, sizes);
    await PROCEDURES['restart one'](site, a);
    await site.until(200_000);
    expect(hashes).toEqual([]);
    const lines = info.mock.calls.filter(([line]) => line.includes(SKIPPED));
    expect(lines.map(([, { advice }]) => advice)).toEqual([
      expect.stringContaining('etcdctl endpoint hashkv --cluster'),
    ]);
    checkNoAlarm(site);
  });

  it('after a later election, or when a large store has become small', async () => {
    const { site, a, hashes } = await besideGo();
    await PROCEDURES['restart one'](site, a);
    await site.until(20_000);
    for (const next of site.others(a).toReversed()) await PROCEDURES['move the leader'](site, next);
    Object.assign(limits, REAL_LIMITS);
    await site.until(100_000);
    expect(hashes).toEqual([]);
  });

  it('by a member that crashes and restarts repeatedly', async () => {
    const { site, a, hashes } = await besideGo();
    for (const upMs of [100, 700, 1500, 4000, 8000]) {
      await site.until(3000 + upMs);
      a.kill();
    }
    await checkServing(site, site.members);
    expect(hashes).toEqual([]);
  });

  it('while a member with a small store waits for its snapshot', async () => {
    const { site, a, b, hashes } = await besideGo(3, {
      snapshotCount: 30,
      snapshotCatchupEntries: 10,
    });
    Object.assign(limits, { quickHashRowsMax: 100 });
    await site.stop(a);
    await site.write(b, 150);
    const { peers } = must(b.running, 'it runs').replica;
    const inTransit = vi.spyOn(peers, 'sendSnapshot').mockResolvedValue(false);
    site.start(a);
    await site.until(30_000);
    expect([inTransit.mock.calls.length > 0, site.accepts(a)]).toEqual([true, false]);
    inTransit.mockRestore();
    await checkServing(site, site.members);
    await site.until(30_000);
    expect(hashes).toEqual([]);
  });
});

it('a member with a small store compares its hash with every Go member', async () => {
  const { site, a, b, c, hasLogged, hashes } = await besideGo();
  Object.assign(limits, REAL_LIMITS);
  await PROCEDURES['restart one'](site, a);
  await site.until(100_000);
  expect(new Set(hashes.map(({ at }) => at))).toEqual(new Set([b, c]));
  expect([hashes.length, hasLogged(CONFIRMED), hasLogged(SKIPPED)]).toEqual([2, true, false]);
});

it('a member with a large store compares its hash with the peers that run etcd-node', async () => {
  const { site, a, b, hasLogged } = await running();
  Object.assign(limits, { quickHashRowsMax: 10 });
  const hashes = disguiseAsGo(site, [b]);
  await PROCEDURES['restart one'](site, a);
  await site.until(30_000);
  expect([hashes, hasLogged(CONFIRMED)]).toEqual([[], true]);
});

describe('when a large store may differ from those of Go peers', () => {
  /** `a` is an initial member that has not started yet. */
  async function lateInitialMember(size: number) {
    const withoutFirst = async (site: Site): Promise<void> => {
      site.members = site.machines.slice(0, size);
      for (const machine of site.members) site.configure(machine, 'new');
      const early = site.members.slice(1);
      await site.startInAnyOrder(early);
      await whenServing(site, early);
      await site.write(must(early[0], 'a member'), 20);
    };
    return besideGo(size, {}, withoutFirst);
  }

  it.each([3, 5])(
    'in a cluster of %d, only followers are asked for a hash, until a quorum agrees',
    async (size) => {
      const { site, a, b, hasLogged, hashes } = await lateInitialMember(size);
      site.start(a);
      await whenServing(site);
      expect(hasLogged(CONFIRMED)).toBe(true);
      await site.until(100_000);
      expect(hashes).toHaveLength((size - 1) / 2);
      expect(hashes.map(({ at }) => at)).not.toContain(b);
      for (const gap of gapsOf(hashes)) expect(gap).toBeGreaterThan(2 * HASH_MS);
    },
  );

  it('the leader is asked for a hash if the follower is down', async () => {
    const { site, a, b, c, hasLogged, hashes } = await lateInitialMember(3);
    await site.stop(c);
    site.start(a);
    await site.until(30_000);
    expect([hashes.map(({ at }) => at), hasLogged(CONFIRMED)]).toEqual([[b], true]);
  });

  it('failed hash requests alternate between peers, back off, and stop after ten attempts', async () => {
    const { site, a, b, c, hashes } = await lateInitialMember(3);
    for (const at of [b, c]) {
      vi.spyOn(apiOf(site, at), 'hashKv').mockImplementation(() => {
        hashes.push({ at, atMs: site.timeline.nowMs });
        return Promise.reject(new Error('busy'));
      });
    }
    site.start(a);
    await site.until(600_000);
    expect(hashes.map(({ at }) => at.name)).toEqual(Array(5).fill([c.name, b.name]).flat());
    const gaps = gapsOf(hashes).slice(0, 6);
    for (const [i, gap] of gaps.entries()) expect(gap).toBeGreaterThanOrEqual(1000 * 2 ** i);
    expect(site.accepts(a)).toBe(true);
  });

  it.each([false, true])(
    'a member that alone was restored from a backup never serves (concurrent writes: %s)',
    async (isBusy) => {
      const { site, a, hashes } = await besideGo();
      await restoreAlone(site, a);
      const { leader } = site;
      site.isBusy = isBusy;
      site.start(a);
      expect(await site.until(120_000, () => site.accepts(a))).toBe(false);
      expect(stopped(site)).toEqual([a.name]);
      expect(hashes[0]?.at).not.toBe(leader);
      for (const gap of gapsOf(hashes)) expect(gap).toBeGreaterThanOrEqual(HASH_MS);
    },
  );

  it('a member that alone was restored from a backup stops once both peers send a hash, however late', async () => {
    const { site, a, b, c } = await besideGo();
    await restoreAlone(site, a);
    const silent = vi.spyOn(apiOf(site, c), 'version').mockImplementation(() => '');
    site.start(a);
    await site.until(600_000);
    expect([saysSo(site, a), stopped(site), site.accepts(b)]).toEqual([true, [], true]);
    silent.mockRestore();
    await site.until(120_000);
    expect(stopped(site)).toEqual([a.name]);
  });

  it("a member with an earlier deployment's data stops if its log is longer than the leader's", async () => {
    const { site, a, b, c } = await running();
    await site.write(b, 100);
    await PROCEDURES['deploy again with the same settings'](site);
    const old = site.copies.get(a)?.at(-1);
    await site.stop(a);
    for (let i = 0; i < 3; i++) await STARTS['after an election'](site, []);
    disguiseAsGo(site, [b, c]);
    a.disk.replace(old);
    site.start(a);
    await site.until(40_000);
    expect(stopped(site)).toEqual([a.name]);
  });

  it("a member with an earlier deployment's data stops if its log contradicts the leader's", async () => {
    const { site, a, b, c } = await running();
    for (let i = 0; i < 5; i++) await STARTS['after an election'](site, []);
    await PROCEDURES['deploy again with the same settings'](site);
    const old = site.copies.get(a)?.at(-1);
    await site.write(b, 30);
    await site.stop(a);
    await checkServing(site, [b, c]);
    Object.assign(limits, { quickHashRowsMax: 10 });
    disguiseAsGo(site, [b, c]);
    a.disk.replace(old);
    site.start(a);
    await site.until(60_000);
    expect(stopped(site)).toEqual([a.name]);
  });
});

describe.each([
  ['was bootstrapped together', bootstrapTogether],
  ['has grown from it', grow],
])('in a cluster that %s, a member with different data is detected', (_, bootstrap) => {
  const cases = (
    ['emptied', 'emptied, with the state existing', 'restored alone'] as const
  ).flatMap((mistake) =>
    (['at once', 'before the others'] as const).map((start) => [mistake, start] as const),
  );
  it.each(cases)('if it is %s, and starts %s', async (mistake, start) => {
    const { site, a } = await besideGo(3, {}, bootstrap);
    const acknowledged = new Map(site.acknowledged);
    await MISTAKES[mistake](site, a);
    await STARTS[start](site, [a]);
    await site.until(60_000);
    await checkSameData(site, false);
    // What the member has acknowledged as a cluster of its own is lost.
    site.acknowledged = acknowledged;
    await checkServing(site, site.others(a));
  });
});
