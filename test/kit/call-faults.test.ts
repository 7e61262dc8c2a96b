import { once } from 'node:events';
import { connect } from 'node:net';
import { describe, expect, it } from 'vitest';
import { type EtcdClient, key, op } from '../../src/index.ts';
import { gatewayPut, post } from '../support/post.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

const MANUAL = { time: 'manual' } as const;

describe("a client's check-then-act race that hold() provokes", () => {
  type Claim = (client: EtcdClient, job: string) => Promise<boolean>;
  const planted: Claim = async (client, job) => {
    if ((await client.get(job)) !== null) return false;
    await client.put(job, 'mine');
    return true;
  };
  const fixed: Claim = async (client, job) => {
    if ((await client.get(job)) !== null) return false;
    return (await client.txn().if(key(job).isMissing()).do(op.put(job, 'mine')).commit()).succeeded;
  };

  it.each([
    ['is found', planted, 2],
    ['is gone after the fix', fixed, 1],
  ])('%s in 100 runs of 100', async (_, claim, owners) => {
    await using etcd = await startEtcd();
    const slow = await etcd.link();
    const results: number[] = [];
    for (let run = 0; run < 100; run++) {
      const job = `jobs/${run}`;
      const check = slow.hold({ method: 'get', key: job, isCarriedOut: true });
      const first = claim(slow.client, job);
      await check.reached();
      const second = await claim(etcd.client, job);
      check.release();
      results.push(Number(await first) + Number(second));
    }
    expect(results).toEqual(Array(100).fill(owners));
  });
});

describe('hold()', () => {
  it('blocks several calls until heal() releases them in order', async () => {
    await using etcd = await startEtcd(MANUAL);
    const hold = etcd.hold({ method: 'put', times: 2 });
    const puts = ['1', '2', '3'].map((value) => etcd.client.put('a', value));
    await Promise.all([hold.reached({ count: 2 }), puts[2]]);
    await expect(hold.reached({ count: 3 })).rejects.toThrow('times: 2');
    etcd.heal();
    await Promise.all(puts);
    expect((await etcd.history('a')).map(({ value }) => value)).toEqual(['3', '1', '2']);
    expect([hold.hits, hold.isActive]).toEqual([2, false]);
  });

  it('lets a blocked write execute on release, even if its client has given up', async () => {
    await using etcd = await startEtcd(MANUAL);
    const [hold, abort] = [etcd.hold({ method: 'put' }), new AbortController()];
    const put = etcd.client.put('a', 'old', { signal: abort.signal }).catch(String);
    await hold.reached();
    abort.abort();
    await put;
    for (const value of ['new', 'newer']) await etcd.client.put('a', value);
    hold.release();
    const late = await etcd.waitForCall({ method: 'put', count: 3 });
    expect(late).toMatchObject({ isAbandoned: true, fault: 'hold' });
    expect(await etcd.client.get('a')).toBe('old');
  });

  it('can delay a renewal until the lease has expired', async () => {
    await using etcd = await startEtcd(MANUAL);
    await post(etcd, 'lease/grant', { ID: 7, TTL: 5 });
    const hold = etcd.hold({ method: 'leaseKeepAlive' });
    const renewal = post(etcd, 'lease/keepalive', { ID: 7 });
    await hold.reached();
    await etcd.advance('7s');
    hold.release();
    expect(await (await renewal).json()).toEqual({
      result: { header: expect.anything(), ID: '7' },
    });
  });

  it('applies backpressure while watch events are held, and loses none', async () => {
    await using etcd = await startEtcd();
    const watcher = etcd.client.watch('a');
    await watcher.ready();
    const hold = etcd.hold({ method: 'watchEvent' });
    for (let i = 0; i < 200; i++) await etcd.client.put('a', Buffer.alloc(4096));
    expect(hold.hits).toBeLessThan(200);
    hold.release();
    let version = 0;
    for await (const event of watcher) {
      expect(event.version).toBe(++version);
      if (version === 200) break;
    }
    expect(version).toBe(200);
  });

  it.each([false, true])(
    'delays a server stream until release(), with isCarriedOut: %s',
    async (isCarriedOut) => {
      await using etcd = await startEtcd({ seed: { a: '1' } });
      const hold = etcd.hold({ method: 'rangeStream', key: 'a', isCarriedOut });
      const responses = etcd.client.rpc.rangeStream([{ key: 'a' }])[Symbol.asyncIterator]();
      const first = responses.next();
      await hold.reached();
      expect(await Promise.race([first, etcd.client.get('a')])).toBe('1');
      hold.release();
      expect([(await first).done, (await responses.next()).done]).toEqual([false, true]);
      expect(etcd.calls({ method: 'rangeStream' })).toMatchObject([{ outcome: 'OK' }]);
    },
  );

  it('rejects reached() if no call matches before the timeout or before release()', async () => {
    await using etcd = await startEtcd(MANUAL);
    const hold = etcd.hold({ method: 'txn' });
    await etcd.client.put('a', '1');
    await expect(hold.reached({ timeout: 1 })).rejects.toThrow(/not reached: timed out.*put "a"/s);
    const waiting = hold.reached();
    hold.release();
    await expect(waiting).rejects.toThrow('it was released');
  });

  it.each(['restart', 'reset'] as const)(
    'discards a blocked write when %s() is called',
    async (name) => {
      await using cluster = await startCluster(1, MANUAL);
      const hold = cluster.hold();
      const put = gatewayPut(cluster, 'a').then(
        ({ ok }) => ok,
        () => false,
      );
      await hold.reached();
      await cluster[name]('m1');
      expect(await put).toBe(false);
      hold.release();
      expect(await cluster.member('m1').dump()).toEqual({});
    },
  );
});

describe('fail()', () => {
  it('with isCarriedOut applies one write and returns an error, on whichever member gets the call', async () => {
    await using cluster = await startCluster(3, MANUAL);
    const link = await cluster.link();
    for (const owner of [cluster, link]) {
      for (const url of link.clientUrls) {
        const fault = owner.fail({ method: 'put', isCarriedOut: true });
        expect((await gatewayPut({ clientUrls: [url] }, 'a')).status).toBe(503);
        expect([fault.hits, fault.isActive]).toEqual([1, false]);
      }
    }
    expect(await cluster.member('m1').history('a')).toHaveLength(6);
  });

  it('with a prefix fails only the open watch streams on that prefix', async () => {
    await using etcd = await startEtcd(MANUAL);
    const watch = (name: string) => post(etcd, 'watch', { create_request: { key: btoa(name) } });
    const [spared, failed] = [await watch('a/1'), await watch('b/1')];
    expect(etcd.fail({ method: 'watch', prefix: 'b/', times: 2 }).hits).toBe(1);
    expect(await failed.text()).toContain('made to fail');
    expect(etcd.calls({ method: 'watchEnd' })).toMatchObject([{ keys: ['b/1'], fault: 'fail' }]);
    await spared.body?.cancel();
  });

  it("on a client link is cleared by that link's heal(), while faults elsewhere stay active", async () => {
    await using etcd = await startEtcd(MANUAL);
    const [a, b] = [await etcd.link(), await etcd.link()];
    const faults = [a.fail(), b.fail(), etcd.fail()];
    a.heal();
    expect(faults.map(({ isActive }) => isActive)).toEqual([false, true, true]);
    await expect(etcd.link({ name: a.name })).rejects.toThrow('already in use');
  });
});

it('silenceConnections() drops requests on open connections without closing them, and serves new ones', async () => {
  await using etcd = await startEtcd(MANUAL);
  const link = await etcd.link();
  const socket = connect(Number(new URL(link.clientUrls[0] ?? '').port), '127.0.0.1');
  const put = (name: string) =>
    socket.write(
      `POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 14\r\n\r\n{"key":"${btoa(name)}"}`,
    );
  put('a');
  await once(socket, 'data');
  const fault = link.silenceConnections();
  await gatewayPut(link, 'b');
  expect(fault.hits).toBe(0);
  put('c');
  await expect.poll(() => fault.hits).toBe(1);
  await link.client.put('d', '1');
  expect(socket.readyState).toBe('open');
  fault.clear();
  await once(socket, 'close');
  expect(Object.keys(await etcd.dump())).toEqual(['a', 'b', 'd']);
});

describe('in manual time', () => {
  it('a write completes without advance() despite a 5 ms delay between members', async () => {
    await using cluster = await startCluster(2, MANUAL);
    const fault = cluster.disturb('m1', 'm2', { delay: '5ms' });
    expect((await gatewayPut(cluster, 'a')).status).toBe(200);
    expect(fault.hits).toBeGreaterThan(0);
  });
});

describe('overlapping faults', () => {
  it('reset() fails a write that hold() blocks, with a status that clients do not retry', async () => {
    await using etcd = await startEtcd(MANUAL);
    const hold = etcd.hold({ method: 'put' });
    const put = gatewayPut(etcd, 'a').then((response) => response.json());
    await hold.reached();
    await etcd.reset();
    expect(await put).toMatchObject({ code: 9, message: 'etcd was reset' });
  });

  it("fail() with isCarriedOut replaces a call's own error with the injected error", async () => {
    await using etcd = await startEtcd(MANUAL);
    etcd.fail({ method: 'put', isCarriedOut: true });
    expect((await post(etcd, 'kv/put', { key: btoa('a'), lease: 5 })).status).toBe(503);
    expect(etcd.calls()).toMatchObject([{ fault: 'fail' }]);
  });

  it('fail() with isCarriedOut fails a call whose response hold() is already blocking', async () => {
    await using etcd = await startEtcd(MANUAL);
    const hold = etcd.hold({ method: 'put', isCarriedOut: true });
    const put = gatewayPut(etcd, 'a');
    await hold.reached();
    etcd.fail({ method: 'put', isCarriedOut: true });
    hold.release();
    expect((await put).status).toBe(503);
  });

  it('the call log names the link of a call whose client disconnected during a pause', async () => {
    await using etcd = await startEtcd(MANUAL);
    const link = await etcd.link();
    await link.client.get('a');
    const pause = etcd.pause();
    const put = link.client.put('a', '1').catch(String);
    await expect.poll(() => pause.hits, { timeout: 10_000 }).toBeGreaterThan(0);
    await link.close();
    await put;
    pause.clear();
    expect(await etcd.waitForCall({ method: 'put' })).toMatchObject({ link: link.name });
  });
});

describe('call matching', () => {
  it('hold() on watch calls blocks the creation of a new watch, not the events of an existing one', async () => {
    await using etcd = await startEtcd(MANUAL);
    await etcd.client.watch('old').ready();
    const hold = etcd.hold({ method: 'watch', isCarriedOut: true });
    await etcd.client.put('old', '1');
    const ready = etcd.client.watch('new').ready();
    expect(await hold.reached()).toMatchObject({ method: 'watch', keys: ['new'] });
    hold.release();
    await ready;
  });

  it('fail() with a prefix fails a lock call that would write a key under that prefix', async () => {
    await using etcd = await startEtcd(MANUAL);
    await post(etcd, 'lease/grant', { ID: 7, TTL: 5 });
    etcd.fail({ prefix: 'job/' });
    expect((await post(etcd, 'lock/lock', { name: btoa('job'), lease: 7 })).status).toBe(503);
  });

  it('a new client link does not list the calls of a closed link that had the same name', async () => {
    await using etcd = await startEtcd(MANUAL);
    const old = await etcd.link({ name: 'app' });
    await old.client.put('a', '1');
    await old.close();
    const idle = await etcd.link({ name: 'app' });
    expect(idle.calls()).toEqual([]);
    await expect(idle.waitForCall({ timeout: 1 })).rejects.toThrow('timed out');
  });

  it("the call log marks the events of a lock's internal watch as background calls", async () => {
    await using etcd = await startEtcd(MANUAL);
    await etcd.client.lock('job');
    await etcd.waitForCall({ method: 'watch' });
    await etcd.client.delete({ prefix: 'job/' });
    expect(await etcd.waitForCall({ method: 'watchEvent' })).toMatchObject({ isBackground: true });
  });

  it('fail() rejects an empty key as its filter', async () => {
    await using etcd = await startEtcd(MANUAL);
    expect(() => etcd.fail({ key: '' })).toThrow('must not be empty');
  });
});
