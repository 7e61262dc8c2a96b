// The client's higher-level features, run against every server that client-stories.ts is given.
import { describe, expect, it } from 'vitest';
import {
  CompactedError,
  type EtcdClient,
  etcdErrors,
  key,
  LeaseEndedError,
  op,
} from '../../src/index.ts';

const ALL = { prefix: '' };

export function recipeStories(current: () => EtcdClient): void {
  const story = (name: string, run: (client: EtcdClient) => Promise<void>): void =>
    it(name, () => run(current()));

  describe('reads and writes', () => {
    story('limit, sort and omit values', async (client) => {
      for (const [name, value] of Object.entries({ c: '2', a: '3', d: '0', b: '1' }))
        await client.put(name, value);
      expect(await client.keys(ALL, { limit: 3, pageSize: 2 })).toEqual(['a', 'b', 'c']);
      expect(await client.keys(ALL, { order: 'descend', limit: 3, pageSize: 1 })).toEqual([
        'd',
        'c',
        'b',
      ]);
      expect(await client.keys(ALL, { sortBy: 'modRevision', limit: 2 })).toEqual(['c', 'a']);
      expect(await client.getAll(ALL, { sortBy: 'value', limit: 1 })).toEqual({ d: '0' });
      expect(await client.getAll(ALL, { keysOnly: true, limit: 1 })).toEqual({ a: '' });
      const { results } = await client
        .txn()
        .do(op.range(ALL, { limit: 2 }))
        .commit();
      expect(results[0]).toHaveLength(2);
    });

    story('keep keys apart that are not UTF-8', async (client) => {
      await client.put(Uint8Array.of(0xfe), '1');
      await client.put(Uint8Array.of(0xff), '2');
      const all = await client.getAll(ALL);
      expect(Object.values(all)).toEqual(['1', '2']);
      for (const name of Object.keys(all)) expect((await client.delete(name)).deleted).toBe(1);
      await using first = await client.lock(Uint8Array.of(0xfe));
      await using second = await client.lock(Uint8Array.of(0xff));
      expect(await client.keys(ALL)).toEqual([first.key, second.key]);
    });

    story('store JSON', async (client) => {
      await client.putJson('a', { list: [1] });
      expect([await client.getJson('a'), await client.getJson('b')]).toEqual([{ list: [1] }, null]);
      await client.put('a', '{');
      await expect(client.getJson('a')).rejects.toThrow('the value of "a" is not JSON');
    });

    story('accumulate repeated do() and else()', async (client) => {
      const txn = client
        .txn()
        .if(key('a').isMissing())
        .do(op.put('a', '1'))
        .do(op.put('b', '2'))
        .else(op.get('a'))
        .else(op.get('b'));
      await txn.commit();
      expect((await txn.commit()).results).toMatchObject([{ value: '1' }, { value: '2' }]);
    });

    story('accept text in raw requests, also nested', async (client) => {
      await client.rpc.put({ key: 'a', value: 'héllo' });
      const value = { key: Buffer.from('ключ'), value: 'x' };
      await client.rpc.txn({ success: [{ request: { case: 'requestPut', value } }] });
      expect(await client.getAll(ALL)).toEqual({ a: 'héllo', ключ: 'x' });
    });

    story('report compaction between pages', async (client) => {
      for (const name of 'ab') await client.put(name, '');
      const pairs = client.range(ALL, { pageSize: 1, revision: 0 });
      await pairs.next();
      await client.compact((await client.put('a', '2')).revision);
      const error = await pairs.next().catch((thrown: unknown) => thrown);
      expect(error instanceof CompactedError && error.is(etcdErrors.compacted)).toBe(true);
    });
  });

  story('a namespace confines keys, transactions, watches and locks', async (client) => {
    for (const outside of ['a', 'n/m0', 'z']) await client.put(outside, 'outside');
    const inner = client.namespace('n/').namespace('m/');
    await using watcher = inner.watch(ALL, { previous: true });
    await watcher.ready();
    await inner.put('a', '1');
    const outcome = await inner
      .txn()
      .if(key('a').value('=', '1'))
      .do(op.put('a', '2', { previous: true }), op.put('b', '3'))
      .commit();
    expect(outcome.results[0]).toMatchObject({ key: 'a', value: '1' });
    expect(await inner.getAll({ from: 'a' }, { pageSize: 1 })).toEqual({ a: '2', b: '3' });
    expect(await client.get('n/m/a')).toBe('2');
    expect(await inner.history('b')).toMatchObject([{ key: 'b' }]);
    await watcher.next();
    expect((await watcher.next()).value).toMatchObject({ key: 'a', previous: { key: 'a' } });
    const lock = await inner.lock('job');
    expect(await client.get(`n/m/${lock.key}`)).toBe('');
    await lock.release();
    await inner.delete(ALL);
    expect(await client.keys(ALL)).toEqual(['a', 'n/m0', 'z']);
  });

  story('a holder guards transactions in every namespace', async (client) => {
    const spaces = [client, client.namespace('locks/'), client.namespace('data/').namespace('x/')];
    await using lease = await client.lease(60);
    for (const owner of spaces) {
      const lock = await owner.lock('job', { lease });
      const isHeld = () =>
        Promise.all(
          spaces.map(async (one) => (await one.txn().if(lock.isHeld()).commit()).succeeded),
        );
      expect(await isHeld()).toEqual([true, true, true]);
      await lock.release();
      expect(await isHeld()).toEqual([false, false, false]);
    }
  });

  story('recipes meet under the full key, and not under the same name', async (client) => {
    const [a, b] = [client.namespace('a/'), client.namespace(Uint8Array.of(0xff))];
    const mirror = await b.mirror(ALL);
    await using lease = await a.lease(60);
    const first = await a.campaign('e', 'in a', { lease });
    const second = await b.campaign('e', 'in b', { lease });
    expect(await client.tryLock('a/e')).toBeNull();
    const leaders = b.observe('e');
    expect((await leaders.next()).value).toMatchObject({ key: second.key, value: 'in b' });
    await second.proclaim('moved');
    expect((await leaders.next()).value).toMatchObject({ key: second.key, value: 'moved' });
    await leaders.return();
    expect((await client.leader('a/e'))?.value).toBe('in a');
    await (await client.lock('a/e', { lease })).release();
    expect([first.signal.aborted, second.signal.aborted]).toEqual([true, false]);
    for (const one of [a, b, b])
      await one.stm(async (stm) => stm.put('n', `${Number(await stm.get('n')) + 1}`));
    expect(await client.get('a/n')).toBe('1');
    await expect
      .poll(() => Object.fromEntries(mirror.entries()))
      .toEqual({ [second.key]: 'moved', n: '2' });
    await mirror.close();
  });

  story('tryLock takes a free lock, and leaves a held one alone', async (client) => {
    const inner = client.namespace('n/');
    await using lease = await client.lease(60);
    const all = await Promise.all([
      inner.tryLock('job'),
      inner.tryLock('job'),
      client.tryLock('n/job'),
    ]);
    const [winner, ...more] = all.filter((lock) => lock !== null);
    expect(more).toEqual([]);
    expect(await inner.tryLock('job', { lease })).toBeNull();
    expect((await client.txn().commit()).revision).toBe(winner?.revision);

    // A waiter's key is found by a call with its lease, which neither holds nor removes it.
    const waiting = inner.lock('job', { lease });
    await expect.poll(() => client.count(ALL)).toBe(2);
    expect(await inner.tryLock('job', { lease })).toBeNull();
    await winner?.release();
    const { revision } = await waiting;
    const again = await inner.tryLock('job', { lease });
    expect(again?.revision).toBe(revision);
    await again?.release();
    expect(await client.keys(ALL)).toEqual([]);
  });

  story('STM serializes concurrent transfers, and writes nothing if it throws', async (client) => {
    const transfer = () =>
      client.stm(async (stm) => {
        const [a, b] = await Promise.all([stm.get('a'), stm.get('b')]);
        expect(Number(a) + Number(b)).toBe(0);
        stm.put('a', `${Number(a) - 1}`);
        stm.put('b', `${Number(b) + 1}`);
        return stm.get('b');
      });
    expect((await Promise.all(Array.from({ length: 6 }, transfer))).sort()).toEqual([...'123456']);
    const failing = client.stm((stm) => {
      stm.delete('a');
      throw new Error('no');
    });
    await expect(failing).rejects.toThrow('no');
    expect(await client.getAll(ALL)).toEqual({ a: '-6', b: '6' });
  });

  story('a mirror applies a transaction as a whole', async (client) => {
    await client.put('a', '1');
    const states: unknown[] = [];
    const mirror = await client.mirror(ALL, { onChange: () => void states.push(mirror.entries()) });
    expect(mirror.get('a')).toBe('1');
    await client.txn().do(op.delete('a'), op.put('b', '1')).commit();
    await expect.poll(() => states).toEqual([[['b', '1']], [['b', '1']]]);
    await mirror.close();
    expect(() => mirror.get('b')).toThrow('the mirror is closed');
  });

  story('a lease can be renewed once', async (client) => {
    const lease = await client.lease(60, { keepAlive: false });
    await lease.renew();
    await client.rpc.leaseRevoke({ id: lease.id });
    await expect(lease.renew()).rejects.toBeInstanceOf(LeaseEndedError);
    expect(lease.signal.aborted).toBe(true);
  });

  describe('a holder', () => {
    story('learns that its key was deleted', async (client) => {
      const lock = await client.lock('job', { ttl: 600 });
      await client.delete(lock.key);
      await expect.poll(() => lock.signal.reason).toBeInstanceOf(LeaseEndedError);
    });

    story('with a shared lease has its own signal and can campaign again', async (client) => {
      await using lease = await client.lease(60);
      const first = await client.campaign('e', 'old', { lease });
      const stop = new AbortController();
      const abandoned = client.lock('e', { lease, signal: stop.signal });
      stop.abort();
      await expect(abandoned).rejects.toThrow();
      const second = await client.campaign('e', 'new', { lease });
      expect(await client.leader('e')).toMatchObject({
        value: 'new',
        createRevision: first.revision,
      });
      await second.release();
      expect([first, second, lease].map(({ signal }) => signal.aborted)).toEqual([
        true,
        true,
        false,
      ]);
    });

    story('makes a waiter time out and leave the queue', async (client) => {
      await using lock = await client.lock('job');
      await expect(client.lock('job', { timeoutMs: 100 })).rejects.toMatchObject({
        code: 'DEADLINE_EXCEEDED',
      });
      await expect.poll(() => client.keys(ALL)).toEqual([lock.key]);
    });

    story('is observed even if it queued before the last proclamation', async (client) => {
      const first = await client.campaign('e', 'a');
      const second = client.campaign('e', 'b');
      await expect.poll(() => client.count(ALL)).toBe(2);
      await first.proclaim('a2');
      const leaders = client.observe('e');
      expect((await leaders.next()).value?.value).toBe('a2');
      await first.release();
      expect((await leaders.next()).value?.value).toBe('b');
      await (await second).release();
    });
  });
}
