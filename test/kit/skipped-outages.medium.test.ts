/** Manual time may skip a TTL, but the test fails if it skips an outage under a client in real time. */

import { describe, expect, it, onTestFinished } from 'vitest';
import { type ClientLink, connect, startCluster, startEtcd } from '../../src/index.ts';
import type { Objects, OPERATIONS } from '../../src/kit/embed/remote/operations.ts';
import { mustPost } from '../support/post.ts';
import { spyOnWarnings } from '../support/warnings.ts';

const CODE = 'ETCD_NODE_SKIPPED_OUTAGE';
// Many of these faults have no hit, so `close` would reject for them too.
const OPTIONS = { time: 'manual', keepLog: true, unhitFaults: 'ignore' } as const;

type Server = Objects['member' | 'cluster'];
type Cluster = Objects['cluster'];
/** The outage that is reported after the operation and an advance, or null for none. */
type Row<Target> = readonly [outage: string | null, operate: (target: Target) => unknown];
type Rows<K extends 'member' | 'cluster' | 'link'> = Record<
  keyof (typeof OPERATIONS)[K],
  Row<Objects[K]>
>;

const followerOf = async (cluster: Pick<Cluster, 'follower'>): Promise<string> =>
  (await cluster.follower()).name;

function skipped(server: Pick<ClientLink, 'callLog'>): string[] {
  const messages = server.callLog().unhitFaults.map(({ message }) => message);
  return messages.filter((message) => message.startsWith('Manual time passed'));
}

/** Starts another library's client, which holds the key `leased`. */
async function startService({ clientUrls }: Pick<ClientLink, 'clientUrls'>): Promise<void> {
  const client = connect(clientUrls);
  onTestFinished(() => client.close());
  await client.put('leased', '', { lease: await client.lease(600, { keepAlive: false }) });
}

const CALL_CONTROLS = {
  fail: ['fail\\(.* was active', (target) => target.fail({ times: 1000 })],
  hold: ['hold\\(.* was active', (target) => target.hold({ method: 'put' })],
  calls: [null, (target) => target.calls()],
  waitForCall: [null, (target) => target.waitForCall()],
  callLog: [null, (target) => target.callLog()],
  expireLeases: [null, (target) => target.expireLeases({ key: 'leased' })],
  heal: [null, (target) => target.heal()],
} satisfies Record<string, Row<Server | ClientLink>>;

const SHARED = {
  ...CALL_CONTROLS,
  advance: [null, (server) => server.advance('11m')],
  link: [null, (server) => server.link()],
  reset: [null, (server) => server.reset()],
  serverLog: [null, (server) => server.serverLog()],
  checkpoint: [null, (server) => server.checkpoint()],
  rewind: [null, async (server) => server.rewind(await server.checkpoint())],
  put: [null, (server) => server.put('a', '')],
  dump: [null, (server) => server.dump()],
  history: [null, (server) => server.history('leased')],
  diff: [null, (server) => server.diff(1)],
  beginCleanup: [null, (server) => server.beginCleanup()],
  beginTest: [null, (server) => server.beginTest()],
  endTest: [null, (server) => server.endTest()],
  close: [null, (server) => server.close()],
} satisfies Record<string, Row<Server>>;

const MEMBER: Rows<'member'> = {
  ...SHARED,
  disturbDisk: ['the disk of default had a fault', (etcd) => etcd.disturbDisk({ error: 'EIO' })],
  pause: ['etcd had no leader', (etcd) => etcd.pause()],
  stop: ['etcd had no leader', (etcd) => etcd.stop()],
  crash: ['etcd had no leader', (etcd) => etcd.crash()],
  restart: ['etcd had no leader', (etcd) => etcd.restart()],
  fork: [null, async (etcd) => (await etcd.fork()).close()],
  expiredLeases: [null, (etcd) => etcd.expiredLeases([1n])],
  checkResettable: [null, (etcd) => etcd.checkResettable()],
};

const NETWORK = "the members' network had a fault";
const CLUSTER: Rows<'cluster'> = {
  ...SHARED,
  leader: [null, (cluster) => cluster.leader()],
  follower: [null, (cluster) => cluster.follower()],
  stop: ['m\\d was down', async (cluster) => cluster.stop(await followerOf(cluster))],
  crash: ['m\\d was down', async (cluster) => cluster.crash(await followerOf(cluster))],
  restart: [null, async (cluster) => cluster.restart(await followerOf(cluster))],
  addMember: [null, (cluster) => cluster.addMember()],
  removeMember: ['m4 was down', async (c) => c.removeMember((await c.addMember()).name)],
  promoteMember: [
    null,
    async (c) => c.promoteMember((await c.addMember({ isLearner: true })).name),
  ],
  moveLeader: [null, async (cluster) => cluster.moveLeader(await followerOf(cluster))],
  partition: ['etcd had no leader', (cluster) => cluster.partition(['m1'], ['m2'], ['m3'])],
  isolate: [NETWORK, async (cluster) => cluster.isolate(await followerOf(cluster))],
  disturb: [
    NETWORK,
    async (c) => c.disturb((await c.leader()).name, await followerOf(c), { delay: '20ms' }),
  ],
  disturbDisk: ['the disk of m1 had a fault', (c) => c.disturbDisk('m1', { delay: '2s' })],
  pause: ['m\\d was paused', async (cluster) => cluster.pause(await followerOf(cluster))],
};

const LINK: Rows<'link'> = {
  ...CALL_CONTROLS,
  cut: ['link1 had a fault', (link) => link.cut()],
  delay: ['link1 had a fault', (link) => link.delay('2s')],
  blackHole: ['link1 had a fault', (link) => link.blackHole()],
  silenceConnections: ['link1 had a fault', (link) => link.silenceConnections()],
  close: [null, (link) => link.close()],
};

describe.each([
  ['member', MEMBER],
  ['cluster', CLUSTER],
  ['link', LINK],
] as const)('an advance after an operation of a %s', (kind, table) => {
  const rows = Object.entries(table).map(([name, [outage, operate]]) => [name, outage, operate]);

  it.each(rows)('%s: reports %s', async (name, outage, operate) => {
    await using server = await (kind === 'cluster' ? startCluster(3, OPTIONS) : startEtcd(OPTIONS));
    const target = kind === 'link' ? await server.link() : server;
    await startService(target);
    await operate(target);
    if (name !== 'close' || kind === 'link') {
      await server.advance('200ms');
      await server.advance('2s');
    }
    const message = expect.stringMatching(` while \\S*${outage}\\..*real time.*short TTL`);
    expect(skipped(server)).toEqual(outage === null ? [] : [message]);
  });
});

describe('an election that leader() skips', () => {
  type Client = (cluster: Awaited<ReturnType<typeof startCluster>>) => unknown;
  const put: Client = ({ client }) => client.put('a', '1');
  const manual = { clientTime: 'manual' } as const;

  it.each<[number, string, object, Client]>([
    [1, "another library's client", {}, startService],
    [1, "the kit's client", {}, put],
    [1, 'a client of the gateway', {}, (c) => mustPost(c, 'kv/put', { key: 'YQ==' })],
    [1, 'a health check', {}, async (c) => (await fetch(`${c.clientUrls[0]}/health`)).text()],
    [1, 'a client beside those in manual time', manual, startService],
    [0, 'clients in manual time', manual, async (c) => c.client.lock('job', { ttl: 60 })],
    [0, 'a probe', { skippedOutages: 'ignore' }, put],
    [0, 'no client', {}, () => undefined],
    [0, 'a client of a cluster in real time', { time: 'real' }, put],
  ])('is reported %i times with %s', async (count, _, options, startClient) => {
    await using cluster = await startCluster(3, { ...OPTIONS, ...options });
    await startClient(cluster);
    await cluster.crash((await cluster.leader()).name);
    await cluster.leader();
    expect(skipped(cluster)).toEqual(Array(count).fill(expect.stringContaining('had no leader')));
  });

  it('fails each test of a shared cluster in which it happens, and no other', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    for (const elections of [2, 0, 1]) {
      await put(cluster);
      await cluster.advance('1m');
      for (let election = 0; election < elections; election++) {
        using _ = cluster.isolate((await cluster.leader()).name);
        await cluster.leader();
      }
      const error = await cluster.reset().catch(String);
      expect(error).toEqual(
        elections === 0 ? undefined : expect.stringMatching(/^UnhitFaultError: Manual time .*$/),
      );
    }
  });
});

it('warns if a cluster lacks a leader while the test sleeps, but not if a store is stopped', async () => {
  const warnings = spyOnWarnings(CODE);
  await using etcd = await startEtcd(OPTIONS);
  await startService(etcd);
  await etcd.stop();
  await using cluster = await startCluster(3, OPTIONS);
  await startService(cluster);
  cluster.isolate((await cluster.leader()).name);
  await expect.poll(warnings).not.toEqual([]);
  expect(warnings()).toEqual([expect.stringMatching(`${cluster.clientUrls[0]}: .* stood still`)]);
});

it('reports a link that was cut before its client could connect', async () => {
  await using etcd = await startEtcd(OPTIONS);
  const link = await etcd.link();
  link.cut();
  await expect(fetch(`${link.clientUrls[0]}/health`)).rejects.toThrow();
  await etcd.advance('1s');
  expect(skipped(etcd)).toHaveLength(1);
});

it('reports the time that passes until the leases of a link have expired', async () => {
  await using etcd = await startEtcd(OPTIONS);
  const link = await etcd.link();
  await startService(link);
  link.blackHole();
  await link.expireLeases();
  expect(skipped(etcd)).toEqual([expect.stringContaining('link1 had a fault')]);
});

it('reports no faults that have ended, have no effect, or spare such clients', async () => {
  await using cluster = await startCluster(3, OPTIONS);
  const service = await cluster.link();
  await startService(service);

  service.blackHole();
  await cluster.expireLeases({ key: 'leased' });
  service.heal();
  const follower = await followerOf(cluster);
  await cluster.crash(follower);
  for (let i = 0; i < 30; i++) await cluster.dump();
  await cluster.restart(follower);
  cluster.fail({ method: 'compact' });
  await expect(cluster.client.compact(1)).rejects.toThrow('made to fail');

  cluster.disturbDisk('m1');
  cluster.disturb('m1', 'm2', {});
  cluster.partition(cluster.names);
  (await cluster.link()).cut();
  const follows = await cluster.link({ clientTime: 'manual' });
  await follows.client.put('a', '1');
  follows.blackHole();
  follows.fail();

  await cluster.advance('1m');
  expect(skipped(cluster)).toEqual([]);
});
