// What a caller with an older Patroni's User-Agent gets without a valid token. Expects a fresh build.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { needsOlderEtcd } from '../../src/base/patroni-version.ts';
import type { EtcdOptions } from '../../src/index.ts';
import { startEtcd } from '../support/kit.ts';
import { startVoters } from '../support/learner-cluster.ts';
import { mustPost, type PostOptions, postJson, postText } from '../support/post.ts';

const ROOT = { name: 'root', password: 'root' };
const LEASE = { ID: '7', TTL: '60' };
const KEY = { key: btoa('leader') };
const REFUSAL = /user name is empty|invalid auth token/;
const NO_LOGIN = ['', 'expired.1'];
const agent = (version: string) => ({ 'user-agent': `Patroni/${version} Python/3.11.2 Linux` });
const headers = agent('3.0.2');

async function withLease(options: EtcdOptions = {}) {
  const etcd = await startEtcd({ auth: true, bcryptCost: 4, time: 'manual', ...options });
  onTestFinished(() => etcd.close());
  const { token } = await mustPost(etcd, 'auth/authenticate', ROOT);
  await mustPost(etcd, 'lease/grant', LEASE, { token });
  await mustPost(etcd, 'kv/put', { ...KEY, lease: LEASE.ID }, { token });
  return { etcd, token };
}

it('an older Patroni without a valid token learns the client URLs, and with one the whole list', async () => {
  const { etcd, token } = await withLease();
  const list = async (token: string) =>
    (await mustPost(etcd, 'cluster/member/list', {}, { token, headers })).members;
  for (const token of NO_LOGIN)
    expect(await list(token)).toEqual([{ clientURLs: etcd.clientUrls }]);
  expect(await list(token)).toMatchObject([{ peerURLs: etcd.peerUrls }]);
});

it('its renewal without a valid token keeps no lease alive, and does not show whether it exists', async () => {
  const { etcd, token } = await withLease();
  const renew = async (ID: string, token: string) =>
    (await mustPost(etcd, 'lease/keepalive', { ID }, { token, headers })).result;
  const header = expect.any(Object);
  await etcd.advance('40s');
  expect(await renew(LEASE.ID, token)).toEqual({ header, ...LEASE });
  await etcd.advance('40s');
  for (const token of NO_LOGIN) {
    for (const ID of [LEASE.ID, '8']) expect(await renew(ID, token)).toEqual({ header, ID });
  }
  expect(await etcd.client.get('leader')).toBe('');
  await etcd.advance('25s');
  expect(await etcd.client.get('leader')).toBeNull();
});

it('its other calls need a token', async () => {
  const { etcd } = await withLease();
  const paths = ['grant', 'timetolive', 'leases', 'revoke'].map((name) => `lease/${name}`);
  for (const token of NO_LOGIN) {
    for (const path of [...paths, 'kv/range', 'kv/put']) {
      const body = { ...KEY, ...LEASE };
      expect(await postText(etcd, path, body, { token, headers }), path).toMatch(REFUSAL);
    }
  }
});

it.each([
  ['a current Patroni', agent('4.1.6'), {}],
  ['another program', {}, {}],
  ['an older Patroni with --ext-behave-as 3.7', headers, { behaveAs: '3.7' }],
] as const)("%s gets etcd's errors", async (_name, headers, options) => {
  const { etcd } = await withLease(options);
  for (const token of NO_LOGIN) {
    for (const path of ['cluster/member/list', 'lease/keepalive']) {
      expect(await postText(etcd, path, LEASE, { token, headers }), path).toMatch(REFUSAL);
    }
  }
});

it('an older Patroni with an outdated JWT gets no lease before it has logged in again', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'etcd-jwt-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const key = join(directory, 'jwt.key');
  await writeFile(key, 'secret');
  const { etcd } = await withLease({
    authToken: `jwt,sign-method=HS256,priv-key=${key}`,
    auth: { users: { patroni: { password: 'secret', readWrite: ['leader'] } } },
  });
  const logIn = () => mustPost(etcd, 'auth/authenticate', { name: 'patroni', password: 'secret' });
  const { token } = await logIn();
  await etcd.client.auth.addRole('new');
  const { result } = await mustPost(etcd, 'lease/keepalive', LEASE, { token, headers });
  expect(result).not.toHaveProperty('TTL');
  const grant = (options: PostOptions) => postText(etcd, 'lease/grant', { TTL: 60 }, options);
  expect(await grant({ token, headers })).toContain('invalid auth token');
  expect(await grant({ token })).toContain('"TTL":"60"');
  const login = await logIn();
  expect(await grant({ token: login.token, headers })).toContain('"TTL":"60"');
});

it('a member without a quorum does not tell an older Patroni that its lease is gone', async () => {
  const { first, voters, enableAuth } = await startVoters(2, ['--election-timeout=500']);
  await enableAuth();
  const renew = () => postJson(first, 'lease/keepalive', LEASE, { token: 'expired.1', headers });
  expect(await renew()).toHaveProperty('result');
  await voters[1]?.stop();
  expect(await renew()).toMatchObject({ error: { grpc_code: 14 } });
});

it('each branch of Patroni is old until the release that has its fix', () => {
  const old = ['2.1.7', '3.0.2', '3.2.2', '3.3.8', '4.0.7', '4.1.0'];
  const fixed = ['3.3.9', '3.3.10', '4.0.8', '4.0.10', '4.1.1', '4.2.0', '10.0.0'];
  expect([...old, ...fixed].filter(needsOlderEtcd)).toEqual(old);
});
