// The client's contract, as scenarios that must pass against any etcd: an in-memory member, and
// processes of both implementations in test/compat.
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import type { Condition } from '../../src/client/kv/txn.ts';
import {
  ClientError,
  CompactedError,
  connect,
  type EtcdClient,
  key,
  LeaseEndedError,
  op,
  type WatchEvent,
  type Watcher,
} from '../../src/index.ts';
import { recipeStories } from './recipe-stories.ts';

export interface Subject {
  readonly url: string;
  stop(): Promise<void>;
  /** Restarts the server with its data. */
  start(): Promise<void>;
  close(): Promise<void>;
}

async function take(watcher: Watcher, count: number): Promise<WatchEvent[]> {
  const events: WatchEvent[] = [];
  while (events.length < count) {
    const { value } = await watcher.next();
    if (value === undefined) break;
    events.push(value);
  }
  return events;
}

const told = (events: readonly WatchEvent[]): string[] =>
  events.map(({ type, key: name, value }) => `${type} ${name} ${value}`.trim());

export function clientStories(name: string, open: () => Promise<Subject>): void {
  describe(name, () => {
    let subject: Subject;
    let client: EtcdClient;

    beforeAll(async () => {
      subject = await open();
      client = connect(subject.url);
    });

    afterAll(async () => {
      await client?.close();
      await subject?.close();
    });

    beforeEach(async () => {
      await client.delete({ prefix: '' });
    });

    recipeStories(() => client);

    describe('keys', () => {
      it('are put, read and deleted as text', async () => {
        const { revision } = await client.put('greeting', 'hello');
        expect(await client.get('greeting')).toBe('hello');
        expect(await client.find('greeting')).toMatchObject({
          key: 'greeting',
          value: 'hello',
          createRevision: revision,
          modRevision: revision,
          version: 1,
          lease: 0n,
        });
        const { previous } = await client.put('greeting', 'bye', { previous: true });
        expect(previous?.value).toBe('hello');
        expect(await client.get('greeting', { revision })).toBe('hello');
        expect(await client.delete('greeting', { previous: true })).toMatchObject({
          deleted: 1,
          previous: [{ value: 'bye' }],
        });
        expect(await client.get('greeting')).toBeNull();
      });

      it('may be any bytes', async () => {
        const bytes = Uint8Array.of(0, 0xff, 0x80, 0);
        await client.put(bytes, bytes);
        const found = await client.find(bytes);
        expect(found?.keyBytes).toEqual(Buffer.from(bytes));
        expect(Buffer.from(found?.bytes ?? [])).toEqual(Buffer.from(bytes));
        expect(await client.count({ prefix: Uint8Array.of(0, 0xff) })).toBe(1);
        // The prefix 0xff has no successor, so its range has no upper bound.
        expect(await client.count({ prefix: Uint8Array.of(0xff) })).toBe(0);
      });

      it('are found by prefix and by range', async () => {
        for (const name of ['a/1', 'a/2', 'b', 'c']) await client.put(name, name.toUpperCase());
        expect(await client.getAll({ prefix: 'a/' })).toEqual({ 'a/1': 'A/1', 'a/2': 'A/2' });
        expect(await client.getAll({ from: 'a/2', to: 'c' })).toEqual({ 'a/2': 'A/2', b: 'B' });
        expect(await client.count({ from: 'b' })).toBe(2);
        expect(await client.count({ prefix: '' })).toBe(4);
        expect(() => client.watch({ from: 'b', to: 'a' })).toThrow('`to` must come after `from`');
      });

      it('are paginated at one revision', async () => {
        for (let i = 10; i < 35; i++) await client.put(`k${i}`, 'old');
        const seen: string[] = [];
        for await (const { key: name, value } of client.range({ prefix: 'k' }, { pageSize: 10 })) {
          // All pages are read at one revision, so these changes must not appear.
          if (seen.length === 0) {
            await client.put('k34', 'new');
            await client.delete('k20');
          }
          seen.push(`${name} ${value}`);
        }
        expect(seen).toEqual(Array.from({ length: 25 }, (_, i) => `k${i + 10} old`));
      });
    });

    describe('a transaction', () => {
      it('runs the success or the failure branch, with typed results', async () => {
        const claim = (who: string) =>
          client
            .txn()
            .if(key('leader').isMissing())
            .do(op.put('leader', who), op.range({ prefix: 'lead' }))
            .else(op.get('leader'))
            .commit();
        const first = await claim('one');
        expect(first.succeeded && first.results[1].map(({ value }) => value)).toEqual(['one']);
        const second = await claim('two');
        expect(!second.succeeded && second.results[0]?.value).toBe('one');
      });

      it('compares values, versions and revisions', async () => {
        const { revision } = await client.put('a', '5');
        const holds = async (...conditions: readonly Condition[]) =>
          (
            await client
              .txn()
              .if(...conditions)
              .commit()
          ).succeeded;
        const a = key('a');
        expect(await holds(a.exists(), a.value('=', '5'), a.modRevision('=', revision))).toBe(true);
        expect(await holds(a.value('<', '5'))).toBe(false);
        expect(await holds(a.version('>', 1))).toBe(false);
        expect(await holds(a.createRevision('!=', 0), a.lease('=', 0n))).toBe(true);
      });
    });

    describe('an error', () => {
      it("has etcd's code and text, and says what to do", async () => {
        const error = await client.put('a', 'b', { lease: 7n }).catch((thrown: unknown) => thrown);
        expect(error).toBeInstanceOf(ClientError);
        expect(error).toMatchObject({
          code: 'NOT_FOUND',
          text: 'etcdserver: requested lease not found',
          isOutcomeUnknown: false,
        });
        expect(String(error)).toContain('grant a new one with `client.lease`');
      });

      it('is the abort reason if the signal aborts', async () => {
        const reason = new Error('changed my mind');
        await expect(client.get('a', { signal: AbortSignal.abort(reason) })).rejects.toBe(reason);
      });
    });

    describe('a watch', () => {
      it('delivers events in order', async () => {
        await using watcher = client.watch({ prefix: 'w/' }, { previous: true });
        await watcher.ready();
        await client.put('w/1', 'a');
        await client.put('other', 'x');
        await client.put('w/1', 'b');
        await client.delete({ prefix: 'w/' });
        const events = await take(watcher, 3);
        expect(told(events)).toEqual(['put w/1 a', 'put w/1 b', 'delete w/1']);
        expect(events.map(({ previous }) => previous?.value)).toEqual([undefined, 'a', 'b']);
      });

      it('resumes after a server restart', async () => {
        await using watcher = client.watch({ prefix: 'w/' });
        await watcher.ready();
        await client.put('w/1', 'a');
        expect(told(await take(watcher, 1))).toEqual(['put w/1 a']);
        await subject.stop();
        await subject.start();
        // Another client's changes, which the watch may only learn of afterwards.
        await using other = connect(subject.url);
        await other.put('w/2', 'b');
        await other.put('w/3', 'c');
        expect(told(await take(watcher, 2))).toEqual(['put w/2 b', 'put w/3 c']);
      });

      it('loses and repeats nothing while the server dies under writes', async () => {
        await using watcher = client.watch({ prefix: 'w/' });
        await watcher.ready();
        const { revision } = await client.put('w/first', '');
        let isWriting = true;
        const writers = [1, 2, 3].map(async (writer) => {
          for (let i = 0; isWriting; i++) {
            // A failed put has an unknown outcome. The store's history shows whether it was
            // applied.
            await client.put(`w/${writer}`, `${i}`).catch((error: unknown) => {
              expect(error).toBeInstanceOf(ClientError);
            });
          }
        });
        for (let restarts = 0; restarts < 3; restarts++) {
          await client.put('w/before', `${restarts}`);
          await subject.stop();
          await subject.start();
          await client.put('w/after', `${restarts}`);
        }
        isWriting = false;
        await Promise.all(writers);
        const { revision: last } = await client.put('w/last', '');
        const eventsOf = async (source: Watcher): Promise<string[]> => {
          const seen: string[] = [];
          for await (const { key: name, value, modRevision } of source) {
            seen.push(`${modRevision} ${name} ${value}`);
            if (modRevision === last) break;
          }
          return seen;
        };
        const seen = await eventsOf(watcher);
        expect(seen).toEqual(await eventsOf(client.watch({ prefix: 'w/' }, { from: revision })));
        expect(seen).toHaveLength(last - revision + 1);
      });

      it('replays history, and reports compaction', async () => {
        const { revision } = await client.put('w/1', 'a');
        const { revision: last } = await client.put('w/1', 'b');
        await using past = client.watch('w/1', { from: revision });
        expect(told(await take(past, 2))).toEqual(['put w/1 a', 'put w/1 b']);
        await client.compact(last);
        const error = await client
          .watch('w/1', { from: revision })
          .next()
          .catch((thrown: unknown) => thrown);
        expect(error).toBeInstanceOf(CompactedError);
        expect(error).toMatchObject({ compactRevision: last });
      });

      it('ends when it is closed, and with the reason when it is aborted', async () => {
        const watcher = client.watch('w');
        await watcher.ready();
        const waiting = watcher.next();
        await watcher.close();
        expect(await waiting).toEqual({ done: true, value: undefined });

        const stop = new AbortController();
        const aborted = client.watch('w', { signal: stop.signal });
        await aborted.ready();
        const next = aborted.next();
        stop.abort(new Error('enough'));
        await expect(next).rejects.toThrow('enough');
      });
    });

    describe('a lease', () => {
      it('is kept alive, and its keys are deleted with it', async () => {
        const lease = await client.lease(1);
        await client.put('l', 'x', { lease });
        // The lease must outlive its TTL, as measured by the server.
        await using watcher = client.watch('l');
        await watcher.ready();
        const renewedUntil = Date.now() + 2500;
        while (Date.now() < renewedUntil) {
          const { ttl } = await client.rpc.leaseTimeToLive({ id: lease.id });
          expect(ttl).toBeGreaterThanOrEqual(0);
          await new Promise((resolve) => setTimeout(resolve, 100));
        }
        expect(await client.get('l')).toBe('x');
        expect(lease.signal.aborted).toBe(false);
        await lease.revoke();
        expect(lease.signal.aborted).toBe(true);
        expect(told(await take(watcher, 1))).toEqual(['delete l']);
      });

      it('signals its loss', async () => {
        await using lease = await client.lease(1);
        await client.rpc.leaseRevoke({ id: lease.id });
        await new Promise((resolve) => lease.signal.addEventListener('abort', resolve));
        expect(lease.signal.reason).toBeInstanceOf(LeaseEndedError);
      });
    });

    describe('a lock', () => {
      it('is exclusive, and granted in request order', async () => {
        await using other = connect(subject.url);
        const order: string[] = [];
        const first = await client.lock('backup');
        const waiting = [other, client].map(async (who, i) => {
          // Join the queue in a fixed order.
          while ((await client.count({ prefix: 'backup/' })) < i + 1) {}
          await using lock = await who.lock('backup');
          const fenced = await who
            .txn()
            .if(lock.isHeld())
            .do(op.put('fenced', `${i}`))
            .commit();
          order.push(`${i} ${fenced.succeeded}`);
        });
        while ((await client.count({ prefix: 'backup/' })) < 3) {}
        expect(order).toEqual([]);
        await first.release();
        await Promise.all(waiting);
        expect(order).toEqual(['0 true', '1 true']);
        expect(await client.count({ prefix: 'backup/' })).toBe(0);
      });

      it('stops waiting when the caller gives up', async () => {
        await using lock = await client.lock('backup');
        const signal = AbortSignal.timeout(100);
        await expect(client.lock('backup', { signal })).rejects.toMatchObject({
          name: 'TimeoutError',
        });
        // The waiter's key is deleted, and the holder's remains.
        expect(Object.keys(await client.getAll({ prefix: 'backup/' }))).toEqual([lock.key]);
      });

      it("excludes clients of the server's Lock service", async () => {
        const lock = await client.lock('backup');
        const theirs = client.rpc.lock({ name: 'backup' });
        while ((await client.count({ prefix: 'backup/' })) < 2) {}
        await lock.release();
        await client.rpc.unlock({ key: (await theirs).key });
      });
    });

    it('an election has one leader, and observers are notified', async () => {
      const seen: string[] = [];
      const observed = (async () => {
        for await (const { value } of client.observe('main')) {
          seen.push(value);
          if (value === 'b') return;
        }
      })();
      const toldOf = (...values: string[]) => expect.poll(() => seen).toEqual(values);
      expect(await client.leader('main')).toBeNull();
      const a = await client.campaign('main', 'a');
      expect((await client.leader('main'))?.value).toBe('a');
      await toldOf('a');
      await a.proclaim('a, moved');
      await toldOf('a', 'a, moved');
      const next = client.campaign('main', 'b');
      await a.release();
      const b = await next;
      expect(b.revision).toBeGreaterThan(a.revision);
      await observed;
      expect(seen).toEqual(['a', 'a, moved', 'b']);
      await expect(a.proclaim('too late')).rejects.toBeInstanceOf(LeaseEndedError);
      await b.release();
    });

    it('the cluster and maintenance APIs work', async () => {
      const [member] = await client.cluster.members();
      expect(member).toMatchObject({ isLearner: false });
      const status = await client.maintenance.status(subject.url);
      expect(status).toMatchObject({ leader: member?.id, memberId: member?.id, errors: [] });
      const learner = await client.cluster.add(['http://127.0.0.1:9'], { isLearner: true });
      expect((await client.cluster.members()).map(({ id }) => id)).toContain(learner.id);
      await client.cluster.remove(learner.id);
      expect(await client.cluster.members()).toHaveLength(1);

      expect(await client.maintenance.alarms()).toEqual([]);
      await client.maintenance.defragment(subject.url);
      const chunks: Uint8Array[] = [];
      for await (const chunk of client.maintenance.snapshot()) chunks.push(chunk);
      // A snapshot is a bbolt file, with its magic number in the first page and a hash at the end.
      const file = Buffer.concat(chunks);
      expect(file.readUInt32LE(16)).toBe(0xed0cdaed);
      expect(file.length % 512).toBe(32);
    });

    // This test comes last, because enabling authentication would break the others.
    it('roles are enforced, and tokens are renewed', async () => {
      const { auth } = client;
      await auth.addUser('root', 'secret');
      await auth.addRole('root');
      await auth.grantRole('root', 'root');
      await auth.addUser('reader', 'pass');
      await auth.addRole('read-a');
      await auth.grantPermission('read-a', 'read', { prefix: 'a/' });
      await auth.grantRole('reader', 'read-a');
      expect(await auth.permissions('read-a')).toEqual([{ type: 'read', from: 'a/', to: 'a0' }]);
      await client.put('a/1', 'x');
      // These clients are created before authentication is enabled.
      await using root = connect(subject.url, { username: 'root', password: 'secret' });
      await using reader = connect(subject.url, { username: 'reader', password: 'pass' });
      expect(await reader.get('a/1')).toBe('x');
      await auth.enable();
      try {
        await expect(client.get('a/1')).rejects.toThrow('Pass `username` and `password`');
        expect(await reader.get('a/1')).toBe('x');
        await expect(reader.put('a/1', 'y')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' });
        await expect(reader.watch('b').next()).rejects.toMatchObject({ code: 'PERMISSION_DENIED' });
        // Changing a password invalidates the user's tokens.
        await using watcher = reader.watch({ prefix: 'a/' });
        await watcher.ready();
        await root.auth.changePassword('root', 'secret');
        await root.put('a/1', 'z');
        expect(told(await take(watcher, 1))).toEqual(['put a/1 z']);
        await using wrong = connect(subject.url, { username: 'root', password: 'wrong' });
        await expect(wrong.get('a/1')).rejects.toThrow('Check `username` and `password`');
      } finally {
        await root.auth.disable();
      }
      expect(await client.get('a/1')).toBe('z');
    });

    it('every RPC can be called directly', async () => {
      await client.put('a', 'b');
      expect((await client.rpc.status()).version).toMatch(/^3\./);
      const { count } = await client.rpc.range({ key: '\0', rangeEnd: '\0' });
      expect(count).toBe(1);
      const keepAlives = client.rpc.leaseKeepAlives([{ id: 1n }, { id: 2n }]);
      const ids: bigint[] = [];
      for await (const { id, ttl } of keepAlives) ids.push(id, BigInt(ttl));
      expect(ids).toEqual([1n, 0n, 2n, 0n]);
    });
  });
}
