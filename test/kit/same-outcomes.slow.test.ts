/**
 * Draws a sequence of the kit's operations, runs it embedded and on Go's etcd, and compares what
 * plain clients observe. `SEED` chooses another sequence.
 *
 * Members are named by their roles, because the two clusters elect different leaders. A call gets a
 * short timeout only where it must never succeed, so a busy machine changes no class of outcome.
 *
 * @module-tag ci-long
 */

import { expect, it } from 'vitest';
import type { Random } from '../../src/base/ports.ts';
import { type Etcd, type EtcdCluster, startCluster } from '../../src/index.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { EMBEDDED, ETCD_3_7 } from '../support/etcd-programs.ts';
import { gatewayPut, mustPost, postJson, type Target } from '../support/post.ts';
import { until } from '../support/until.ts';
import { watchBehindOutage } from './cut-off-watcher.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const PATIENCE_MS = 30_000;
const HOPELESS_MS = 700;
const SHORT_TTL = 4;

interface MemberStep {
  readonly run: (cluster: EtcdCluster, name: string) => unknown;
  /** The calls that the member can still serve. */
  readonly serves: 'all' | 'local' | 'none';
}

const othersOf = ({ names }: EtcdCluster, name: string) => names.filter((each) => each !== name);

const MEMBER_STEPS: Record<string, MemberStep> = {
  isolate: { serves: 'local', run: (cluster, name) => cluster.isolate(name) },
  partition: { serves: 'local', run: (c, name) => c.partition([name], othersOf(c, name)) },
  'isolate with clients': { serves: 'none', run: (c, name) => c.isolate(name, { clients: true }) },
  pause: { serves: 'none', run: (cluster, name) => cluster.pause(name) },
  crash: { serves: 'none', run: (cluster, name) => cluster.crash(name) },
  stop: { serves: 'none', run: (cluster, name) => cluster.stop(name) },
  moveLeader: { serves: 'all', run: (cluster, name) => cluster.moveLeader(name) },
  replace: {
    serves: 'none',
    async run(cluster, name) {
      await cluster.promoteMember((await cluster.addMember({ isLearner: true })).name);
      await cluster.removeMember(name);
    },
  },
};

/** What happens to a client of the leader, while the step of a member is in effect. */
type ClientStep = (cluster: EtcdCluster, leader: Etcd) => Promise<unknown>;

const loseLease =
  (fault: 'cut' | 'blackHole', by: 'link' | 'key'): ClientStep =>
  async (cluster, leader) => {
    await using link = await leader.link();
    await using kept = await leader.client.lease(2 * SHORT_TTL);
    await leader.client.put('lease/kept', '', { lease: kept });
    const sinceMs = performance.now();
    const { ID } = await mustPost(link, 'lease/grant', { TTL: by === 'link' ? SHORT_TTL : 600 });
    await gatewayPut(link, 'lease/lost', { lease: ID });
    const outage = link[fault]();
    const during = await outcomeOf(link, 'kv/range', { key: btoa('a') }, false);
    const expired = await (by === 'link'
      ? link.expireLeases()
      : cluster.expireLeases({ key: 'lease/lost' }));
    const outlastsTtl = by === 'link' && performance.now() - sinceMs >= SHORT_TTL * 1000;
    outage.clear();
    return {
      during,
      outlastsTtl,
      expired: expired.flatMap(({ keys }) => keys),
      survivors: Object.keys(await leader.client.getAll({ prefix: 'lease/' })),
      renewal: await outcomeOf(link, 'lease/keepalive', { ID }),
      put: await outcomeOf(link, 'kv/put', { key: btoa('a'), lease: ID }),
    };
  };

const lag =
  (writes: number, bytes: number): ClientStep =>
  async (_, leader) =>
    (await watchBehindOutage(leader, writes, bytes)).isCancelled ? 'cancelled' : 'complete';

const CLIENT_STEPS: Record<string, ClientStep> = {
  'cut, link.expireLeases': loseLease('cut', 'link'),
  'blackHole, link.expireLeases': loseLease('blackHole', 'link'),
  'cut, expireLeases by key': loseLease('cut', 'key'),
  'blackHole, expireLeases by key': loseLease('blackHole', 'key'),
  'a watcher misses 300 writes of 10 B': lag(300, 10),
  'a watcher misses 400 writes of 1 kB': lag(400, 1000),
  'a watcher misses 170 writes of 20 kB': lag(170, 20_000),
  'a watcher misses 30 writes of 200 kB': lag(30, 200_000),
};

async function outcomeOf(to: Target, path: string, body: object, canWork = true): Promise<string> {
  const signal = AbortSignal.timeout(canWork ? PATIENCE_MS : HOPELESS_MS);
  try {
    const { code, error, result } = await postJson(to, path, body, { signal });
    if ((code ?? error) !== undefined) return `code ${error?.code ?? code}`;
    return result !== undefined && result.TTL === undefined ? 'no such lease' : 'ok';
  } catch {
    // On a busy machine, a refused connection may take longer than the short timeout.
    return 'no response';
  }
}

async function probe(to: Target, ID: string, serves: MemberStep['serves'] = 'all') {
  const key = btoa('a');
  const [renew, put, get, local] = await Promise.all([
    outcomeOf(to, 'lease/keepalive', { ID }, serves === 'all'),
    outcomeOf(to, 'kv/put', { key }, serves === 'all'),
    outcomeOf(to, 'kv/range', { key }, serves === 'all'),
    outcomeOf(to, 'kv/range', { key, serializable: true }, serves !== 'none'),
  ]);
  return { renew, put, get, local };
}

interface Episode {
  readonly role: 'leader' | 'follower';
  readonly member: readonly [string, MemberStep];
  readonly client: readonly [string, ClientStep];
}

function shuffled<T>(random: Random, items: readonly T[]): T[] {
  const left = [...items];
  return items.flatMap(() => left.splice(random.below(left.length), 1));
}

/** Every seed has each step of a member in both roles, and each step of a client twice. */
function draw(random: Random): Episode[] {
  const roles = ['leader', 'follower'] as const;
  const clients = roles.flatMap(() => shuffled(random, Object.entries(CLIENT_STEPS)));
  const members = roles.flatMap((role) =>
    Object.entries(MEMBER_STEPS).map((member) => ({ role, member })),
  );
  return shuffled(random, members).flatMap((episode) =>
    clients.splice(0, 1).map((client) => ({ ...episode, client })),
  );
}

async function play(cluster: EtcdCluster, { role, member: [, step], client }: Episode) {
  const victim = await cluster[role]();
  const { name } = victim;
  const url = victim.clientUrls.join();
  const { ID } = await mustPost(url, 'lease/grant', { TTL: 600 });
  await step.run(cluster, name);
  // A leader that is cut off may renew leases until it steps down.
  if (step.serves === 'local') await until('it steps down', () => !victim.isLeader, PATIENCE_MS);
  const atVictim = await probe(url, ID, step.serves);
  const leader = await cluster.leader();
  const atMajority = await probe(await cluster.follower(), ID);
  // On another program, a link would wait for this lease too.
  await mustPost(leader, 'lease/revoke', { ID });
  const ofClient = await client[1](cluster, leader);
  cluster.heal();
  const isListed = cluster.names.includes(name);
  if (isListed && !cluster.clientUrls.includes(url)) await cluster.restart(name);
  await cluster.leader();
  const healed = await probe(isListed ? url : leader, ID);
  return { atVictim, atMajority, ofClient, healed };
}

async function observe(program: string, episodes: readonly Episode[]) {
  // A long election timeout keeps a busy machine from causing elections of its own.
  const pace = { heartbeatInterval: 200, electionTimeout: 2000 };
  await using cluster = await startCluster(3, { program, ...pace, orderSeed: SEED });
  const seen: Record<string, Awaited<ReturnType<typeof play>>> = {};
  for (const [at, episode] of episodes.entries()) {
    const { role, member, client } = episode;
    seen[`${at}: ${member[0]} of the ${role}; ${client[0]}`] = await play(cluster, episode);
  }
  return seen;
}

it(`clients observe the same on both servers, with seed ${SEED}`, {
  timeout: 600_000,
}, async () => {
  const episodes = draw(seededRandom(SEED));
  const runs = [observe(EMBEDDED, episodes), observe(ETCD_3_7, episodes)] as const;
  await Promise.allSettled(runs);
  const [embedded, go] = await Promise.all(runs);
  expect(embedded).toEqual(go);
  // Two runs in which nothing works, or nothing fails, would agree too.
  for (const outcome of [
    '"ok"',
    'no response',
    'code 5',
    'no such lease',
    'cancelled',
    'complete',
  ]) {
    expect(JSON.stringify(go)).toContain(outcome);
  }
});
