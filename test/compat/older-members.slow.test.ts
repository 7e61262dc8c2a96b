// This server in a cluster with older releases of etcd, which read some entries differently.
import { existsSync } from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import { freeAddresses } from '../support/member-flags.ts';
import { mustPost, post, postJson } from '../support/post.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import type { Server } from '../support/server.ts';
import { programsWith } from './etcd-releases.ts';

const key = btoa('jobs/1');
const IN_DOUBT = "keys may differ from the cluster's";
const DOUBTED = 'an older etcd may have applied a transaction';
const CONFIRMED = 'this member has the same keys as a quorum';
const NEEDS_READ = { success: [{ request_put: { key, prev_kv: true } }] };
const NESTED = { success: [{ request_txn: { success: [{ request_put: { key } }] } }] };
const FUTURE = { success: [{ request_put: { key } }, { request_range: { key, revision: 100 } }] };

/** Two members of that release, and this server. The cluster version may still be 3.0. */
async function mixed(version = '3.4') {
  const { command } = (await programsWith(version)).go;
  const addresses = await freeAddresses(3);
  const members = addresses.map((one, i) => (i < 2 ? { ...one, command } : one));
  const cluster = ProcessCluster.of(members, { flags: ['--bcrypt-cost=4'] });
  onTestFinished(() => cluster.close());
  await cluster.launchAll();
  const [old, other, ours] = cluster.members as [Server, Server, Server];
  return { old, other, ours, all: cluster.members };
}

/** Adds root, and `app`, who may write but not read under `jobs/`. */
async function enableAuth(at: Server): Promise<void> {
  for (const name of ['root', 'app']) {
    await mustPost(at, 'auth/user/add', { name, password: name });
    await mustPost(at, 'auth/role/add', { name });
    await mustPost(at, 'auth/user/grant', { user: name, role: name });
  }
  const perm = { permType: 'WRITE', key: btoa('jobs/'), range_end: btoa('jobs0') };
  await mustPost(at, 'auth/role/grant', { name: 'app', perm });
  await mustPost(at, 'auth/enable');
}

async function tokenOf(at: Server, name: string, password = name): Promise<string | undefined> {
  return (await postJson(at, 'auth/authenticate', { name, password })).token;
}

async function callAs(name: string, at: Server, path: string, body: object) {
  // etcd 3.4 checks a password without waiting for the entries that it has yet to apply.
  await expect.poll(() => tokenOf(at, name)).toBeDefined();
  return postJson(at, path, body, { token: await tokenOf(at, name) });
}

async function whoHasKey(members: readonly Server[]): Promise<boolean[]> {
  const found = await Promise.all(members.map((at) => callAs('root', at, 'kv/range', { key })));
  for (const response of found) expect(response).toHaveProperty('header');
  return found.map((response) => 'kvs' in response);
}

it('after a migration from etcd 3.4, an empty password admits nobody in any spelling', async () => {
  const { command } = (await programsWith('3.4')).go;
  await using cluster = ProcessCluster.of(await freeAddresses(1), { flags: ['--bcrypt-cost=4'] });
  const [member] = cluster.members as [Server];
  const admitted = async () => {
    await member.ready();
    const passwords = ['', '\0', `${'\0'.repeat(72)}x`];
    const tokens = await Promise.all(passwords.map((one) => tokenOf(member, 'open', one)));
    await member.stop();
    return tokens.filter((token) => token !== undefined).length;
  };
  member.spawn([], command);
  await member.ready();
  await mustPost(member, 'auth/user/add', { name: 'open' });
  await enableAuth(member);
  expect(await admitted()).toBe(3);
  member.spawn(['--enable-v2']);
  await member.ready();
  const statusFor = async (user: string) => {
    const headers = { authorization: `Basic ${btoa(user)}` };
    return (await fetch(`${member.url}/v2/members`, { headers })).status;
  };
  expect([await statusFor('open:'), await statusFor('app:app')]).toEqual([401, 200]);
  expect(await admitted()).toBe(0);
  expect(member.log).toMatch(/password is empty.*"user-name":"open"/);
  member.spawn(['--ext-behave-as=3.7']);
  expect(await admitted()).toBe(3);
});

describe('beside etcd 3.4', () => {
  it('a password that is set through this server is the same on every member', async () => {
    const { ours, all } = await mixed();
    await enableAuth(ours);
    await callAs('root', ours, 'auth/user/changepw', { name: 'app', password: 'new' });
    for (const member of all) {
      await expect.poll(() => tokenOf(member, 'app', 'new')).toBeDefined();
      expect(await tokenOf(member, 'root')).toBeDefined();
      for (const name of ['root', 'app']) expect(await tokenOf(member, name, '')).toBeUndefined();
    }
  });

  it('requests that 3.4 lacks do not crash its members', async () => {
    const { old, other, ours } = await mixed();
    const version = async () => (await fetch(`${ours.url}/version`)).text();
    await expect.poll(version).toContain('"etcdcluster":"3.4.0"');
    expect(await mustPost(ours, 'auth/status')).toMatchObject({ authRevision: '1' });
    const downgrade = { action: 'ENABLE', version: '3.3' };
    expect((await post(ours, 'maintenance/downgrade', downgrade)).status).toBe(400);
    for (const member of [old, other]) await mustPost(member, 'kv/put', { key });
  });

  it('no member applies what this server refuses', async () => {
    const { old, ours, all } = await mixed();
    await enableAuth(old);
    const messageFor = async (name: string, path: string, body: object) =>
      (await callAs(name, ours, path, body)).message;
    expect(await messageFor('app', 'kv/txn', NEEDS_READ)).toContain('permission denied');
    expect((await postJson(ours, 'kv/txn', NESTED)).message).toContain('user name is empty');
    expect(await messageFor('root', 'kv/txn', FUTURE)).toContain('future revision');
    const empty = { name: 'app', perm: { key: btoa('b'), range_end: btoa('a') } };
    expect(await messageFor('root', 'auth/role/grant', empty)).toContain('invalid auth management');
    expect(await whoHasKey(all)).toEqual([false, false, false]);

    await callAs('root', ours, 'kv/txn', NEEDS_READ);
    expect(await whoHasKey(all)).toEqual([true, true, true]);
    expect(ours.log).not.toContain(DOUBTED);
  });

  it('this server serves no keys after they apply a transaction that it refuses', async () => {
    const { old, other, ours } = await mixed();
    await enableAuth(old);
    await expect.poll(() => tokenOf(ours, 'root')).toBeDefined();
    const token = await tokenOf(ours, 'root');
    const create = { create_request: { key: btoa('other') } };
    const watched = (await post(ours, 'watch', create, { token })).text();
    // While this member is frozen, no quorum agrees or disagrees, so the doubt lasts.
    other.freeze();
    await expect.poll(async () => (await post(ours, 'kv/range', { key }, { token })).ok).toBe(true);
    expect(await callAs('app', old, 'kv/txn', NEEDS_READ)).toMatchObject({ succeeded: true });
    await callAs('root', old, 'kv/put', { key: btoa('other') });

    async function expectNoKeys(): Promise<void> {
      const serializable = { key, serializable: true };
      for (const [path, body] of [
        ['kv/range', { key }],
        ['kv/range', serializable],
        ['kv/put', { key }],
        ['kv/txn', NESTED],
        ['maintenance/snapshot', {}],
      ] as const) {
        expect(JSON.stringify(await callAs('root', ours, path, body)), path).toContain(IN_DOUBT);
      }
      expect((await fetch(`${ours.url}/health`)).status).toBe(503);
    }
    await expectNoKeys();
    expect(await watched).toContain(IN_DOUBT);
    expect(await watched).not.toContain('events');

    await ours.stop();
    ours.spawn();
    await ours.ready();
    await expectNoKeys();
    other.thaw();
    expect(await ours.ended(90_000)).toMatchObject({ code: 1 });
    expect(ours.log).toContain('other permission rules');
  });

  it('this server serves again if such a transaction wrote nothing', async () => {
    const { old, ours, all } = await mixed();
    await enableAuth(old);
    await expect.poll(() => ours.log).toContain(CONFIRMED);
    await callAs('app', old, 'kv/txn', { success: [{ request_put: { key: btoa('other') } }] });
    await callAs('app', old, 'kv/txn', { failure: NEEDS_READ.success });
    await expect.poll(() => ours.log).toMatch(new RegExp(`${DOUBTED}[^]*${CONFIRMED}`));
    expect(ours.log.split(DOUBTED)).toHaveLength(2);
    expect(await whoHasKey(all)).toEqual([false, false, false]);
    await expect.poll(() => existsSync(`${ours.dataDir}/member/in-doubt`)).toBe(false);
  });
});

it('beside patched releases, a refused transaction does not interrupt this server', {
  tags: 'ci-long',
}, async () => {
  const { old, ours, all } = await mixed('3.5.37');
  await enableAuth(old);
  // The first ones may arrive before this server has asked its peers for their versions.
  const isDoubted = async () => {
    expect((await postJson(old, 'kv/txn', NESTED)).message).toContain('user name is empty');
    return 'message' in (await callAs('root', ours, 'kv/range', { key }));
  };
  await expect.poll(isDoubted).toBe(false);
  for (let i = 0; i < 10; i++) expect(await isDoubted()).toBe(false);
  expect(await whoHasKey(all)).toEqual([false, false, false]);
});
