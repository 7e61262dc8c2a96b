import { describe, expect, it } from 'vitest';
import { type Etcd, key, op, ValueError } from '../../src/index.ts';
import { gatewayPut, post } from '../support/post.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

const MANUAL = { time: 'manual' } as const;

describe('the call log', () => {
  it('records the time, keys, lease, outcome and revision of each call', async () => {
    await using etcd = await startEtcd(MANUAL);
    const { client } = etcd;
    const { id } = await client.rpc.leaseGrant({ ttl: 60 });
    await etcd.advance('5s');
    await client.put('ä', '1', { lease: id });
    await client
      .txn()
      .if(key('ä').isMissing())
      .do(op.put('ä', '2'))
      .else(op.delete({ prefix: 'b' }))
      .commit();
    await client.get('ä', { revision: 9 }).catch(String);
    await (await post(etcd, 'lease/keepalive', { ID: String(id) })).text();
    const calls = etcd.calls({ isBackground: false });
    const lease = String(id);
    expect(calls).toMatchObject([
      { method: 'leaseGrant', lease, member: 'default', client: expect.stringMatching(/:\d+$/) },
      { method: 'put', keys: ['ä'], lease, revision: 2, timeMs: (calls[0]?.timeMs ?? 0) + 5000 },
      { method: 'txn', keys: ['ä', 'b'], rangeEnds: ['', 'c'], succeeded: false },
      { method: 'range', requestedRevision: 9, outcome: 'OUT_OF_RANGE', revision: null },
      { method: 'leaseKeepAlive', lease, outcome: 'OK', protocol: 'gateway' },
    ]);
    const counts = [{ key: 'bb' }, { prefix: 'bb' }, { key: 'c' }, { prefix: 'a' }, { key: 'ä' }];
    expect(counts.map((filter) => etcd.calls(filter).length)).toEqual([1, 1, 0, 0, 3]);
  });

  it('shows why a watch ended', async () => {
    await using etcd = await startEtcd(MANUAL);
    for (const name of 'abc') await gatewayPut(etcd, name);
    await post(etcd, 'kv/compaction', { revision: 4 });
    const watch = (name: string, from: number) =>
      post(etcd, 'watch', { create_request: { key: btoa(name), start_revision: from } });
    const [compacted, closed] = [await watch('a', 2), await watch('b', 0)];
    await etcd.advance('1s');
    await etcd.waitForCall({ method: 'watchEnd', key: 'a' });
    for (const { body } of [compacted, closed]) await body?.cancel();
    await etcd.waitForCall({ method: 'watchEnd', key: 'b' });
    const outcomes = etcd.calls({ method: 'watchEnd' }).map(({ outcome }) => outcome);
    expect(outcomes).toEqual(['OUT_OF_RANGE', 'CANCELED']);
  });

  it('records faults and leader changes in order with the calls', async () => {
    await using cluster = await startCluster(3, MANUAL);
    const first = await cluster.leader();
    await first.client.put('a', '1');
    cluster.isolate(first.name).clear();
    await cluster.crash(first.name);
    const second = await cluster.leader();
    await second.client.put('b', '1');
    const lines = [
      `${first.name} became the leader`,
      'put "a"',
      '-- isolate',
      'end of isolate',
      `${first.name} crashed`,
      `${second.name} became the leader`,
      'put "b"',
    ];
    expect(cluster.callLog().text).toMatch(RegExp(lines.join('.*'), 's'));
    expect(first.calls({ method: 'put' })).toMatchObject([{ keys: ['a'] }]);
  });

  it('has no password, token or value', async () => {
    await using etcd = await startEtcd({ auth: { rootPassword: 'secret-1' } });
    await etcd.client.auth.addUser('app', 'secret-2');
    const { token } = await etcd.client.rpc.authenticate({ name: 'root', password: 'secret-1' });
    await post(etcd, 'auth/authenticate', { name: 'app', password: 'secret-3' });
    await (await etcd.link({ token })).client.put('a', 'secret-4');
    const log = JSON.stringify(etcd.callLog());
    expect(log).toMatch(/userAdd.*authenticate.*put/);
    for (const secret of ['secret', token]) expect(log).not.toContain(secret);
  });

  it('reports how many old entries it dropped, and calls() throws if a query covers them', async () => {
    await using etcd = await startEtcd({ callLogSize: 3 });
    for (const name of 'abcde') await gatewayPut(etcd, name);
    const { entries, dropped, lastId, text } = etcd.callLog();
    expect([entries.length, dropped]).toEqual([3, lastId - 3]);
    expect(text).toContain(`${dropped} older entries were dropped`);
    expect(() => etcd.calls({ after: dropped - 1 })).toThrow('has dropped');
    expect(etcd.calls({ after: dropped }).flatMap(({ keys }) => keys)).toEqual([...'cde']);
    await etcd.reset();
    expect(etcd.calls()).toEqual([]);
  });

  it('drops entries when large keys exceed its size limit in bytes', async () => {
    await using etcd = await startEtcd();
    for (let i = 0; i < 34; i++) await etcd.client.get('k'.repeat(2 ** 20));
    expect(etcd.callLog({ last: 0 }).dropped).toBeGreaterThan(2);
  });

  it('can be turned off, which leaves faults working', async () => {
    await using etcd = await startEtcd({ callLogSize: 0 });
    etcd.fail({ key: 'a' });
    expect((await gatewayPut(etcd, 'a')).status).toBe(503);
    expect(() => etcd.calls()).toThrow('callLogSize is 0');
    expect(etcd.callLog().text).toBe('(calls are not recorded, because callLogSize is 0)\n');
  });

  it.each([
    [{ method: 'putt' }, 'use one of range,'],
    [{ prefx: 'a' }, 'no option prefx'],
    [{ prefix: 1 }, 'string or bytes'],
    [{ prefix: 'a', key: 'a' }, 'not both'],
    [{ method: 'leaseGrant', prefix: 'a' }, 'has no keys'],
    [{ method: 'get', isWrite: true }, 'range is never a write'],
    [{ method: 'put', isWrite: false }, 'put is always a write'],
    [{ isWrite: 'yes' }, 'must be a boolean'],
  ])('rejects the invalid filter %j, as do fail() and hold()', async (filter, text) => {
    await using etcd = await startEtcd();
    for (const name of ['calls', 'fail', 'hold', 'waitForCall'] as const) {
      const result = (async () => etcd[name](filter as never))();
      await expect(result).rejects.toThrow(ValueError);
      await expect(result).rejects.toThrow(text);
    }
  });
});

describe('waitForCall', () => {
  it('counts calls made before and after the wait began, and includes the call log in its timeout error', async () => {
    await using etcd = await startEtcd(MANUAL);
    await etcd.client.put('a', '1');
    const waiting = etcd.waitForCall({ method: 'put', count: 2 });
    await etcd.client.put('b', '1');
    const { id, keys, outcome } = await waiting;
    expect([keys, outcome]).toEqual([['b'], 'OK']);
    const none = etcd.waitForCall({ method: 'put', after: id, timeout: 1 });
    await expect(none).rejects.toThrow(/timed out after 1 ms.*put "b"/s);
  });

  it('finds a call that is still pending', async () => {
    await using etcd = await startEtcd(MANUAL);
    for (const ID of [1, 2]) await post(etcd, 'lease/grant', { ID, TTL: 60 });
    await post(etcd, 'lock/lock', { name: btoa('job'), lease: 1 });
    const second = post(etcd, 'lock/lock', { name: btoa('job'), lease: 2 });
    expect(await etcd.waitForCall({ key: 'job', outcome: 'PENDING' })).toMatchObject({
      lease: '2',
    });
    await post(etcd, 'lease/revoke', { ID: 1 });
    expect((await second).status).toBe(200);
  });

  it.each(['reset', 'close'] as const)(
    'rejects if %s() is called on the member during the wait',
    async (name) => {
      await using etcd = await startEtcd();
      const waits = [etcd.waitForCall(), etcd.hold().reached()].map((wait) => wait.catch(String));
      await etcd[name]();
      for (const wait of waits) expect(await wait).toContain(`etcd was ${name}`);
    },
  );
});

describe('the expiry of a lease', () => {
  const grant = (etcd: Pick<Etcd, 'clientUrls'>, ID: number, TTL = 5) =>
    post(etcd, 'lease/grant', { ID, TTL });
  const expiries = (etcd: Pick<Etcd, 'callLog'>) =>
    etcd.callLog().entries.filter(({ type }) => type === 'lease');

  it('is logged with its keys, unlike a revocation, and is not a call', async () => {
    await using etcd = await startEtcd({ time: 'manual' });
    for (const id of [7, 8]) await grant(etcd, id);
    await grant(etcd, 9, 6);
    for (const key of 'abcdef') await gatewayPut(etcd, key, { lease: 7 });
    await post(etcd, 'lease/revoke', { ID: 8 });
    await etcd.advance('4s');
    expect(expiries(etcd)).toEqual([]);
    const after = etcd.callLog().lastId;
    await etcd.advance('3s');
    const deleted = 'deleted "a" "b" "c" "d" and 2 more at revision 8';
    expect(expiries(etcd)).toMatchObject([
      { lease: '7', text: `lease 7 (TTL 5s) expired on default and ${deleted}` },
      { lease: '9', text: 'lease 9 (TTL 6s) expired on default' },
    ]);
    expect(etcd.callLog().text).toMatch(/ 5\.\d+s -- lease 7 /);
    expect(etcd.calls({ after })).toEqual([]);
  });

  it('is logged once in a cluster, by the leader that could commit it', async () => {
    await using cluster = await startCluster(3, MANUAL);
    const former = await cluster.leader();
    await grant(former, 7);
    await cluster.advance('5s');
    cluster.isolate(former.name);
    await cluster.advance('3s');
    const { name } = await cluster.leader();
    await cluster.advance('7s');
    cluster.heal();
    await cluster.advance('1s');
    expect(name).not.toBe(former.name);
    expect(expiries(cluster)).toMatchObject([{ text: `lease 7 (TTL 5s) expired on ${name}` }]);
  });

  it('is logged after a restart', async () => {
    await using cluster = await startCluster(1, { time: 'manual' });
    await grant(cluster, 7);
    await cluster.restart('m1');
    await cluster.advance('8s');
    expect(expiries(cluster)).toMatchObject([{ lease: '7' }]);
  });

  it('evicts no call from the call log, and the number of logged expiries is limited', async () => {
    await using etcd = await startEtcd({ time: 'manual', callLogSize: 10 });
    for (let id = 1; id <= 30; id++) await grant(etcd, id, id <= 8 ? 5 : 60);
    const after = etcd.callLog().lastId - 9;
    await etcd.advance('6s');
    expect([expiries(etcd).length, etcd.calls({ after }).length]).toEqual([8, 9]);
    await etcd.advance('60s');
    expect(etcd.callLog().entries).toHaveLength(20);
    expect(() => etcd.calls({ after })).toThrow('calls may be missing');
  });
});
