/** The innocent cases beside the verdicts that stop a member, and the ways back from a wrong one. */

import { describe, expect, it } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import { type ClusterId, EMPTY_BYTES, type MemberId } from '../../../../src/base/types.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { memberJson } from '../../../../src/replica/apply/members.ts';
import { runningOn } from '../three-members.ts';
import { checkNoAlarm, checkServing } from './checks.ts';
import { apiOf, files, restoreAlone, running, stopped } from './compared.ts';
import { bootstrapTogether, grow, PROCEDURES } from './procedures.ts';
import type { Site } from './site.ts';

const clusterId = 0xffn as ClusterId;

/** A cluster with the same member names, and with these peer URLs. */
function neighbour(site: Site, peerUrls: readonly string[]) {
  const members = peerUrls.map((url, i) => ({
    id: BigInt(i + 1) as MemberId,
    name: `m${i + 1}`,
    peerUrls: [url],
    clientUrls: ['http://other:2379'],
    isLearner: false,
  }));
  const [port] = site.peerPorts.values();
  const { api, ...host } = must(port, 'a member runs');
  const list = `[${members.map((one) => memberJson(one))}]`;
  return { members, port: { ...host, api: { ...api, clusterId, members: () => list } } };
}

const elsewhere = (n: number): string => `http://10.0.1.${n}:2380`;

describe("an initial member, when another cluster's quorum dials it for a member of the same name,", () => {
  async function dialed(urlOf: (machine: Machine) => string) {
    const { site, a } = await running((empty, size) => {
      empty.mayBootstrap = true;
      return bootstrapTogether(empty, size);
    });
    const urls = site.members.map(urlOf);
    const { members, port } = neighbour(site, urls);
    for (const url of urls) if (!site.peerPorts.has(url)) site.peerPorts.set(url, port);
    for (const { id: from, peerUrls } of members.slice(1)) {
      apiOf(site, a).called?.({ clusterId, from, to: 1n as MemberId, peerUrls });
    }
    await site.until(5000);
    return { site, a };
  }

  it('warns and keeps serving if the two members have different peer URLs', async () => {
    const { site } = await dialed(({ number }) => elsewhere(number));
    checkNoAlarm(site);
    expect(site.warnedOf('members of another cluster')).toHaveLength(1);
    await checkServing(site, site.members);
  });

  it('keeps serving if both clusters have identical peer URLs, as in two namespaces', async () => {
    const { site } = await dialed(({ peerUrl }) => peerUrl);
    checkNoAlarm(site);
    await checkServing(site, site.members);
  });

  it('stops if the two members share a peer URL, and serves once member/disputed is deleted', async () => {
    const { site, a } = await dialed((one) =>
      one.number > 1 ? elsewhere(one.number) : one.peerUrl,
    );
    const { memberId } = a;
    expect(stopped(site)).toEqual([a.name]);
    expect(await site.until(10_000, () => site.accepts(a))).toBe(false);
    await site.stop(a);
    await a.disk.lose('data/member/disputed');
    site.start(a);
    await checkServing(site, site.members);
    expect(a.memberId).toBe(memberId);
  });
});

it("a member whose data differs from its peers' stops again if member/diverged is deleted", async () => {
  const { site, a } = await running();
  await restoreAlone(site, a);
  site.start(a);
  expect(await site.until(10_000, () => stopped(site).length > 0)).toBe(true);
  await site.stop(a);
  await a.disk.lose('data/member/diverged');
  site.start(a);
  expect(await site.until(10_000, () => site.accepts(a))).toBe(false);
  expect(await files(a)).toContain('diverged');
});

it('a new member starts even if a member of the same name has run in another cluster', async () => {
  const { site, a, b, c } = await running(async (empty) => {
    empty.members = empty.machines.slice(0, 3);
    for (const machine of empty.members) empty.configure(machine, 'new');
    await empty.startInAnyOrder(empty.members.slice(0, 2));
  });
  const { port } = neighbour(site, [1, 2, 3].map(elsewhere));
  const own = new Map(site.peerPorts);
  for (const { peerUrl } of [a, b]) site.peerPorts.set(peerUrl, port);
  site.start(c);
  await site.until(3000);
  for (const [url, original] of own) site.peerPorts.set(url, original);
  await checkServing(site, site.members);
  checkNoAlarm(site);
});

it("a cluster's first member raises no false alarm when it restarts as a follower after a power loss", async () => {
  const { site, a, b } = await running(grow);
  await PROCEDURES['move the leader'](site, b);
  a.losePower();
  await checkServing(site, site.members);
  checkNoAlarm(site);
});

it('a leftover member.restoring directory does not stop a member that has its data', async () => {
  const { site, a } = await running();
  await site.stop(a);
  await a.disk.contents.files.makeDir('data/member.restoring');
  site.start(a);
  await checkServing(site, site.members);
  checkNoAlarm(site);
});

describe('after a heartbeat from a copy of the cluster, with the same IDs and a longer log', () => {
  async function hear(site: Site, at: Machine, from: MemberId): Promise<void> {
    const { memberId: to, term } = runningOn(at).replica;
    const message = {
      type: 'heartbeat',
      from,
      to,
      term,
      commit: 1000,
      context: EMPTY_BYTES,
    } as const;
    site.network.listener(to)?.events.message(message);
    expect(await site.until(2000, () => at.proc === null)).toBe(true);
  }

  it('a follower exits, and serves after its restart', async () => {
    const { site, a, b } = await running();
    await PROCEDURES['move the leader'](site, b);
    await hear(site, a, runningOn(b).replica.memberId);
    await checkServing(site, site.members);
  });

  it('a sole voter stops, and serves again once member/diverged is deleted', async () => {
    const { site, a } = await running(bootstrapTogether, 1);
    await hear(site, a, 2n as MemberId);
    expect(await files(a)).toContain('diverged');
    await a.disk.lose('data/member/diverged');
    await checkServing(site, [a]);
  });
});
