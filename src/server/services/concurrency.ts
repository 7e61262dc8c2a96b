/**
 * The Lock and Election services, which run the recipes of etcd's client library on the server. A
 * candidate owns the key `<name>/<lease in hex>`. The key with the lowest create revision under
 * `<name>/` holds the lock or leads. Clients that run the recipes themselves interoperate.
 */

import { must } from '../../base/assert.ts';
import { Code, EtcdError, errors, expectEtcdError } from '../../base/errors.ts';
import type { ResponseMemory } from '../../base/flow/response-memory.ts';
import { WatcherQueue } from '../../base/flow/watcher-queue.ts';
import type { Stop } from '../../base/ports.ts';
import {
  EMPTY_BYTES,
  EMPTY_KEY,
  hexId,
  type Key,
  type LeaseId,
  NO_LEASE,
  type Revision,
} from '../../base/types.ts';
import {
  type Compare,
  CompareResult,
  CompareTarget,
  type RangeRequest,
  type RequestOp,
  type ResponseHeader,
  SortOrder,
  SortTarget,
  type TxnResponse,
} from '../../codec/gen/etcdserverpb.ts';
import type { Election, Lock } from '../../codec/gen/methods.ts';
import type { LeaderKey, LeaderResponse } from '../../codec/gen/v3electionpb.ts';
import {
  createRevisionOf,
  type EncodedKeyValue,
  keyOf,
  valueBytesOf,
} from '../../codec/key-value.ts';
import type { Behavior } from '../../config/behavior.ts';
import type { Event } from '../../mvcc/event.ts';
import { readOptions } from '../../mvcc/range.ts';
import { bytesOf } from '../../mvcc/recent-events.ts';
import type { Watcher, WatchSink } from '../../mvcc/watcher.ts';
import type { View } from '../../replica/apply/state-machine.ts';
import {
  type Access,
  type Caller,
  keepingWrites,
  LOCAL_CALLER,
  ReadPermission,
} from '../calls/access.ts';
import type { Output, Service } from '../calls/rpc.ts';
import type { Kv } from './kv.ts';
import type { LeaseService } from './lease.ts';

interface ConcurrencyDeps extends Pick<Behavior, 'leavesLockQueue' | 'rescuesWrites'> {
  readonly kv: Kv;
  readonly lease: LeaseService;
  readonly hub: View['hub'];
  readonly access: Access;
  readonly responses: ResponseMemory;
}

/**
 * Removes the key of a failed Lock or Campaign call. If the removal fails too, the key is deleted
 * when its lease expires. etcd attempts the removal without credentials, which fails while auth is
 * enabled. For `Campaign`, etcd attempts it only after a cancellation.
 */
async function leaveQueue(
  { access, leavesLockQueue }: ConcurrencyDeps,
  caller: Caller,
  isTriedByEtcd: boolean,
  remove: (caller: Caller) => Promise<unknown>,
): Promise<void> {
  if ((access.enabled || !isTriedByEtcd) && !leavesLockQueue) return;
  await remove(keepingWrites(caller)).catch(expectEtcdError);
}

/**
 * Wraps a handler so that every `EtcdError` but Canceled gets the code Unknown. etcd's Lock and
 * Election services call an in-process client, which loses the codes in the same way.
 */
function withClientErrors<A extends unknown[], T>(
  run: (...given: A) => Promise<T>,
): (...given: A) => Promise<T> {
  return (...given) =>
    run(...given).catch((error: unknown) => {
      const keepsCode = !(error instanceof EtcdError) || error.code === Code.CANCELED;
      throw keepsCode ? error : new EtcdError(Code.UNKNOWN, error.message);
    });
}

export function createLock(deps: ConcurrencyDeps): Service<typeof Lock> {
  const { kv } = deps;

  async function unlock(key: Key, caller: Caller) {
    const { header } = await kv.deleteRange({ key, rangeEnd: EMPTY_KEY, prevKv: false }, caller);
    return { header };
  }

  return {
    lock: withClientErrors(async ({ name, lease }, caller = LOCAL_CALLER) => {
      const prefix = prefixOf(name);
      const own = await enqueue(
        deps,
        { name, lease, value: EMPTY_BYTES, readsFirst: true },
        caller,
      );
      const { header, key, revision } = own;
      if (own.isFirst) return { header, key };
      const held = await waitDeletes(deps, prefix, revision - 1, caller)
        .then(() => kv.range(rangeRequest(key), caller))
        .catch(async (error: unknown) => {
          await leaveQueue(deps, caller, true, (late) => unlock(key, late));
          throw error;
        });
      if (held.kvs.length === 0) throw errors.sessionExpired;
      return { header: held.header, key };
    }),

    unlock: withClientErrors(({ key }, caller = LOCAL_CALLER) => unlock(key, caller)),
  };
}

interface ElectionService extends Service<typeof Election> {
  /** Fails the Observe streams whose user has lost read permission. Called periodically. */
  tick(): void;
}

export function createElection(deps: ConcurrencyDeps): ElectionService {
  const { kv, access } = deps;
  const observers = new Set<Observer>();

  /** Executes `op` only if the leader key still has the create revision `rev`. */
  async function asLeader({ key, rev }: LeaderKey, op: RequestOp, caller: Caller) {
    const compare = [createRevisionIs(key, rev)];
    return kv.txn({ compare, success: [op], failure: [] }, caller);
  }

  async function proclaim(leader: LeaderKey | null, value: Uint8Array, caller: Caller) {
    if (leader === null) throw errors.leaderFieldMissing;
    const done = await asLeader(leader, putOp(leader.key, value, leader.lease), caller);
    if (!done.succeeded) throw errors.electionNotLeader;
    return { header: done.header };
  }

  /** As in etcd, resigning succeeds even if leadership was already lost. */
  async function resign(leader: LeaderKey | null, caller: Caller) {
    if (leader === null) throw errors.leaderFieldMissing;
    const { header } = await asLeader(leader, deleteOp(leader.key), caller);
    return { header };
  }

  return {
    campaign: withClientErrors(async ({ name, lease, value }, caller = LOCAL_CALLER) => {
      const own = await enqueue(deps, { name, lease, value, readsFirst: false }, caller);
      const { header, key, revision: rev } = own;
      const leader: LeaderKey = { name, key, rev, lease: own.lease };
      try {
        if (own.hasOtherValue) await proclaim(leader, value, caller);
        await waitDeletes(deps, prefixOf(name), rev - 1, caller);
      } catch (error) {
        // `resign` compares the create revision, so it does not delete a key that was recreated.
        await leaveQueue(deps, caller, caller.cancelled, (late) => resign(leader, late));
        throw error;
      }
      return { header, leader };
    }),

    proclaim: withClientErrors(({ leader, value }, caller = LOCAL_CALLER) =>
      proclaim(leader, value, caller),
    ),

    resign: withClientErrors(({ leader }, caller = LOCAL_CALLER) => resign(leader, caller)),

    leader: withClientErrors(async ({ name }, caller) => {
      const found = await kv.range(firstCreated(prefixOf(name)), caller);
      const [pair] = found.kvs;
      if (pair === undefined) throw errors.electionNoLeader;
      return { header: found.header, kv: pair };
    }),

    observe: withClientErrors(async ({ name }, caller, output) => {
      const { user } = await access.identify(caller);
      const key = prefixOf(name);
      const permission = new ReadPermission(access, { user, key, rangeEnd: prefixEnd(key) });
      const observer = new Observer(caller, permission);
      observers.add(observer);
      try {
        await followLeaders(deps, key, observer, output);
      } catch (error) {
        throw observer.isPermitted ? error : errors.permissionDenied;
      } finally {
        observers.delete(observer);
      }
    }),

    tick() {
      for (const observer of observers) observer.tick();
    },
  };
}

/**
 * Wraps the caller of Observe so that it counts as cancelled once it loses read permission. This is
 * stricter than etcd, which checks only when it looks up a leader or creates a watch.
 */
class Observer implements Caller {
  readonly #caller: Caller;
  readonly #permission: ReadPermission;
  readonly #waiting = new Set<() => void>();

  constructor(caller: Caller, permission: ReadPermission) {
    this.#caller = caller;
    this.#permission = permission;
  }

  get isPermitted(): boolean {
    return this.#permission.holds;
  }

  get cancelled(): boolean {
    return this.#caller.cancelled || !this.isPermitted;
  }

  get account(): Caller['account'] {
    return this.#caller.account;
  }

  get commonName(): string {
    return this.#caller.commonName;
  }

  get overGateway(): boolean {
    return this.#caller.overGateway;
  }

  metadata(name: string): string | null {
    return this.#caller.metadata(name);
  }

  onCancel(fn: () => void): Stop {
    const stop = this.#caller.onCancel(fn);
    this.#waiting.add(fn);
    return () => {
      this.#waiting.delete(fn);
      stop();
    };
  }

  tick(): void {
    if (!this.isPermitted) for (const fn of [...this.#waiting]) fn();
  }
}

/** Streams each successive leader's key and the updates to it, until the call is cancelled. */
async function followLeaders(
  deps: ConcurrencyDeps,
  prefix: Key,
  caller: Caller,
  output: Output<LeaderResponse>,
): Promise<void> {
  // `sendLeader` is a function, and not part of the loop below, so that the leader's key-value pair
  // can be garbage-collected while the loop waits for the next change.
  const sendLeader = async () => {
    const found = await deps.kv.range(firstCreated(prefix), caller);
    if (caller.cancelled) throw errors.contextCanceled;
    const header = must(found.header, 'a response has a header');
    let [kv] = found.kvs;
    let from = header.revision + 1;
    if (kv !== undefined) output.send({ header, kv });
    caller.account?.release();
    if (kv === undefined) {
      const where = { key: prefix, rangeEnd: prefixEnd(prefix), from };
      const first = await nextChange(deps.hub, caller, where, ({ type }) => type === 'put');
      if (caller.cancelled) throw errors.contextCanceled;
      deps.access.requireTrustedKeys();
      kv = first.kv;
      from = first.revision + 1;
      output.send({ header: { ...header, revision: first.revision }, kv });
    }
    return { header, key: keyOf(kv), from };
  };
  for (;;) await followLeader(deps, caller, output, await sendLeader());
}

/** Streams the updates to the leader's key, and resolves when the key is deleted. */
function followLeader(
  { hub, access, responses }: ConcurrencyDeps,
  caller: Caller,
  output: Output<LeaderResponse>,
  { header, key, from }: { header: ResponseHeader; key: Key; from: Revision },
): Promise<Event> {
  const { account } = caller;
  const queue: WatcherQueue<Watcher> | undefined =
    account && new WatcherQueue(account, (watcher) => hub.resume(watcher));
  const flow = { catchUpBytesMax: responses.streamBytesMax, holdsWhileBlocked: false };
  let followed: Watcher | undefined;
  const take = (events: readonly Event[], watcher: Watcher): Event | 'later' | null => {
    followed = watcher;
    flow.catchUpBytesMax = responses.streamBytesMax;
    // A client that has read everything cannot stall, so it keeps its history while it waits.
    flow.holdsWhileBlocked = output.bufferedBytes === 0 && account?.connection.unreadBytes === 0;
    const turnBytes = queue?.leave(watcher) ?? 0;
    if (output.bufferedBytes > responses.streamBytesMax) {
      output.onDrain(() => hub.resume(watcher));
      return 'later';
    }
    const bytes = account?.estimate(bytesOf(events), events.length) ?? 0;
    if (account?.admit(bytes, turnBytes) === false) {
      queue?.wait(watcher, bytes);
      return 'later';
    }
    access.requireTrustedKeys();
    for (const event of events) {
      if (event.type === 'delete') return event;
      output.send({ header: { ...header, revision: event.revision }, kv: event.kv });
    }
    return null;
  };
  const where = { key, rangeEnd: EMPTY_KEY, from };
  return follow(hub, caller, where, take, flow).finally(() => followed && queue?.leave(followed));
}

/**
 * A caller's place in the queue of a lock or an election. It omits the encoded key-value pair,
 * which would keep a larger buffer alive for as long as the call waits.
 */
interface QueueEntry {
  readonly header: ResponseHeader;
  readonly lease: LeaseId;
  readonly key: Key;
  /** The key's create revision, which determines its position in the queue. */
  readonly revision: Revision;
  /** Whether the key already existed, with a different value. */
  readonly hasOtherValue: boolean;
  /**
   * Whether the key is first in the queue. Always false unless `enqueue` was given `readsFirst`.
   */
  readonly isFirst: boolean;
}

/** Creates this lease's key in the queue, unless it exists. */
async function enqueue(
  deps: ConcurrencyDeps,
  params: {
    readonly name: Key;
    readonly lease: LeaseId;
    readonly value: Uint8Array;
    readonly readsFirst: boolean;
  },
  caller: Caller,
): Promise<QueueEntry> {
  const { name, value, readsFirst } = params;
  const also = readsFirst ? [rangeOp(firstCreated(prefixOf(name)))] : [];
  const lease = params.lease === NO_LEASE ? await newSession(deps.lease, caller) : params.lease;
  // etcd does not wait here, and so may send the put to a leader that is gone.
  if (deps.rescuesWrites && params.lease !== NO_LEASE)
    await whenLeaderResponds(deps.lease, lease, caller);
  const key = `${name}/${hexId(lease)}` as Key;
  const response = await deps.kv.txn(
    {
      compare: [createRevisionIs(key, 0)],
      success: [putOp(key, value, lease), ...also],
      failure: [rangeOp(rangeRequest(key)), ...also],
    },
    caller,
  );
  const header = must(response.header, 'a response has a header');
  const [pair = null] = response.succeeded ? [] : pairsRead(response, 0);
  const revision = pair === null ? header.revision : createRevisionOf(pair);
  const hasOtherValue = pair !== null && Buffer.compare(valueBytesOf(pair), value) !== 0;
  const [first] = pairsRead(response, 1);
  const isFirst = readsFirst && (first === undefined || createRevisionOf(first) === revision);
  return { header, lease, key, revision, hasOtherValue, isFirst };
}

/** The TTL of the lease granted to a caller that supplies none, as in etcd. */
const SESSION_TTL_SECONDS = 60;

/**
 * Asks for the lease's TTL, which only a live leader knows. As in etcd, the lease is not renewed. A
 * failure is ignored, because the put that follows reports it.
 */
async function whenLeaderResponds(
  service: LeaseService,
  id: LeaseId,
  caller: Caller,
): Promise<void> {
  await service.leaseTimeToLive({ id, keys: false }, caller).catch(expectEtcdError);
}

async function newSession(service: LeaseService, caller: Caller): Promise<LeaseId> {
  return (await service.leaseGrant({ id: NO_LEASE, ttl: SESSION_TTL_SECONDS }, caller)).id;
}

/** Waits until no key under `prefix` has a create revision of `maxCreateRevision` or below. */
async function waitDeletes(
  { kv, hub }: ConcurrencyDeps,
  prefix: Key,
  maxCreateRevision: Revision,
  caller: Caller,
): Promise<void> {
  const earlier = rangeRequest(prefix, {
    rangeEnd: prefixEnd(prefix),
    sortOrder: SortOrder.DESCEND,
    sortTarget: SortTarget.CREATE,
    limit: 1,
    maxCreateRevision,
  });
  const findLast = async (): Promise<WatchRange | null> => {
    const found = await kv.range(earlier, caller);
    // This result is not sent to the client, so release its response memory before the call waits.
    caller.account?.release();
    const [last] = found.kvs;
    if (last === undefined) return null;
    return { key: keyOf(last), rangeEnd: EMPTY_KEY, from: found.header?.revision ?? 0 };
  };
  for (let where = await findLast(); where !== null; where = await findLast()) {
    await nextChange(hub, caller, where, ({ type }) => type === 'delete');
  }
}

interface WatchRange {
  readonly key: Key;
  readonly rangeEnd: Key;
  readonly from: Revision;
}

function nextChange(
  hub: View['hub'],
  caller: Caller,
  where: WatchRange,
  isWanted: (event: Event) => boolean,
): Promise<Event> {
  return follow(hub, caller, where, (events) => events.find(isWanted) ?? null);
}

/**
 * Watches a range and passes its events to `take`, which returns the event to resolve with, `null`
 * to keep watching, or 'later' to apply backpressure. Rejects if the call is cancelled. `flow`
 * becomes the sink, so `take` may change it.
 */
function follow(
  hub: View['hub'],
  caller: Caller,
  { key, rangeEnd, from }: WatchRange,
  take: (events: readonly Event[], watcher: Watcher) => Event | 'later' | null,
  flow: Pick<WatchSink, 'catchUpBytesMax' | 'holdsWhileBlocked'> = {},
): Promise<Event> {
  if (caller.cancelled) return Promise.reject(errors.contextCanceled);
  return new Promise((resolve, reject) => {
    const handlers: WatchSink = {
      deliver(_watcher, events) {
        if (caller.cancelled) {
          leave();
          return true;
        }
        const taken = take(events, watcher);
        if (taken === 'later') return false;
        if (taken === null) return true;
        hub.cancel(watcher);
        stopListening();
        resolve(taken);
        return true;
      },
      compacted() {
        stopListening();
        reject(errors.compacted);
      },
      failed(_watcher, error) {
        stopListening();
        reject(error);
      },
    };
    const watcher: Watcher = hub.watch(key, rangeEnd, from, Object.assign(flow, handlers));
    const leave = (): void => {
      hub.cancel(watcher);
      stopListening();
      reject(errors.contextCanceled);
    };
    const stopListening = caller.onCancel(leave);
  });
}

function prefixOf(name: Key): Key {
  return `${name}/` as Key;
}

/** Returns the range end for a prefix that ends in `/`. The next ASCII character is `0`. */
function prefixEnd(prefix: Key): Key {
  return `${prefix.slice(0, -1)}0` as Key;
}

function rangeRequest(key: Key, options: Partial<RangeRequest> = {}): RangeRequest {
  return { ...readOptions(key), serializable: false, ...options };
}

function firstCreated(prefix: Key): RangeRequest {
  return rangeRequest(prefix, {
    rangeEnd: prefixEnd(prefix),
    sortOrder: SortOrder.ASCEND,
    sortTarget: SortTarget.CREATE,
    limit: 1,
  });
}

function createRevisionIs(key: Key, revision: Revision): Compare {
  return {
    result: CompareResult.EQUAL,
    target: CompareTarget.CREATE,
    key,
    rangeEnd: EMPTY_KEY,
    targetUnion: { case: 'createRevision', value: revision },
  };
}

const rangeOp = (value: RangeRequest): RequestOp => ({
  request: { case: 'requestRange', value },
});

const putOp = (key: Key, value: Uint8Array, lease: LeaseId): RequestOp => ({
  request: {
    case: 'requestPut',
    value: { key, value, lease, prevKv: false, ignoreValue: false, ignoreLease: false },
  },
});

const deleteOp = (key: Key): RequestOp => ({
  request: { case: 'requestDeleteRange', value: { key, rangeEnd: EMPTY_KEY, prevKv: false } },
});

/** The pairs that the `index`-th operation of a transaction read. */
function pairsRead(response: TxnResponse, index: number): readonly EncodedKeyValue[] {
  const op = response.responses[index]?.response;
  return op?.case === 'responseRange' ? op.value.kvs : [];
}
