/** A fault is used up and counted only by a call that it affects, and is reported if none comes. */

import { describe, expect, it } from 'vitest';
import { type Etcd, key, op } from '../../src/index.ts';
import { gatewayPut, post } from '../support/post.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

const MANUAL = { time: 'manual' } as const;
const LOST = { isCarriedOut: true, code: 'DATA_LOSS' } as const;
const outcomes = (calls: readonly { readonly outcome: string }[]) => calls.map((c) => c.outcome);

async function withStaleToken(): Promise<Etcd> {
  const etcd = await startEtcd({ ...MANUAL, auth: true, authTokenTtl: 2 });
  await etcd.client.get('a');
  await etcd.advance('4s');
  return etcd;
}

describe('a fault that is injected after a call executes (isCarriedOut)', () => {
  it("does not fire on a put that is refused for a stale auth token, and fails the client's retry", async () => {
    await using etcd = await withStaleToken();
    const fault = etcd.fail({ method: 'put', ...LOST });
    await expect(etcd.client.put('a', '1')).rejects.toMatchObject({ code: 'DATA_LOSS' });
    expect(outcomes(etcd.calls({ method: 'put' }))).toEqual(['UNAUTHENTICATED', 'DATA_LOSS']);
    expect([fault.hits, fault.isActive, await etcd.dump()]).toEqual([1, false, { a: '1' }]);
  });

  it('does not fire on a put that is refused for a stale auth token, and blocks the response to the retry', async () => {
    await using etcd = await withStaleToken();
    const hold = etcd.hold({ method: 'put', isCarriedOut: true });
    const put = etcd.client.put('a', '1');
    expect(await hold.reached()).toMatchObject({ revision: 2 });
    expect(outcomes(etcd.calls({ method: 'put' }))).toEqual(['UNAUTHENTICATED', 'HELD']);
    hold.release();
    await put;
  });

  it.each(['fail', 'hold'] as const)(
    'is not triggered by a watch that the server refuses (fault: %s)',
    async (name) => {
      await using etcd = await startEtcd({ ...MANUAL, auth: true });
      const fault = etcd[name]({ method: 'watch', isCarriedOut: true });
      const refused = post(etcd, 'watch', { create_request: { key: btoa('a') } });
      await expect
        .poll(() => outcomes(etcd.calls({ method: 'watch' })))
        .toEqual(['INVALID_ARGUMENT']);
      await (await refused).body?.cancel();
      expect([fault.hits, fault.isActive]).toEqual([0, true]);
    },
  );

  it('is not triggered by an invalid or unauthorized request', async () => {
    await using etcd = await startEtcd({ ...MANUAL, auth: true });
    await etcd.client.auth.addUser('app', 'secret');
    const { client } = await etcd.link({ username: 'app', password: 'secret' });
    const fault = etcd.fail({ method: 'put', ...LOST });
    expect((await gatewayPut(etcd, '')).status).toBe(400);
    await expect(client.put('a', '1')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' });
    expect([fault.hits, fault.isActive]).toEqual([0, true]);
  });

  it('is not used up by a write that times out without a quorum', async () => {
    await using cluster = await startCluster(2, MANUAL);
    const leader = await cluster.leader();
    cluster.isolate(leader.name);
    const fault = cluster.fail({ method: 'put', ...LOST });
    const put = gatewayPut(leader, 'a');
    await cluster.waitForCall({ method: 'put', outcome: 'PENDING' });
    expect(fault.hits).toBe(0);
    await cluster.advance('8s');
    expect([await (await put).text(), fault.hits]).toEqual([expect.stringMatching('timed out'), 0]);
  });

  it('stays available for the next write if a restart fails a call that hold() was blocking', async () => {
    await using cluster = await startCluster(1, MANUAL);
    const hold = cluster.hold({ method: 'put', isCarriedOut: true });
    const fault = cluster.fail({ method: 'put', ...LOST });
    const put = gatewayPut(cluster, 'a').catch(String);
    await hold.reached();
    await cluster.restart('m1');
    await put;
    expect(fault.hits).toBe(0);
    await cluster.leader();
    await expect(cluster.client.put('b', '1')).rejects.toMatchObject({ code: 'DATA_LOSS' });
  });

  it('hits only the first executed write among concurrent writes', async () => {
    await using etcd = await startEtcd(MANUAL);
    const together = etcd.hold({ method: 'put', times: 3 });
    const puts = ['', 'a', 'b'].map((key) => etcd.client.rpc.put({ key }).catch(String));
    await together.reached({ count: 3 });
    etcd.fail({ method: 'put', ...LOST });
    together.release();
    await Promise.all(puts);
    const expected = ['INVALID_ARGUMENT', 'DATA_LOSS', 'OK'];
    expect(outcomes(etcd.calls({ method: 'put' }))).toEqual(expected);
  });
});

describe('a call that its client has cancelled', () => {
  it.each([
    ['fail', 'put', true, 0],
    ['hold', 'put', true, 0],
    ['fail', 'range', false, 0],
    ['fail', 'put', false, 1],
  ] as const)(
    'triggers a fault only if it is a write yet to execute (%s() on %s, isCarriedOut: %s, hits: %d)',
    async (name, method, isCarriedOut, hits) => {
      await using etcd = await startEtcd(MANUAL);
      const [late, abort] = [etcd.hold({ method }), new AbortController()];
      const call = etcd.client.rpc[method]({ key: 'a' }, { signal: abort.signal }).catch(String);
      await late.reached();
      abort.abort();
      await call;
      // The second round trip on the connection is certain to follow the cancellation.
      for (let i = 0; i < 2; i++) await etcd.client.rpc.status({});
      const fault = etcd[name]({ method, isCarriedOut });
      late.release();
      expect(await etcd.waitForCall({ method })).toMatchObject({ isAbandoned: true });
      expect(fault.hits).toBe(hits);
    },
  );
});

it('only one fault hits a stream, even if a paused member has not closed it yet', async () => {
  await using etcd = await startEtcd(MANUAL);
  const watch = await post(etcd, 'watch', { create_request: { key: btoa('a') } });
  const pause = etcd.pause();
  const faults = [etcd.fail({ method: 'watch' }), etcd.fail({ method: 'watch' })];
  expect(faults.map(({ hits }) => hits)).toEqual([1, 0]);
  pause.clear();
  await watch.text();
});

describe('the isWrite call filter', () => {
  it('selects the calls that can change keys', async () => {
    await using etcd = await startEtcd(MANUAL);
    const { client } = etcd;
    const txn = (name: string) => client.txn().if(key(name).isMissing());
    const nested = (request: object) =>
      post(etcd, 'kv/txn', { success: [{ request_txn: { failure: [request] } }] });
    await post(etcd, 'lease/grant', { ID: 7, TTL: 60 });
    await client.put('put', '1');
    await client.get('get');
    await client.delete('delete');
    await txn('reads').do(op.get('reads')).commit();
    await txn('then').do(op.put('then', '1')).commit();
    await txn('else').else(op.delete('else')).commit();
    await nested({ request_put: { key: btoa('inner put') } });
    await nested({ request_range: { key: btoa('inner get') } });
    await post(etcd, 'lock/lock', { name: btoa('lock'), lease: 7 });
    await post(etcd, 'lease/revoke', { ID: 7 });
    const names = (isWrite: boolean) =>
      etcd.calls({ isWrite, isBackground: false }).map(({ keys, method }) => keys[0] ?? method);
    expect(names(true).join()).toBe('put,delete,then,else,inner put,lock,leaseRevoke');
    expect(names(false).join()).toBe('leaseGrant,get,reads,inner get');
  });

  it('combined with isCarriedOut fails the response of a write that took effect', async () => {
    await using etcd = await startEtcd({ ...MANUAL, seed: { taken: '1' } });
    const create = (name: string) =>
      etcd.client.txn().if(key(name).isMissing()).do(op.put(name, '2')).else(op.get(name)).commit();
    const fault = etcd.fail({ isWrite: true, ...LOST });
    await etcd.client.watch('a').ready();
    expect(await create('taken')).toMatchObject({ succeeded: false });
    expect((await gatewayPut(etcd, 'a', { lease: 5 })).status).toBe(404);
    await expect(create('free')).rejects.toMatchObject({ code: 'DATA_LOSS' });
    expect([fault.hits, await etcd.dump()]).toEqual([1, { free: '2', taken: '1' }]);
  });
});

describe('unhitFaults', () => {
  const texts = (etcd: Etcd) => etcd.callLog().unhitFaults.map(({ text }) => text);
  const reasons = (etcd: Etcd) =>
    etcd.callLog().unhitFaults[0]?.nearMisses.map((line) => line.replace(/.*default /, ''));

  it('lists link, disk and call faults that were never triggered, until reset()', async () => {
    await using etcd = await startEtcd(MANUAL);
    const link = await etcd.link({ name: 'app' });
    link.blackHole().clear();
    etcd.disturbDisk({ error: 'EIO' });
    etcd.disturbDisk();
    etcd.fail();
    const unhit = ['app.blackHole()', 'default.disturbDisk({"error":"EIO"})'];
    expect(texts(etcd)).toEqual([...unhit, 'default.fail({})']);
    await gatewayPut(etcd, 'a');
    expect(texts(etcd)).toEqual(unhit);
    await etcd.reset();
    expect(texts(etcd)).toEqual([]);
  });

  it('lists only the latest 100 faults that were never triggered', async () => {
    await using etcd = await startEtcd(MANUAL);
    for (let i = 0; i < 102; i++) etcd.fail({ key: `${i}` });
    expect([texts(etcd).length, texts(etcd)[0]]).toEqual([100, 'default.fail({"key":"2"})']);
  });

  it('lists the calls that almost matched a fault, closest first', async () => {
    await using etcd = await startEtcd(MANUAL);
    const link = await etcd.link();
    const { client } = link;
    await client.put('a', '1');
    const fault = link.fail({ method: 'put', key: 'a' });
    await client.get('a');
    await client.get('b');
    await client.put('b', '1');
    await etcd.client.put('a', '1');
    for (let i = 0; i < 3; i++) await client.txn().do(op.put('a', '1')).commit();
    expect(reasons(etcd)).toEqual([
      expect.stringMatching(/^txn "a": OK revision 5 .*isWrite: true would match; 2 more like it/),
      'put "a": OK revision 4 (it used another link or member)',
      'put "a": OK revision 2 (it came before the fault)',
      'put "b": OK revision 3 (it names other keys)',
      'range "a": OK revision 2 (it has another method)',
    ]);
    fault.clear();
    await client.put('a', '1');
    expect(reasons(etcd)).toHaveLength(5);
    expect(reasons(etcd)).toContain('put "a": OK revision 8 (it came after the fault was cleared)');
  });

  it('explains why a matching call did not trigger a fault', async () => {
    await using etcd = await startEtcd(MANUAL);
    etcd.fail({ method: 'put' });
    etcd.fail({ method: 'put', isCarriedOut: true });
    for (const name of ['a', '']) await gatewayPut(etcd, name);
    expect(reasons(etcd)).toEqual([
      expect.stringContaining('another fault took it'),
      expect.stringContaining('it was not executed'),
    ]);
  });
});
