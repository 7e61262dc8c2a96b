// Real Patroni with a password keeps its primary when its token stops working. An older one, such as
// Debian 12's, then moves its keys to a new lease. Needs root, to run as `postgres`.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { PATRONI_USER, ROOT_USER, startVoters } from '../support/learner-cluster.ts';
import { LEADS, startPatroni } from '../support/patroni-node.ts';
import { mustPost, postJson } from '../support/post.ts';
import type { Server } from '../support/server.ts';
import { commandOf } from '../support/shipped.ts';
import { testServer } from '../support/test-server.ts';
import { until } from '../support/until.ts';

const TIMING = { ttl: 25, loop_wait: 1, retry_timeout: 12 };
const DEMOTION = /demot(ed|ing)/i;

async function startPrimary(hosts: readonly string[], user = PATRONI_USER) {
  const etcd3 = { hosts, username: user.name, password: user.password };
  const { patroni } = await startPatroni({ etcd3 }, TIMING);
  await patroni.saw(LEADS, 90_000);
  const { length } = patroni.log;
  return {
    patroni,
    /** Waits until Patroni has led for longer than a lease that it no longer renews would live. */
    async expectToStay(member: Server): Promise<void> {
      const cycles = (): number => patroni.log.split(LEADS).length;
      const wanted = cycles() + TIMING.ttl + 3;
      const isOver = () => cycles() >= wanted || DEMOTION.test(patroni.log);
      await until('Patroni has outlived its lease', isOver, 90_000);
      expect(patroni.log).not.toMatch(DEMOTION);
      expect(patroni.log.slice(length)).toContain('Trying to authenticate');
      const { token } = await mustPost(member, 'auth/authenticate', ROOT_USER);
      const leader = { key: btoa('/service/test/leader') };
      const { kvs } = await mustPost(member, 'kv/range', leader, { token });
      expect(kvs).toMatchObject([{ value: btoa('pg1') }]);
    },
  };
}

it("the primary stays when this server replaces Debian's etcd", async () => {
  const server = await testServer({ command: commandOf('etcd'), flags: ['--bcrypt-cost=4'] });
  server.spawn([], ['/usr/bin/etcd']);
  await server.ready();
  await mustPost(server, 'auth/user/add', ROOT_USER);
  await mustPost(server, 'auth/user/grant', { user: 'root', role: 'root' });
  await mustPost(server, 'auth/enable');
  const node = await startPrimary([server.endpoint], ROOT_USER);
  await server.stop();
  await server.start();
  await node.expectToStay(server);
});

it("the primary stays when Patroni's member is the leader and dies, and the others do not know the token", async () => {
  const etcd = await startVoters(3);
  await etcd.enableAuth();
  const node = await startPrimary(etcd.voters.map(etcd.hostOf));
  const host = node.patroni.log.match(/(?<=Selected new etcd server http:..)\S+/g)?.at(-1);
  const used = must(
    etcd.voters.find((voter) => etcd.hostOf(voter) === host),
    'Patroni uses a member',
  );
  const others = etcd.voters.filter((voter) => voter !== used);
  // A restart makes a member forget its tokens.
  for (const other of others) {
    await other.stop();
    await etcd.cluster.restart(other);
  }
  const { token } = await mustPost(used, 'auth/authenticate', ROOT_USER);
  const { header } = await mustPost(used, 'maintenance/status', {}, { token });
  await until('that member leads', async () => {
    const move = (voter: Server) =>
      postJson(voter, 'maintenance/transfer-leadership', { targetID: header.member_id }, { token });
    await Promise.all(others.map(move));
    return (await mustPost(used, 'maintenance/status', {}, { token })).leader === header.member_id;
  });
  await used.kill();
  await node.expectToStay(must(others[0], 'a survivor'));
});

it('the primary stays when a new role outdates its JWT', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'etcd-jwt-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const key = join(directory, 'jwt.key');
  await writeFile(key, 'secret');
  const etcd = await startVoters(1, [`--auth-token=jwt,sign-method=HS256,priv-key=${key}`]);
  await etcd.enableAuth();
  const node = await startPrimary([etcd.hostOf(etcd.first)]);
  expect(await etcd.asRoot('auth/role/add', { name: 'new' })).toHaveProperty('header');
  await node.expectToStay(etcd.first);
});
