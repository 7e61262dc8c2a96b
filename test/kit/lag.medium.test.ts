/**
 * With `behaveAs: '3.7'`, the members of a cluster apply a write at different times.
 * `test/kit/go-programs.slow.test.ts` compares the consequences with three members of Go's etcd.
 */

import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import type { Etcd, EtcdCluster } from '../../src/index.ts';
import { startCluster } from '../support/probed-kit.ts';

/** On a busy machine, most lags end before the next call arrives. An idle one needs few rounds. */
const ROUNDS_MAX = 1000;

interface Roles {
  readonly leader: Etcd;
  readonly follower: Etcd;
}

async function rolesOf(cluster: EtcdCluster): Promise<Roles> {
  const leader = await cluster.leader();
  const name = cluster.names.find((each) => each !== leader.name);
  return { leader, follower: cluster.member(must(name, 'a follower')) };
}

const lacks = async ({ client }: Etcd, key: string): Promise<boolean> =>
  (await client.get(key, { serializable: true })) === null;

/** Each tells whether one round had that outcome. */
const OUTCOMES: Record<string, (roles: Roles, key: string) => Promise<boolean>> = {
  async 'the leader lacks a write that a follower has acknowledged'({ leader, follower }, key) {
    await follower.client.put(key, '');
    return lacks(leader, key);
  },
  async "a follower's event arrives before the leader's response"({ leader, follower }, key) {
    await using watch = follower.client.watch(key);
    await watch.ready();
    const event = watch[Symbol.asyncIterator]().next();
    const both = [event.then(() => true), leader.client.put(key, '').then(() => false)];
    const [isEventFirst] = await Promise.all([Promise.race(both), ...both]);
    return isEventFirst;
  },
  async 'a follower is two writes behind'({ leader, follower }, key) {
    for (const value of '12') await leader.client.put(key, value);
    return lacks(follower, key);
  },
  async 'a watcher is two writes behind its own member'({ follower: { client } }, key) {
    await using watch = client.watch(key);
    await watch.ready();
    const event = watch[Symbol.asyncIterator]().next();
    const write = async () => {
      for (const value of '12') await client.put(key, value);
    };
    const both = [event.then(() => false), write().then(() => true)];
    const [isBehind] = await Promise.all([Promise.race(both), ...both]);
    return isBehind;
  },
  async 'a follower lacks a write whose event has arrived'({ leader, follower }, key) {
    await using watch = leader.client.watch(key);
    await watch.ready();
    await Promise.all([watch[Symbol.asyncIterator]().next(), leader.client.put(key, '')]);
    return lacks(follower, key);
  },
};

describe.each(['real', 'manual'] as const)(
  'with behaveAs 3.7 in %s time',
  { timeout: 120_000 },
  (time) => {
    const options = { behaveAs: '3.7', time, orderSeed: 1 } as const;

    it.each(Object.entries(OUTCOMES))(
      'replication lag sometimes means that %s',
      async (_, round) => {
        await using cluster = await startCluster(3, options);
        const roles = await rolesOf(cluster);
        let seen = 0;
        for (let i = 0; i < ROUNDS_MAX && seen < 5; i++) if (await round(roles, `k${i}`)) seen++;
        expect(seen).toBe(5);
      },
    );

    it('linearizable reads and lease calls see every acknowledged write', async () => {
      await using cluster = await startCluster(3, options);
      const at = (i: number) => cluster.member(`m${1 + (i % 3)}`).client;
      for (let i = 0; i < 21; i++) {
        const { id } = await at(i).rpc.leaseGrant({ ttl: 600 });
        expect(await at(i + 1).rpc.leaseKeepAlive({ id })).toMatchObject({ ttl: 600 });
        await at(i).put('k', `${i}`, { lease: id });
        expect((await at(i + 2).rpc.leaseTimeToLive({ id, keys: true })).keys).toHaveLength(1);
        expect(await at(i + 1).get('k')).toBe(`${i}`);
      }
    });

    it('dump() on an isolated leader includes every committed write', async () => {
      await using cluster = await startCluster(3, options);
      for (let i = 0; i < 15; i++) {
        const { leader, follower } = await rolesOf(cluster);
        await follower.client.put('k', `${i}`);
        const cut = cluster.isolate(leader.name);
        expect(await leader.dump()).toEqual({ k: `${i}` });
        cut.clear();
      }
    });
  },
);

it('no member lags behind the leader after advance()', async () => {
  await using cluster = await startCluster(3, { behaveAs: '3.7', time: 'manual', orderSeed: 1 });
  for (let i = 0; i < 15; i++) {
    await cluster.client.put(`k${i}`, '');
    await cluster.advance(1);
    for (const name of cluster.names)
      expect(await lacks(cluster.member(name), `k${i}`)).toBe(false);
  }
});

it("with behaveAs 3.7, a client's first serializable read at a follower can be stale", async () => {
  let stale = 0;
  for (let orderSeed = 0; orderSeed < 200 && stale < 2; orderSeed++) {
    await using cluster = await startCluster(3, { behaveAs: '3.7', time: 'manual', orderSeed });
    const { leader, follower } = await rolesOf(cluster);
    await leader.client.put('k', '');
    if (await lacks(follower, 'k')) stale++;
  }
  expect(stale).toBe(2);
}, 120_000);
