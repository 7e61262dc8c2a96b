// What clients of the other members see when a host goes silent or the leader stops. The time that
// a failover takes is checked in test/cluster/sim/failover.medium.test.ts, and measured by the benchmark.

import { execFileSync } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { errors } from '../../src/base/errors.ts';
import { connect } from '../../src/index.ts';
import { postJson } from '../support/post.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms, type Program } from './support/programs.ts';

const { tested, others, ctl } = await findPrograms();
const go = must(others.at(-1), 'an etcd is installed');
/** On a busy machine, an election can outlast the timeout of a request. */
const ALONE = { tags: 'ci-alone' };
const UNKNOWN_OUTCOME = errors.timeoutDueToLeaderFail.message;
const KEY = btoa('k');

type Three = [Member, Member, Member];
type Fault = keyof typeof FAULTS;

/** The response or the error, without the envelope that a streaming call puts around either. */
async function resultOf(member: Member, path: string, body: object) {
  const json = await postJson(member, path, body, { signal: AbortSignal.timeout(30_000) });
  return json.result ?? (typeof json.error === 'object' ? json.error : json);
}

const FAULTS = {
  'is killed': (_cluster: Cluster, leader: Member) => leader.kill(),
  'stops on SIGTERM': (_cluster: Cluster, leader: Member) => leader.stop(),
  async 'drops off the network'(cluster: Cluster, leader: Member) {
    for (const { host } of cluster.followersOf(leader)) {
      await cluster.network.cut(leader.host, host);
      await cluster.network.cut(host, leader.host);
    }
  },
};

/** The errors of clients at the followers while the first member, the leader, meets the fault. */
async function errorsDuring(cluster: Cluster, fault: Fault): Promise<string[]> {
  const [leader, ...followers] = cluster.members as Three;
  await cluster.moveLeader(leader);
  const { ID } = await resultOf(leader, 'lease/grant', { TTL: 600 });
  const requests = Object.entries({
    'kv/put': { key: KEY },
    'kv/range': { key: KEY },
    'lease/keepalive': { ID },
    'lease/timetolive': { ID },
  });
  const failures: string[] = [];
  let puts = 0;
  let isOver = false;
  const call = async (member: Member, path: string, body: object) => {
    const { header, message, TTL } = await resultOf(member, path, body);
    if (header === undefined || ('ID' in body && !(TTL > 0))) failures.push(`${path}: ${message}`);
    else if (path === 'kv/put') puts++;
  };
  const clients = followers.flatMap((member) =>
    requests.map(async (request) => {
      for (; !isOver; await sleep(1)) await call(member, ...request);
    }),
  );
  // Further calls begin while those wait, so that some go to a leader that is already lost.
  const timer = setInterval(() => {
    for (const request of requests) clients.push(call(followers[0], ...request));
  }, 100);
  try {
    await expect.poll(() => puts).toBeGreaterThan(20);
    await FAULTS[fault](cluster, leader);
    await expect
      .poll(async () => followers.includes((await cluster.leaderNow()) ?? leader))
      .toBe(true);
    await expect.poll(() => puts).toBeGreaterThan(puts + 20);
  } finally {
    isOver = true;
    clearInterval(timer);
    await Promise.all(clients);
  }
  const version = Number((await resultOf(followers[0], 'kv/range', { key: KEY })).kvs[0].version);
  expect(version).toBeGreaterThanOrEqual(puts);
  expect(version).toBeLessThanOrEqual(
    puts + failures.filter((one) => one.startsWith('kv/put')).length,
  );
  return [...new Set(failures)];
}

describe('the clients of followers', ALONE, () => {
  it.each(Object.keys(FAULTS) as Fault[])('see no error when the leader %s', (fault) =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([tested, tested, tested]);
      expect(await errorsDuring(cluster, fault)).toEqual([]);
    }),
  );

  const expectUnknownOutcome = (program: Program) =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([program, tested, tested]);
      const failures = await errorsDuring(cluster, 'drops off the network');
      expect(failures).toEqual([`kv/put: ${UNKNOWN_OUTCOME}`]);
    });

  it(`get an unknown outcome for writes forwarded to a lost ${go.label} leader`, () =>
    expectUnknownOutcome(go));

  it("lose no write through Go's etcd when the leader stops on SIGTERM", () =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([tested, go, go]);
      const failures = await errorsDuring(cluster, 'stops on SIGTERM');
      expect(failures.filter((one) => one.startsWith('kv/put'))).toEqual([]);
    }));
});

const PATRONI_CLASS = `
import json, sys
from patroni.dcs.etcd3 import _raise_for_data
try: _raise_for_data(json.loads(sys.argv[1]))
except Exception as error: print(type(error).__name__)`;

it("Go's client, ours and Patroni do not treat an unknown outcome as a rejected write", ALONE, () =>
  // Time for the clients to send their writes before the followers miss the leader.
  withCluster({ ctl, flags: ['--election-timeout=3000'] }, async (cluster) => {
    await cluster.bootstrap([go, tested, tested]);
    const [leader, follower] = cluster.members as Three;
    await cluster.moveLeader(leader);
    await using client = await connect([`http://${follower.endpoint}`], { timeoutMs: 30_000 });
    await client.get('k');
    leader.freeze();
    const [ours, theirs, json] = await Promise.all([
      client.put('k', 'ours').catch((error) => error),
      cluster.ctl(['put', 'k', 'go'], [follower]).catch((error) => error),
      resultOf(follower, 'kv/put', { key: KEY }),
    ]);
    expect(ours).toMatchObject({ text: UNKNOWN_OUTCOME, isOutcomeUnknown: true, isUnsent: false });
    expect(theirs.stderr).toContain(UNKNOWN_OUTCOME);
    // Neither client has retried.
    expect(await client.get('k')).toBeNull();
    // Patroni handles it as any request that timed out.
    const name = execFileSync('/usr/bin/python3', ['-c', PATRONI_CLASS, JSON.stringify(json)]);
    expect(name.toString().trim()).toBe('Unavailable');
  }),
);

it(
  'writes sent to a suspended follower succeed when it resumes, even if its peer streams timed out',
  ALONE,
  () =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([tested, tested, tested]);
      const leader = await cluster.leader();
      const follower = must(cluster.followersOf(leader)[0], 'there is a follower');
      // On an open gRPC connection, the member reads the writes before the ends of its streams.
      await using client = connect(follower.endpoint, { timeoutMs: 30_000 });
      await client.put('k', 'first');
      const timeouts = (): number =>
        leader.log.split(/reader-type":"stream Message".*timeout/).length;
      const before = timeouts();
      follower.freeze();
      const puts = Promise.all(['a', 'b', 'c'].map((key) => client.put(key, 'v')));
      await expect.poll(timeouts).toBeGreaterThan(before);
      follower.thaw();
      expect(await puts).toHaveLength(3);
    }),
);

describe('a peer host that never responds', () => {
  async function initialMembers(cluster: Cluster) {
    for (let i = 0; i < 3; i++) cluster.members.push(await cluster.newMember(tested));
    const [one, two, silent] = cluster.members as Three;
    for (const { host } of [one, two]) await cluster.network.cut(host, silent.host);
    return { one, two, silent, initial: cluster.members.map(({ entry }) => entry).join() };
  }

  it('is named in the log while there is no quorum, and does not keep a quorum from forming', () =>
    withCluster({ ctl }, async (cluster) => {
      const { one, two, silent, initial } = await initialMembers(cluster);
      one.launch(initial, 'new');
      await expect
        .poll(() => one.log)
        .toMatch(new RegExp(`cannot serve requests.*"waiting-for":"a leader.*${silent.peerUrl}`));
      two.launch(initial, 'new');
      for (const member of [one, two]) {
        await member.ready();
        expect(await resultOf(member, 'kv/put', { key: KEY })).toHaveProperty('header');
      }
    }));

  it('does not delay the SIGTERM of a member that waits for it', () =>
    withCluster({ ctl }, async (cluster) => {
      const { one, silent } = await initialMembers(cluster);
      one.launch(`${one.entry},${silent.entry}`, 'existing', ['--election-timeout=50000']);
      await expect.poll(() => one.log).toContain('starting an etcd server');
      await one.stop();
      expect(one.log).not.toMatch(/timed out|i\/o timeout/);
    }));

  it.each(['http', 'https'])(
    'delays a joining member only by the connect timeout, over %s',
    (scheme) =>
      withCluster({ ctl, flags: ['--peer-auto-tls'] }, async (cluster) => {
        const { one, silent } = await initialMembers(cluster);
        one.launch(`${one.entry},${silent.entry.replace('http', scheme)}`, 'existing');
        expect(await one.ended()).toMatchObject({ code: 1 });
        expect(one.log).toMatch(/failed to get cluster response.*dial tcp: i\/o timeout/);
      }),
  );
});
