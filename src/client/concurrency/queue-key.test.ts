// A contender holds a lock only while it knows that its key is the oldest, and leaves no key behind.
import { describe, expect, it } from 'vitest';
import {
  at,
  change,
  EOF,
  outcomeOf,
  pair,
  scriptedClient,
} from '../../../test/support/scripted-client.ts';
import { must } from '../../base/assert.ts';
import { errors } from '../../base/errors.ts';
import { FilterType, SortOrder, SortTarget } from '../../codec/gen/etcdserverpb.ts';

const CREATED = { created: true };
const COMPACTED = { canceled: true, compactRevision: 8 };
const DENIED = { canceled: true, cancelReason: errors.permissionDenied.message };
const BACKGROUND = { 'etcd-node-background': 'true' };
const LOST = { text: 'l/7 was deleted, or its lease has expired' };
const ownKey = (createRevision: number, value = '') => pair('l/7', 9, value, { createRevision });
const ifCreatedAt = (value: number) => ({
  compare: [{ key: 'l/7', targetUnion: { case: 'createRevision', value } }],
});
const deletionOf = (revision: number) => [
  { ...ifCreatedAt(revision), success: [{ request: { case: 'requestDeleteRange' } }] },
];

/** The response to a transaction whose branch reads `kvs`. */
function txn(succeeded: boolean, ...kvs: Uint8Array[]) {
  const value = { header: null, kvs, more: false, count: 0 };
  return { succeeded, responses: [{ response: { case: 'responseRange', value } }] };
}

/** Begins to lock `l` with the lease 7, which is the lock's own or the caller's. */
async function contender(owner: 'own' | 'shared', timeoutMs?: number) {
  const scripted = scriptedClient();
  const { client, next } = scripted;
  const grant = async () => (await next('LeaseGrant')).reply({ id: 7n, ttl: 600 });
  const [lease] = owner === 'own' ? [] : await Promise.all([client.lease(600), grant()]);
  const locking = outcomeOf(client.lock('l', { lease, timeoutMs }));
  if (owner === 'own') await grant();
  return { ...scripted, lease, locking, entry: await next('Txn') };
}

async function holder(owner: 'own' | 'shared') {
  const scripted = await contender(owner, 100);
  await scripted.entry.reply(txn(true));
  await (await scripted.next('Txn')).reply(txn(true));
  const watch = await scripted.next('Watch');
  expect(watch.requests).toMatchObject([
    { key: 'l/7', startRevision: 6, filters: [FilterType.NOPUT], isBackground: true },
  ]);
  await watch.send(CREATED);
  return { ...scripted, watch, hold: must(scripted.locking.value, 'the lock is held') };
}

describe('a client waiting for a lock', () => {
  it.each([true, false])(
    'rechecks the queue after each wait, and acquires the lock only if its own key exists (exists: %s)',
    async (exists) => {
      const { entry, locking, calls, next } = await contender('own');
      await entry.reply(txn(true));
      const value = {
        key: 'l/',
        rangeEnd: 'l0',
        maxCreateRevision: 4,
        maxModRevision: 0,
        limit: 1,
        keysOnly: true,
        serializable: false,
        sortTarget: SortTarget.CREATE,
        sortOrder: SortOrder.DESCEND,
      };
      for (const end of [COMPACTED, change('l/1', 9, null)]) {
        const check = await next('Txn');
        expect(check.requests).toMatchObject([
          { ...ifCreatedAt(5), success: [{ request: { value } }] },
        ]);
        await check.reply({ ...txn(true, pair('l/1', 2)), ...at(7) });
        const watch = await next('Watch', 20_000);
        await watch.send(CREATED);
        expect([watch.requests, calls]).toMatchObject([[{ key: 'l/1', startRevision: 8 }], []]);
        await watch.send(end);
        expect(locking).toStrictEqual({});
      }
      await (await next('Txn')).reply(txn(exists));
      await next(exists ? 'Watch' : 'LeaseRevoke', 500);
      expect(locking).toMatchObject(
        exists ? { value: { key: 'l/7', revision: 5 } } : { error: LOST },
      );
    },
  );

  it('retries its cleanup after a timeout until it has deleted the key that its delayed request created', async () => {
    const { locking, calls, next, wait } = await contender('shared', 100);
    const first = await next('Txn', 599);
    expect([first.metadata, locking]).toStrictEqual([{}, {}]);
    await first.end(errors.tooManyRequests);
    expect(locking.error).toMatchObject({ code: 'DEADLINE_EXCEEDED' });
    const second = await next('Txn', 1000);
    expect(second).toMatchObject({ atMs: 1599, metadata: BACKGROUND });
    await second.reply(txn(true));
    const watch = await next('Watch');
    expect(watch.requests).toMatchObject([{ filters: [FilterType.NODELETE] }]);
    await watch.send(CREATED, change('l/7', 9));
    await (await next('Txn')).reply(txn(false, ownKey(9)));
    const last = await next('Txn', 20_000);
    expect(last.requests).toMatchObject(deletionOf(9));
    await last.reply(txn(true));
    await wait(5000);
    expect(calls).toEqual([]);
  });

  it.each(['ends', 'locks again'])(
    'cancels the cleanup of a timed-out attempt when the lease %s',
    async (how) => {
      const { client, lease, next } = await contender('shared', 100);
      const removal = await next('Txn', 100);
      outcomeOf<unknown>(
        how === 'ends' ? must(lease, 'a lease').revoke() : client.lock('l', { lease }),
      );
      await next(how === 'ends' ? 'LeaseRevoke' : 'Txn');
      expect(removal.isCancelled).toBe(true);
    },
  );

  it('sends no cleanup request if the server refused its request to join the queue', async () => {
    const { entry, locking, calls } = await contender('shared');
    await entry.end(errors.permissionDenied);
    expect([locking.error, calls]).toMatchObject([{ code: 'PERMISSION_DENIED' }, []]);
  });
});

describe('the holder of a lock or leadership', () => {
  it.each([
    [COMPACTED, 0],
    [DENIED, 250],
  ])(
    'checks that its key exists after the watch on that key ends with the response %j',
    async (end, ms) => {
      const { hold, watch, next } = await holder('own');
      await watch.send(end);
      const check = await next('Txn', 20_000);
      expect(check).toMatchObject({ atMs: ms, requests: [ifCreatedAt(5)], metadata: BACKGROUND });
      await check.reply({ succeeded: true, ...at(9) });
      const again = await next('Watch');
      expect([again.requests, hold.signal.aborted]).toMatchObject([[{ startRevision: 10 }], false]);
      await again.send(CREATED, end);
      await (await next('Txn', ms)).reply({ succeeded: false });
      expect(hold.signal.reason).toMatchObject(LOST);
      expect(await next('LeaseRevoke', 9999)).toMatchObject({
        metadata: BACKGROUND,
        isCancelled: false,
      });
    },
  );

  it('aborts its signal and deletes its key if checking the key fails', async () => {
    const { hold, watch, next } = await holder('shared');
    await watch.send(COMPACTED);
    await (await next('Txn')).end(errors.permissionDenied);
    expect(hold.signal.reason).toMatchObject({ code: 'PERMISSION_DENIED' });
    expect((await next('Txn')).requests).toMatchObject(deletionOf(5));
  });

  it("aborts its signal if the store's revision goes backwards", async () => {
    const { hold, watch, next } = await holder('own');
    await watch.end(EOF);
    await (await next('Watch', 25)).send({ ...CREATED, ...at(2) });
    await (await next('Range')).reply(at(2));
    expect(hold.signal.reason).toMatchObject({ name: 'RevisionRollbackError' });
  });

  it('aborts its signal as soon as its lease may have expired', async () => {
    const { hold, clock, wait } = await holder('own');
    clock.stall(600_000);
    await wait(0);
    expect(String(hold.signal.reason)).toContain('not renewed in time');
  });

  it('does not delete its lost key if another process has recreated that key', async () => {
    const { hold, watch, calls, next } = await holder('shared');
    await watch.send(change('l/7', 6, null));
    expect(hold.signal.reason).toMatchObject(LOST);
    await (await next('Txn')).reply(txn(false, ownKey(9)));
    expect(calls).toEqual([]);
  });

  it.each([
    ['own', 'release', 'LeaseRevoke'],
    ['own', Symbol.asyncDispose, 'LeaseRevoke'],
    ['shared', 'release', 'Txn'],
    ['shared', Symbol.asyncDispose, 'Txn'],
  ] as const)(
    'with its %s lease aborts its signal as soon as %s is called',
    async (owner, method, name) => {
      const { hold, calls, next, wait } = await holder(owner);
      const released = outcomeOf(hold[method]());
      expect(hold.signal.reason).toMatchObject({ text: 'l/7 was released' });
      const call = await next(name);
      await call.end(errors.permissionDenied);
      await wait(5000);
      expect([Object.keys(released), call.metadata, calls]).toEqual([
        [method === 'release' ? 'error' : 'value'],
        {},
        [],
      ]);
    },
  );

  it.each([
    ['succeeds if an earlier attempt was applied', ownKey(5, 'new'), { value: undefined }],
    ['fails if the key was created again', ownKey(8, 'new'), { error: LOST }],
    ['shares one timeout among its attempts', ownKey(5), { error: { code: 'DEADLINE_EXCEEDED' } }],
  ])('has a proclaim() that %s', async (_, found, expected) => {
    const { hold, next, wait } = await holder('own');
    const proclaimed = outcomeOf(hold.proclaim('new', { timeoutMs: 100 }));
    await (await next('Txn')).end(EOF);
    await (await next('Txn', 50)).reply(txn(false, found));
    await wait(50);
    expect(proclaimed).toMatchObject(expected);
  });
});
