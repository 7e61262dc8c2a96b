// The client's guarantees when a member crashes mid-call, for each kind of call: reads succeed,
// acknowledged writes persist, and an unknown outcome is reported as such.
import { setTimeout as pause } from 'node:timers/promises';
import { expect } from 'vitest';
import { ClientError, type EtcdClient, key, op, type Watcher } from '../../src/index.ts';

const PAIRS = 40;
/** How many calls of each kind must return before, between and after the faults. */
const CALLS = 2;

/** Asserts that a failed write is reported as unsent, or as having an unknown outcome. */
function expectWriteError(error: unknown): void {
  expect(error).toBeInstanceOf(ClientError);
  const { isUnsent, isOutcomeUnknown } = error as ClientError;
  expect(isUnsent || isOutcomeUnknown, String(error)).toBe(true);
}

/** One kind of call, which is made in a loop. Its results are checked at the end. */
interface Kind {
  call(round: number): Promise<void>;
  check?(): Promise<void>;
}

function kinds(client: EtcdClient, other: EtcdClient): Readonly<Record<string, Kind>> {
  const [written, deleted]: [string[], string[]] = [[], []];
  const counted = { done: 0, unknown: 0 };
  let holders = 0;
  return {
    get: {
      call: async () => expect(await client.get('page/10')).toBe('x'),
    },
    range: {
      async call() {
        const found = await client.getAll({ prefix: 'page/' }, { pageSize: 7 });
        expect(Object.keys(found)).toHaveLength(PAIRS);
      },
    },
    put: {
      async call(round) {
        await client
          .put(`put/${round}`, 'x')
          .then(() => written.push(`put/${round}`), expectWriteError);
      },
      async check() {
        const found = await client.getAll({ prefix: 'put/' });
        expect(written.filter((name) => found[name] !== 'x')).toEqual([]);
      },
    },
    'put that may be repeated': {
      call: async () => void (await client.put('again', 'x', { repeatable: true })),
    },
    delete: {
      async call(round) {
        await client.put(`delete/${round}`, 'x', { repeatable: true });
        const ended = client.delete(`delete/${round}`);
        await ended.then(() => deleted.push(`delete/${round}`), expectWriteError);
      },
      async check() {
        const found = await client.getAll({ prefix: 'delete/' });
        expect(deleted.filter((name) => name in found)).toEqual([]);
      },
    },
    txn: {
      async call() {
        const found = await client.find('count');
        const next = String(Number(found?.value ?? 0) + 1);
        const isSame = key('count').modRevision('=', found?.modRevision ?? 0);
        const ended = client.txn().if(isSame).do(op.put('count', next)).commit();
        await ended.then(
          ({ succeeded }) => {
            // An earlier attempt with an unknown outcome may have been applied late.
            expect(succeeded || counted.unknown > 0).toBe(true);
            if (succeeded) counted.done++;
          },
          (error: unknown) => {
            expectWriteError(error);
            counted.unknown++;
          },
        );
      },
      async check() {
        const count = Number(await client.get('count'));
        expect(count).toBeGreaterThanOrEqual(counted.done);
        expect(count).toBeLessThanOrEqual(counted.done + counted.unknown);
      },
    },
    stm: {
      async call() {
        const increment = client.stm(async (stm) => {
          const [a, b] = [await stm.get('stm/a'), await stm.get('stm/b')];
          expect(a).toBe(b);
          for (const name of ['stm/a', 'stm/b']) stm.put(name, String(Number(a) + 1));
        });
        await increment.catch(expectWriteError);
      },
    },
    watch: {
      async call() {
        await using watcher = client.watch('page/10', { from: 1 });
        expect((await watcher.next()).value?.value).toBe('x');
      },
    },
    lock: {
      async call() {
        const hold = async (who: EtcdClient): Promise<void> => {
          const lock = await who.lock('lock');
          expect(++holders).toBe(1);
          expect(lock.signal.aborted).toBe(false);
          holders--;
          await lock.release();
        };
        await Promise.all([hold(client), hold(other)]);
      },
    },
    lease: {
      async call() {
        const lease = await client.lease(30);
        await lease.renew();
        await lease.revoke();
      },
    },
    snapshot: {
      async call() {
        let bytes = 0;
        try {
          for await (const chunk of client.maintenance.snapshot()) bytes += chunk.length;
        } catch (error) {
          expect(error).toBeInstanceOf(ClientError);
          return;
        }
        // A snapshot consists of whole pages and a SHA-256 hash.
        expect(bytes % 512).toBe(32);
      },
    },
  };
}

async function eventsThrough(watcher: Watcher, last: number): Promise<readonly string[]> {
  const seen: string[] = [];
  for await (const { type, key: name, modRevision } of watcher) {
    seen.push(`${modRevision} ${type} ${name}`);
    if (modRevision === last) break;
  }
  return seen;
}

/** Runs each kind of call in a loop during each of the faults, then checks what they did. */
export async function callsDuring(
  client: EtcdClient,
  other: EtcdClient,
  faults: readonly ((atWork: () => Promise<void>) => Promise<void>)[],
  restMs = 0,
): Promise<void> {
  await client
    .txn()
    .do(...Array.from({ length: PAIRS }, (_, i) => op.put(`page/${10 + i}`, 'x')))
    .commit();
  await using session = await client.lease(60);
  const { revision } = await client.put('session', 'x', { lease: session });
  const watcher = client.watch({ prefix: '' }, { from: revision });
  await watcher.ready();

  let isOver = false;
  const all = Object.entries(kinds(client, other));
  const rounds = all.map(() => 0);
  const working = all.map(async ([kind, { call }], i) => {
    for (let round = 0; !isOver; round++) {
      await call(round).catch((cause: unknown) => {
        throw new Error(`${kind}, call ${round}`, { cause });
      });
      rounds[i] = round;
      if (restMs > 0) await pause(restMs);
    }
  });
  const failed = Promise.all(working);
  const atWork = async (): Promise<void> => {
    const before = [...rounds];
    const isMoving = () => rounds.every((round, i) => round >= (before[i] ?? 0) + CALLS);
    while (!isMoving()) await Promise.race([failed, pause(5)]);
  };
  try {
    await atWork();
    for (const fault of faults) {
      await fault(atWork);
      await atWork();
    }
  } finally {
    isOver = true;
  }
  await failed;

  for (const [, { check }] of all) await check?.();
  expect(session.signal.aborted).toBe(false);
  expect(await client.get('session')).toBe('x');
  const { revision: last } = await client.put('last', '', { repeatable: true });
  const seen = await eventsThrough(watcher, last);
  expect(seen).toEqual(await eventsThrough(client.watch({ prefix: '' }, { from: revision }), last));
}
