/**
 * In manual time, members that run in one process send no link heartbeats, probes or repeated
 * version polls. Every failure that those would reveal must still be noticed, and no other.
 */

import { describe, expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import type { Etcd, EtcdCluster } from '../../src/index.ts';
import { Pause } from '../../src/kit/embed/faults/pause.ts';
import { PeerNetwork } from '../../src/kit/embed/faults/peers.ts';
import { openTime } from '../../src/kit/embed/time/time.ts';
import { FaultProxy } from '../../src/platform/fault-proxy.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { startCluster } from '../support/probed-kit.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const TIMED_OUT = 'lost TCP streaming connection with remote peer: i/o timeout';
const UNHEALTHY = 'prober detected unhealthy status';
const NO_VERSION = 'failed to get version';
/** The leader logs this whenever time leaps. */
const LATE = /^leader failed to send out heartbeat on time/;

/** Starts three members, and leaves them idle for much longer than any timeout of a link. */
async function idleCluster() {
  const warnings = new Set<string>();
  const ignore = (): void => undefined;
  const warn = ({ error }: { error?: unknown }, msg: string): void => {
    if (!LATE.test(msg)) warnings.add(error === 'i/o timeout' ? `${msg}: ${error}` : msg);
  };
  const logger = { debug: ignore, info: ignore, warn, error: warn, fatal: warn };
  const cluster = await startCluster(3, { time: 'manual', logger });
  onTestFinished(() => cluster.close());
  const warningsIn = async (duration: string): Promise<string[]> => {
    warnings.clear();
    await cluster.advance(duration);
    return [...warnings];
  };
  await cluster.advance('1m');
  const leader = await cluster.leader();
  return { cluster, leader, follower: followerOf(cluster, leader), warningsIn };
}

function followerOf(cluster: EtcdCluster, leader: Etcd): Etcd {
  const name = cluster.names.find((other) => other !== leader.name);
  return cluster.member(must(name, 'a follower'));
}

async function linkHeartbeatBytes({ clientUrls }: Etcd): Promise<number> {
  const metrics = await (await fetch(`${clientUrls[0]}/metrics`)).text();
  expect(metrics).toContain('etcd_network_peer_received_bytes_total{');
  return Number(/peer_received_bytes_total\{From="0"\} (\S+)/.exec(metrics)?.[1] ?? 0);
}

describe('the peer connections of an embedded cluster', () => {
  it('stay up through a 70-minute advance without link heartbeats', async () => {
    const { leader, warningsIn } = await idleCluster();
    const before = await linkHeartbeatBytes(leader);
    expect(await warningsIn('70m')).toEqual([]);
    expect(await linkHeartbeatBytes(leader)).toBe(before);
    expect(leader.isLeader).toBe(true);
  });

  it('carry link heartbeats in real time', async () => {
    await using cluster = await startCluster(2);
    const bytes = () => linkHeartbeatBytes(cluster.member('m1'));
    await expect.poll(bytes, { timeout: 10_000 }).toBeGreaterThan(0);
  });

  it('time out after five seconds of a pause, and recover', async () => {
    const { follower, warningsIn } = await idleCluster();
    const pause = follower.pause();
    expect(await warningsIn('3s')).not.toContain(TIMED_OUT);
    expect(await warningsIn('2500ms')).toContain(TIMED_OUT);
    expect(await warningsIn('5s')).toContain(NO_VERSION);
    pause.clear();
    expect(await warningsIn('1m')).toEqual([]);
  });

  it('are logged as unhealthy only while a member is down', async () => {
    const { cluster, follower, warningsIn } = await idleCluster();
    await cluster.crash(follower.name);
    expect(await warningsIn('35s')).toEqual(expect.arrayContaining([UNHEALTHY, NO_VERSION]));
    await cluster.restart(follower.name);
    await cluster.advance('5s');
    expect(await warningsIn('1m')).toEqual([]);
  });

  it("fail a member's /version requests to an isolated peer", async () => {
    const { cluster, follower, warningsIn } = await idleCluster();
    cluster.isolate(follower.name);
    expect(await warningsIn('5s')).toContain(NO_VERSION);
  });

  it('through an external proxy time out only once the proxy drops all traffic', async () => {
    const { cluster, leader, follower, warningsIn } = await idleCluster();
    const proxy = new FaultProxy();
    onTestFinished(() => proxy.close());
    const peerUrls = [await proxy.forward(must(follower.peerUrls[0], 'a peer URL'))];
    await leader.client.rpc.memberUpdate({ id: BigInt(`0x${follower.memberId}`), peerUrls });
    await cluster.restart(follower.name);
    await cluster.advance('10s');
    expect(await warningsIn('20s')).not.toContain(TIMED_OUT);
    const silence = proxy.blackHole();
    expect(await warningsIn('6s')).toContain(TIMED_OUT);
    expect(silence.hits).toBeGreaterThan(0);
  });

  it('cache a version response until the member applies an entry or restarts', async () => {
    const newReplica = () => ({ applied: 1, stopping: new AbortController().signal });
    const running = { replica: newReplica() };
    const url = 'http://127.0.0.1:1';
    const node = { name: 'm1', memberId: null, peerUrls: [url], pause: new Pause(), running };
    const self = { ...node, isActive: true };
    const around = new PeerNetwork([self], openTime('manual'), () => {}).requests(self);
    let sent = 0;
    const send = async () => ({ status: 200, headers: {}, body: Buffer.from(String(++sent)) });
    const ask = async (path = '/version') => Number((await around(url, send, { path })).body);
    expect([await ask(), await ask(), await ask('/members'), await ask()]).toEqual([1, 1, 2, 1]);
    running.replica = newReplica();
    expect([await ask(), await ask()]).toEqual([3, 3]);
    running.replica.applied++;
    expect([await ask(), await ask()]).toEqual([4, 4]);
  });
});

describe('advancing manual time in one large step or in many small steps', () => {
  const FAULT_MS = 60_000;
  /** An election restarts every TTL, and takes a random time that is well below this. */
  const MARGIN_S = 15;
  type Strike = (cluster: EtcdCluster, leader: string, follower: string) => unknown;
  const FAULTS: [string, 'same' | 'new' | 'none', Strike][] = [
    ['no fault', 'same', () => undefined],
    ['a paused follower', 'same', (cluster, _, follower) => cluster.pause(follower)],
    ['a paused leader', 'new', (cluster, leader) => cluster.pause(leader)],
    ['an isolated leader', 'new', (cluster, leader) => cluster.isolate(leader, { clients: true })],
    ['a crashed leader', 'new', (cluster, leader) => cluster.crash(leader)],
    ['no quorum', 'none', (cluster) => cluster.partition(['m1'], ['m2'], ['m3'])],
  ];

  async function play(strike: Strike, ttls: readonly number[], steps: readonly number[]) {
    await using cluster = await startCluster(3, { time: 'manual', clientTime: 'manual' });
    const { client } = cluster;
    await cluster.advance('10s');
    const leader = await cluster.leader();
    await client.put('renewed', '', { lease: await client.lease(30) });
    for (const ttl of ttls) {
      await client.put(`ttl/${ttl}`, '', { lease: await client.lease(ttl, { keepAlive: false }) });
    }
    const members = cluster.names.map((name) => cluster.member(name));
    await strike(cluster, leader.name, followerOf(cluster, leader).name);
    for (const ms of steps) await cluster.advance(ms);
    const successor = members.find(({ name, isLeader }) => isLeader && name !== leader.name);
    return {
      leader: successor !== undefined ? 'new' : leader.isLeader ? 'same' : 'none',
      keys: Object.keys(await (successor ?? leader).dump()).sort(),
    };
  }

  it.each(FAULTS)(
    'gives the same leader and the same expired leases with %s',
    async (name, leader, strike) => {
      const random = seededRandom(SEED * FAULTS.length + FAULTS.findIndex(([at]) => at === name));
      const seconds = FAULT_MS / 1000;
      const short = seconds - 1 - (leader === 'new' ? MARGIN_S + random.below(20) : 0);
      const long = seconds + 1;
      const steps: number[] = [];
      for (let leftMs = FAULT_MS; leftMs > 0; leftMs -= must(steps.at(-1), 'a step')) {
        steps.push(Math.min(leftMs, 1 + random.below(1000)));
      }
      const keys = ['renewed', ...(leader === 'none' ? [`ttl/${short}`] : []), `ttl/${long}`];
      expect(await play(strike, [short, long], [FAULT_MS])).toEqual({ leader, keys });
      expect(await play(strike, [short, long], steps)).toEqual({ leader, keys });
    },
  );
});
