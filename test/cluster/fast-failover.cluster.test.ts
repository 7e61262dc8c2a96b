// Real processes replace a leader that refuses connections. Where the election timeout is 50 s, no
// other election could end in time. The number of terms that it takes depends on the machine's
// load, so sim/fast-failover.medium.test.ts judges that, and the benchmark measures the time.

import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { postJson } from '../support/post.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms } from './support/programs.ts';

const { tested, others, ctl } = await findPrograms();
const go = must(others.at(-1), 'an etcd is installed');
const KILLS = Number(process.env['KILLS'] ?? 5);
const KEY = btoa('k');
const FORGOT = 'seeking a new leader';

type Three = [Member, Member, Member];

/** The response, without the envelope that a streaming call puts around it. */
async function resultOf(member: Member, path: string, body: object = {}) {
  const json = await postJson(member, path, body, { signal: AbortSignal.timeout(30_000) });
  return json.result ?? json;
}

const termAt = async (member: Member) =>
  Number((await resultOf(member, 'maintenance/status')).raftTerm);

async function expectWrite(member: Member): Promise<void> {
  expect(await resultOf(member, 'kv/put', { key: KEY })).toHaveProperty('header');
}

/** Makes the first member the leader. */
async function led(cluster: Cluster): Promise<Three> {
  const members = cluster.members as Three;
  await cluster.moveLeader(members[0]);
  for (const member of members) await expectWrite(member);
  return members;
}

it.each([3, 5])(
  'no write fails while the leader of %d members is killed again and again',
  { timeout: 900_000 },
  (size) =>
    // With this timeout, a busy machine causes no election of its own, and a write waits for 15 s.
    withCluster({ ctl, flags: ['--election-timeout=5000'] }, async (cluster) => {
      await cluster.bootstrap(Array(size).fill(tested));
      const wasEarly: boolean[] = [];
      while (wasEarly.length < KILLS) {
        const leader = await cluster.leader();
        const followers = cluster.followersOf(leader);
        const logged = followers.map(({ log }) => log.length);
        let isKilled = false;
        const writers = followers.map(async (member) => {
          while (!isKilled) await expectWrite(member);
          await expectWrite(member);
        });
        for (let i = 0; i < 20; i++) await expectWrite(leader);
        await leader.kill();
        isKilled = true;
        await Promise.all(writers);
        await cluster.restart(leader);
        const forgetful = followers.filter(({ log }, i) => log.includes(FORGOT, logged[i]));
        wasEarly.push(forgetful.length > size / 2);
        await cluster.agree();
      }
      // A follower waits for the election timeout if the leader dies before a heartbeat has reached
      // it, so one kill proves nothing. Each kill but the first comes after a member's restart.
      expect(wasEarly.slice(1)).toContain(true);
    }),
);

it('a killed leader is replaced long before the election timeout', { tags: 'ci-alone' }, () =>
  withCluster({ ctl, flags: ['--election-timeout=50000'] }, async (cluster) => {
    await cluster.bootstrap([tested, tested, tested]);
    const [leader, follower] = await led(cluster);
    await leader.kill();
    await expectWrite(follower);
  }),
);

it('no election starts when a firewall rejects connections between the leader and one follower', () =>
  withCluster({ ctl, flags: ['--election-timeout=3000'] }, async (cluster) => {
    await cluster.bootstrap([tested, tested, tested]);
    const [leader, near, far] = await led(cluster);
    const before = await termAt(leader);
    await cluster.network.reject(leader.host, [far.host]);
    await expect.poll(() => far.log).toContain(FORGOT);
    for (let i = 0; i < 50; i++) await expectWrite(near);
    await cluster.network.heal();
    await expectWrite(far);
    expect(await termAt(far)).toBe(before);
  }));

it.each([
  ['ours', [tested, tested, tested], true],
  ['ours beside Go, which is waited for', [tested, tested, go], false],
  ["Go's, which is waited for", [go, tested, tested], false],
])(
  'a lease lasts a full TTL after its last renewal by a firewalled leader (leader: %s)',
  (_, programs, isForgotten) =>
    withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap(programs);
      const [leader, one, other] = await led(cluster);
      const TTL = 3;
      const { ID } = await resultOf(leader, 'lease/grant', { TTL });
      await resultOf(leader, 'kv/put', { key: btoa('leased'), lease: ID });
      let renewedMs = Number.NaN;
      const renewing = (async () => {
        for (; ; await sleep(10)) {
          const sentMs = performance.now();
          if (!((await resultOf(leader, 'lease/keepalive', { ID })).TTL > 0)) return;
          renewedMs = sentMs;
        }
      })();
      const cutMs = performance.now();
      await cluster.network.reject(leader.host, [one.host, other.host]);
      const count = async () =>
        (await resultOf(one, 'kv/range', { key: btoa('leased'), serializable: true })).count;
      await expect.poll(count, { interval: 10 }).toBeUndefined();
      expect(performance.now() - renewedMs).toBeGreaterThan(1000 * TTL);
      expect(renewedMs).toBeGreaterThan(cutMs);
      expect(one.log.includes(FORGOT)).toBe(isForgotten);
      await cluster.network.heal();
      await renewing;
    }),
);
