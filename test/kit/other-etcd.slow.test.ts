// The kit's operations have the same effects in this process and on each program that it supports.
import { execFileSync } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync } from 'node:fs';
import { get } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import {
  type ClusterOptions,
  connect,
  type Etcd,
  type EtcdOptions,
  ListenError,
  startCluster,
  startEtcd,
} from '../../src/index.ts';
import { EMBEDDED, ETCD_3_4, ETCD_3_7, OUR_PROGRAM } from '../support/etcd-programs.ts';
import { etcdOfVersion, OLDER_VERSIONS } from '../support/go-programs.mjs';
import { freeUrl } from '../support/member-flags.ts';
import { gatewayPut, mustPost } from '../support/post.ts';
import { watchBehindOutage } from './cut-off-watcher.ts';

const SOON = { timeout: 20_000 };

const SERVERS = [
  { label: 'etcd 3.7', find: () => ETCD_3_7, tags: [] },
  { label: 'the embedded server', find: () => EMBEDDED, tags: ['ci-long'] },
  { label: 'our own program', find: () => OUR_PROGRAM, tags: ['ci-long'] },
  { label: 'etcd 3.4', find: () => ETCD_3_4, tags: ['ci-long'] },
  ...OLDER_VERSIONS.map((version) => ({
    label: `etcd ${version}`,
    find: () => etcdOfVersion(version),
    tags: ['ci-long'],
  })),
];

const metricsOf = async ({ clientUrls: [url] }: Etcd): Promise<string> =>
  (await fetch(`${url}/metrics`)).text();
const hasLeader = async (member: Etcd): Promise<boolean> =>
  /^etcd_server_has_leader 1$/m.test(await metricsOf(member));

for (const { label, find, tags } of SERVERS) {
  describe(`on ${label}`, { tags, timeout: 90_000 }, () => {
    const store = async (options: EtcdOptions = {}) =>
      startEtcd({ program: await find(), ...options });
    const three = async (options: ClusterOptions = {}) =>
      startCluster(3, { program: await find(), ...options });

    it('the members are that program, as a client sees them', async () => {
      await using cluster = await three();
      const program = await find();
      expect(cluster.program).toBe(program || null);
      const about = program === '' ? '3.7.5 etcd-node' : execFileSync(program, ['--version']);
      const members = await cluster.client.cluster.members();
      for (const member of cluster.names.map((name) => cluster.member(name))) {
        const [url = ''] = member.clientUrls;
        const status = await member.client.maintenance.status(url);
        expect(String(about)).toContain(status.version);
        const isGo = /^go_info\{version="go1/m.test(await metricsOf(member));
        expect(isGo).toBe(!about.includes('etcd-node'));
        expect(status.memberId).toBe(member.memberId);
        expect(member.isLeader).toBe(status.leader === member.memberId);
        expect(members.find(({ id }) => id === member.memberId)?.clientUrls).toEqual([url]);
        const { header } = await mustPost(url, 'kv/range', { key: 'YQ==' });
        expect(BigInt(header.cluster_id).toString(16)).toBe(member.clusterId);
      }
    });

    it('a seed, TLS and authentication work, also after a reset', async () => {
      const users = { reader: { password: 'secret', read: ['a'] } };
      await using cluster = await three({ seed: { a: '1' }, tls: true, auth: { users } });
      const tls = { ca: readFileSync(String(cluster.caFile)) };
      for (const _ of ['started', 'reset']) {
        await using reader = connect(cluster.clientUrls, {
          tls,
          username: 'reader',
          password: 'secret',
        });
        expect(await reader.get('a')).toBe('1');
        await expect(reader.put('a', '2')).rejects.toThrow('permission denied');
        await cluster.client.put('b', '2');
        expect(await cluster.dump()).toEqual({ a: '1', b: '2' });
        await cluster.reset();
        expect(await cluster.dump()).toEqual({ a: '1' });
      }
      const untrusted = new Promise((_, reject) =>
        get(`${cluster.clientUrls[0]}`).on('error', reject),
      );
      await expect(untrusted).rejects.toThrow(/certificate/);
    });

    it('with authentication, the dump of a member that is cut off does not wait', async () => {
      await using cluster = await three({ auth: true, seed: { a: '1' }, unhitFaults: 'ignore' });
      cluster.isolate('m1');
      const outcome = await cluster.member('m1').dump().catch(String);
      const refusal = expect.stringContaining('while it has no quorum');
      expect(outcome).toEqual(cluster.program === null ? { a: '1' } : refusal);
    });

    it('snapshotCatchupEntries works, unless the version lacks it', async () => {
      const start = store({ snapshotCatchupEntries: 10 }).then((etcd) => etcd.close());
      if (label === 'etcd 3.4')
        await expect(start).rejects.toThrow(/not defined: -snapshot-catchup/);
      else await start;
    });

    it('history, diff and compaction work, and so do flags', async () => {
      await using etcd = await store({ maxTxnOps: 2, watchProgressNotifyInterval: '5s' });
      const { revision } = await etcd.client.put('a', '1');
      await etcd.client.put('a', '2');
      expect((await etcd.history('a')).map(({ value }) => value)).toEqual(['1', '2']);
      expect(await etcd.diff(revision)).toEqual({ a: { from: '1', to: '2' } });
      await etcd.client.compact(revision + 1);
      await expect(etcd.diff(revision)).rejects.toThrow('compacted');
      const success = ['YQ==', 'Yg==', 'Yw=='].map((key) => ({ request_put: { key } }));
      await expect(mustPost(etcd, 'kv/txn', { success })).rejects.toThrow('too many operations');
    });

    it('leader() follows a transfer, a crash and a stop, and follower() never leads', async () => {
      await using cluster = await three();
      await cluster.client.put('a', '1');
      const [first, second] = [await cluster.leader(), await cluster.follower()];
      expect([first.isLeader, second.isLeader]).toEqual([true, false]);
      await first.client.maintenance.moveLeader(first.clientUrls.join(), second.memberId);
      expect((await cluster.leader()).name).toBe(second.name);

      await cluster.crash(second.name);
      await expect(gatewayPut(second, 'b')).rejects.toThrow('fetch failed');
      const third = await cluster.leader();
      expect([third.name, (await cluster.follower()).name]).not.toContain(second.name);
      expect(await (await cluster.restart(second.name)).client.get('a')).toBe('1');

      await cluster.stop(third.name);
      expect((await cluster.leader()).name).not.toBe(third.name);
      expect(cluster.clientUrls).toHaveLength(2);
    });

    it('a single member keeps its data and URL, and refuses connections while it is down', async () => {
      await using etcd = await store();
      const watcher = etcd.client.watch('a');
      await watcher.ready();
      await etcd.client.put('kept', '1');
      await etcd.crash();
      const refused = connect(etcd.clientUrls, { timeoutMs: 300 });
      await expect(refused.get('a')).rejects.toThrow('connection refused');
      await refused.close();
      await etcd.restart();
      await etcd.client.put('a', '1');
      expect((await watcher.next()).value?.value).toBe('1');
      expect(await etcd.dump()).toEqual({ a: '1', kept: '1' });
    });

    it('an isolated leader has no leader and takes no write, until it is healed', async () => {
      await using cluster = await three();
      const old = await cluster.leader();
      expect(await hasLeader(old)).toBe(true);
      const fault = cluster.isolate(old.name);
      const leader = await cluster.leader();
      await leader.client.put('a', '1');
      await expect.poll(() => hasLeader(old), SOON).toBe(false);
      expect(old.isLeader).toBe(false);
      await expect(old.client.put('b', '1', { timeoutMs: 1500 })).rejects.toThrow();
      expect(await old.dump()).toEqual({});
      expect(fault.hits).toBeGreaterThan(0);

      cluster.heal();
      await cluster.leader();
      await expect.poll(() => old.dump(), SOON).toHaveProperty('a');
      expect(await hasLeader(old)).toBe(true);
    });

    it('a partition without a majority has no leader, and a member can lose its clients too', async () => {
      await using cluster = await three({ electionTimeout: 500, heartbeatInterval: 50 });
      await cluster.client.put('a', '1');
      const partition = cluster.partition(['m1'], ['m2']);
      await expect(cluster.dump()).rejects.toThrow('needs a quorum');
      for (const name of cluster.names) {
        await expect.poll(() => hasLeader(cluster.member(name)), SOON).toBe(false);
      }
      partition.clear();
      const follower = await cluster.follower();
      const isolation = cluster.isolate(follower.name, { clients: true });
      await expect(metricsOf(follower)).rejects.toThrow();
      await expect.poll(() => isolation.hits).toBeGreaterThan(0);
      isolation.clear();
      await expect.poll(() => hasLeader(follower), SOON).toBe(true);
    });

    it('a paused leader responds to nothing, and is replaced', async () => {
      await using cluster = await three();
      const old = await cluster.leader();
      await old.client.put('a', '1');
      const fault = cluster.pause(old.name);
      expect((await cluster.leader()).name).not.toBe(old.name);
      const local = { serializable: true, timeoutMs: 500 };
      await expect(old.client.get('a', local)).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
      fault.clear();
      await cluster.leader();
      expect(await old.client.get('a')).toBe('1');
      const idle = cluster.pause((await cluster.follower()).name);
      await expect.poll(() => idle.hits, SOON).toBeGreaterThan(0);
    });

    it.each(['cut', 'blackHole', 'silenceConnections', 'pause'] as const)(
      "a link's %s affects only its own clients",
      async (name) => {
        await using etcd = await store();
        const link = await etcd.link();
        await using client = connect(link.clientUrls);
        await client.put('a', '1');
        const fault = link[name]();
        await expect(client.get('a', { timeoutMs: 300 })).rejects.toThrow();
        expect(await etcd.client.get('a')).toBe('1');
        fault.clear();
        expect(await client.get('a')).toBe('1');
      },
    );

    it('expireLeases ends the selected leases, and no other', async () => {
      await using cluster = await three();
      const [cutOff, healthy] = [await cluster.link(), await cluster.link()];
      const holders = { a: cluster.client, b: cutOff.client, c: healthy.client, d: cluster.client };
      for (const [key, client] of Object.entries(holders)) {
        await client.put(key, '', { lease: await client.lease(key === 'b' ? 8 : 4) });
      }
      expect(await cluster.expireLeases({ key: 'a' })).toMatchObject([{ keys: ['a'] }]);
      await expect(cluster.expireLeases({ prefix: 'a' })).rejects.toThrow('no lease has');
      await expect(cutOff.expireLeases()).rejects.toThrow('is not cut off');
      cutOff.blackHole();
      await expect(cutOff.expireLeases({ key: 'd' })).rejects.toThrow(/no lease/);
      expect(await cutOff.expireLeases()).toMatchObject([{ keys: ['b'] }]);
      expect(await cluster.dump()).toEqual({ c: '', d: '' });
      const unused = await cluster.link();
      unused.cut().optional();
      await expect(unused.expireLeases()).rejects.toThrow('holds no lease');
      await healthy.client.lease(61);
      healthy.cut();
      await expect(healthy.expireLeases()).rejects.toThrow('a TTL of 61 s');
    });

    it.each<[string, (etcd: Etcd) => unknown, string | null]>([
      ['a crash without a client', (etcd) => etcd.crash(), 'no client ever called'],
      [
        'a crash after a dump',
        (etcd) => etcd.dump().then(() => etcd.crash()),
        'no client ever called',
      ],
      ['a crash with a client', (etcd) => gatewayPut(etcd, 'a').then(() => etcd.crash()), null],
      [
        'a link that the client bypasses',
        async (etcd) => [(await etcd.link()).blackHole(), await gatewayPut(etcd, 'a')],
        'was never hit',
      ],
    ])('%s gets its verdict', async (_, story, message) => {
      const etcd = await store({ seed: { b: '' } });
      await story(etcd);
      expect(await etcd.close().then(() => null, String)).toEqual(
        message && expect.stringContaining(message),
      );
    });

    it('members are added and removed', async () => {
      await using cluster = await three();
      await cluster.client.put('a', '1');
      const learner = await cluster.addMember({ isLearner: true });
      await expect.poll(() => learner.dump(), SOON).toEqual({ a: '1' });
      await cluster.removeMember(learner.name);
      const old = await cluster.leader();
      await cluster.removeMember(old.name);
      expect(await (await cluster.addMember()).client.get('a')).toBe('1');
      const listed = (await cluster.client.cluster.members()).map(({ name }) => name);
      expect(listed.sort()).toEqual(cluster.names);
    });

    it('a learner is promoted, and the leadership is moved', async () => {
      await using cluster = await startCluster(2, { program: await find(), unhitFaults: 'ignore' });
      const { name, clientUrls, client, memberId } = await cluster.addMember({ isLearner: true });
      await expect(cluster.moveLeader(name)).rejects.toThrow('m3 is a learner');
      await expect(cluster.promoteMember('m1')).rejects.toThrow('it is not a learner');
      const isolation = cluster.isolate(name);
      await expect(cluster.promoteMember(name)).rejects.toThrow('cannot reach the leader');
      isolation.clear();
      await cluster.promoteMember(name);
      for (const _ of ['moves', 'stays']) {
        await cluster.moveLeader(name);
        expect((await client.maintenance.status(clientUrls.join())).leader).toBe(memberId);
      }
      cluster.isolate('m1');
      await expect(cluster.moveLeader('m1')).rejects.toThrow('cannot reach the leader');
      await cluster.crash('m1');
      await expect(cluster.moveLeader('m1')).rejects.toThrow('m1 is stopped');
    });

    it('a promotion and a removal by a client count towards the quorum', async () => {
      await using cluster = await startCluster(2, { program: await find() });
      const idOf = (name: string): bigint => BigInt(`0x${cluster.member(name).memberId}`);
      // etcd refuses a change of members for some seconds after a start.
      const accepted = (change: () => Promise<unknown>) =>
        expect
          .poll(() => change().then(() => 'accepted', String), { ...SOON, interval: 500 })
          .toBe('accepted');
      await cluster.addMember({ isLearner: true });
      const [m1, m2, m3] = [idOf('m1'), cluster.member('m2').client, idOf('m3')];
      await accepted(() => m2.rpc.memberPromote({ id: m3 }));
      await cluster.crash('m1');
      expect((await cluster.leader()).name).not.toBe('m1');
      await cluster.moveLeader('m2');
      for (const id of [m1, m3]) await accepted(() => m2.rpc.memberRemove({ id }));
      await expect.poll(() => cluster.clientUrls, SOON).toHaveLength(1);
      expect(await cluster.dump()).toEqual({});
      expect((await cluster.leader()).name).toBe('m2');
    });

    it.each(['isolate', 'partition'] as const)(
      '%s cuts the renewals of the minority alone',
      async (how) => {
        // A follower forwards renewals until it misses its leader, so that must take a while.
        await using cluster = await three({ heartbeatInterval: 300, electionTimeout: 3000 });
        const [leader, minority] = [await cluster.leader(), await cluster.follower()];
        const others = cluster.names.filter((name) => name !== minority.name);
        const majority = cluster.member(String(others.find((name) => name !== leader.name)));
        const { id } = await leader.client.rpc.leaseGrant({ ttl: 600 });
        const renew = ({ client }: Etcd, timeoutMs = SOON.timeout) =>
          client.rpc.leaseKeepAlive({ id }, { timeoutMs });
        await renew(minority);
        const fault =
          how === 'isolate'
            ? cluster.isolate(minority.name)
            : cluster.partition(others, [minority.name]);
        // The first uses the connection that is open, and the second a new one.
        for (const _ of [1, 2]) await expect(renew(minority, 700)).rejects.toThrow();
        expect((await renew(majority)).ttl).toBe(600);
        fault.clear();
        await cluster.leader();
        expect((await renew(minority)).ttl).toBe(600);
      },
    );

    it.each([
      { writes: 600, bytes: 1000, isCancelled: true },
      { writes: 40, bytes: 300_000, isCancelled: false },
    ])(
      'a watcher is cut off during writes and a compaction: %j',
      async ({ writes, bytes, isCancelled }) => {
        await using etcd = await store();
        const outcome = await watchBehindOutage(etcd, writes, bytes);
        expect(outcome).toMatchObject({ isCancelled });
      },
    );

    it('a data directory is kept and opened again, and an address in use is refused', async () => {
      const dataDir = mkdtempSync(join(tmpdir(), 'etcd-kept-'));
      const options = {
        dataDir,
        seed: { a: '1' },
        auth: true,
        listenClientUrls: [await freeUrl()],
      };
      const first = await store(options);
      onTestFinished(() => first.close());
      await first.client.put('a', '2');
      await expect(store({ listenClientUrls: first.clientUrls })).rejects.toThrow(ListenError);
      await first.close();
      expect(existsSync(join(dataDir, 'member'))).toBe(true);
      await using second = await store(options);
      expect(await second.client.get('a')).toBe('2');
      await expect(second.reset()).rejects.toThrow('would delete data');
    });
  });
}
