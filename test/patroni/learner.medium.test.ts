// What a learner does with requests that have Patroni's User-Agent. Expects a fresh build.
import { expect, it } from 'vitest';
import { PATRONI_USER, startVoters } from '../support/learner-cluster.ts';
import { mustPost, post, postText } from '../support/post.ts';
import type { Server } from '../support/server.ts';

const agent = (version: string) => ({ 'user-agent': `Patroni/${version} Python/3.11.2 Linux` });
const headers = agent('3.0.2');
const LEASE = { ID: 7, TTL: 600 };
const LEADER = { key: btoa('/service/leader') };
const READ = { ...LEADER, serializable: true };
const REFUSAL = 'rpc not supported for learner';
/** Every call of Patroni and patronictl, and a part of its successful response. */
const CALLS = [
  ['cluster/member/list', {}, '"isLearner":true'],
  ['lease/grant', { TTL: 60 }, '"TTL":"60"'],
  ['lease/keepalive', LEASE, '"TTL":"600"'],
  ['kv/put', LEADER, '"revision"'],
  ['kv/txn', { success: [{ request_put: LEADER }] }, '"succeeded":true'],
  ['kv/range', LEADER, '"count":"1"'],
  ['kv/deleterange', LEADER, '"deleted":"1"'],
  ['watch', { create_request: LEADER }, '"created":true'],
] as const;

async function withLearner(...flags: string[]) {
  const etcd = await startVoters(1, ['--enable-v2', ...flags]);
  await etcd.addLearner();
  await mustPost(etcd.first, 'lease/grant', LEASE);
  return etcd;
}

/** The first part of a response, or 'closed' if the connection closes before its 503 has ended. */
async function outcomeOf(sent: Promise<Response>): Promise<string> {
  const response = await sent;
  if (response.status === 503) return response.text().catch(() => 'closed');
  for await (const part of response.body ?? []) return Buffer.from(part).toString();
  return '';
}

const v2 = ({ url }: Server, path: string, init: RequestInit = {}) =>
  outcomeOf(fetch(`${url}/v2/${path}`, { headers, ...init }));

it('a learner serves every call of Patroni, and refuses those of other clients', async () => {
  const { learner } = await withLearner();
  const spoofed = { 'grpc-metadata-grpcgateway-user-agent': headers['user-agent'] };
  for (const [path, body, success] of CALLS) {
    expect(await outcomeOf(post(learner, path, body, { headers })), path).toContain(success);
    for (const other of [{}, { 'user-agent': 'NotPatroni/3.0.2' }, spoofed]) {
      expect(await outcomeOf(post(learner, path, body, { headers: other }))).toContain(REFUSAL);
    }
  }
});

it('with --ext-behave-as 3.7, a learner refuses Patroni too', async () => {
  const { learner } = await withLearner('--ext-behave-as=3.7');
  for (const [path, body] of CALLS) {
    expect(await outcomeOf(post(learner, path, body, { headers })), path).toContain(REFUSAL);
  }
});

it("Patroni's User-Agent opens no key and no other call", async () => {
  const { learner, enableAuth, asRoot } = await withLearner();
  await enableAuth();
  const other = { key: btoa('/other') };
  await asRoot('kv/put', { ...other, lease: LEASE.ID });
  const { token } = await mustPost(learner, 'auth/authenticate', PATRONI_USER, { headers });
  const call = (path: string, body: object, given: string) =>
    outcomeOf(post(learner, path, body, { headers, token: given }));

  // old-patroni.medium.test.ts has the two calls that an older Patroni makes without a token.
  for (const [path, body] of CALLS.filter(([path]) => !/list|keepalive/.test(path))) {
    expect(await call(path, body, ''), path).toContain('user name is empty');
    expect(await call(path, body, 'forged.1'), path).toContain('invalid auth token');
  }
  const forbidden = {
    'kv/range': { ...other, serializable: true },
    'kv/put': other,
    'kv/txn': { success: [{ request_range: other }] },
    'kv/deleterange': other,
    watch: { create_request: other },
    'lease/keepalive': LEASE,
    'auth/disable': {},
    'cluster/member/remove': { ID: 1 },
    'maintenance/snapshot': {},
  };
  for (const [path, body] of Object.entries(forbidden)) {
    expect(await call(path, body, token), path).toContain('permission denied');
  }
  expect(await call('kv/put', LEADER, token)).toContain('"revision"');
  const wrong = { ...PATRONI_USER, password: 'wrong' };
  expect(await call('auth/authenticate', wrong, '')).toContain('authentication failed');

  const authorization = `Basic ${btoa(`${PATRONI_USER.name}:${PATRONI_USER.password}`)}`;
  expect(await v2(learner, 'members')).toContain('Insufficient credentials');
  expect(await v2(learner, 'members', { headers: { ...headers, authorization } })).toContain(
    'peerURLs',
  );
});

it.each(['cutOff', 'fallBehind'] as const)(
  'after %s, a learner gives Patroni nothing stale, and closes its connections',
  async (fault) => {
    const etcd = await withLearner();
    const { first, learner } = etcd;
    const elect = async (name: string) => {
      await mustPost(first, 'kv/put', { ...LEADER, value: btoa(name) });
      expect(await v2(first, `keys/leader?value=${name}`, { method: 'PUT' })).toContain(name);
    };
    await elect('old');
    const watch = await post(learner, 'watch', { create_request: LEADER }, { headers });
    const watched = watch.text().catch(() => 'closed');
    await etcd[fault]();
    await elect('new');
    expect(await postText(learner, 'kv/range', READ)).toContain(btoa('old'));

    const current = postText(learner, 'kv/range', READ, { headers: agent('4.0.6') });
    const outcomes = await Promise.all([
      watched,
      ...CALLS.map(([path, body]) => outcomeOf(post(learner, path, body, { headers }))),
      outcomeOf(post(learner, 'kv/range', READ, { headers })),
      outcomeOf(post(learner, 'auth/authenticate', PATRONI_USER, { headers })),
      v2(learner, 'keys/leader'),
      v2(learner, 'machines'),
    ]);
    expect(await current).toContain('"code":14');
    expect(outcomes).toEqual(outcomes.map(() => 'closed'));
    expect(await outcomeOf(fetch(`${learner.url}/version`, { headers }))).toContain('etcdcluster');
    expect(etcd.hasSnapshot()).toBe(false);

    etcd.heal();
    await expect.poll(() => postText(learner, 'kv/range', READ)).toContain(btoa('new'));
    expect(await postText(learner, 'kv/range', READ, { headers })).toContain(btoa('new'));
    expect(etcd.hasSnapshot()).toBe(fault === 'fallBehind');
  },
);

it('a learner that catches up in time responds, and drops a write that Patroni has given up', async () => {
  const { first, learner, cutOff, heal } = await withLearner();
  const watch = await post(learner, 'watch', { create_request: LEADER }, { headers });
  cutOff();
  await mustPost(first, 'kv/put', { ...LEADER, value: btoa('new') });
  const read = postText(learner, 'kv/range', READ, { headers });
  const late = { ...LEADER, value: btoa('late') };
  // The watch's next read barrier begins during this wait.
  const signal = AbortSignal.timeout(1500);
  await Promise.all([
    expect(post(learner, 'kv/put', late, { headers, signal })).rejects.toThrow('timeout'),
    expect(v2(learner, 'keys/late?value=1', { method: 'PUT', signal })).rejects.toThrow('timeout'),
  ]);
  heal();
  expect(await read).toContain(btoa('new'));
  // This write would follow the abandoned ones in the log.
  await mustPost(learner, 'kv/put', { key: btoa('next') }, { headers });
  expect(await postText(first, 'kv/range', LEADER)).toContain(btoa('new'));
  expect(await v2(first, 'keys/late')).toContain('Key not found');

  let events = '';
  for await (const part of watch.body ?? []) {
    events += Buffer.from(part);
    if (events.includes('"events"')) break;
  }
  expect(events).toContain(btoa('new'));
});

it('a learner that is still joining cuts its 503 short for a Patroni that would otherwise stay', async () => {
  const { learner, beginJoin } = await startVoters(1);
  await beginJoin('--ext-join');
  for (const [path, body] of CALLS) {
    const outcomeFor = (headers: Record<string, string>) =>
      outcomeOf(post(learner, path, body, { headers }));
    for (const older of ['3.0.2', '3.3.6', '4.0.5'].map(agent)) {
      expect(await outcomeFor(older), path).toBe('closed');
    }
    for (const other of [{}, ...['3.3.7', '4.0.6', '4.1.0'].map(agent)]) {
      expect(await outcomeFor(other), path).toContain('member is joining');
    }
  }
  expect(await v2(learner, 'keys', { headers: agent('4.1.6') })).toBe('closed');
  const version = (init = {}) => outcomeOf(fetch(`${learner.url}/version`, init));
  expect(await version()).toContain('member is joining');
  expect(await version({ headers })).toContain('"etcdcluster":"3.4.0"');
});
