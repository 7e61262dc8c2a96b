/**
 * Applies v2 entries as etcd 3.4 does, on every member and whether or not it serves the v2 API.
 *
 * Invariant: nodes and index depend on the log alone. Keys expire through SYNC entries, and the
 * clock only fills in the `ttl` that an event shows. Limits are checked before a write is proposed
 * and never here, because Go members apply whatever is in the log.
 */

import { limits } from '../../base/limits.ts';
import type { Steps } from '../../base/steps.ts';
import type { Index } from '../../base/types.ts';
import type { V2Request } from '../../codec/v2-request.ts';
import type { V2Outcome, V2State } from '../../replica/apply/v2-port.ts';
import { v2Limits } from '../limits.ts';
import { KeyError, type KeyErrorKind } from './errors.ts';
import { History, type Recorded } from './history.ts';
import {
  AUTH,
  cleanPath,
  describe,
  isBelow,
  KEYS,
  type KeyEvent,
  type Node,
  NS_PER_MS,
  parentOf,
} from './node.ts';
import { NodeRows } from './node-rows.ts';
import { type Meta, putMeta, type RowWriter } from './rows.ts';
import { newDirectory, stepTowards, type Tree } from './tree.ts';
import { Waits } from './waits.ts';

export interface Contents extends Meta {
  readonly tree: Tree;
  readonly events: readonly Recorded[];
}

export interface Outcome extends V2Outcome {
  /** The write's result; `null` if the entry is not a write, or an incomplete store skipped it. */
  readonly v2: KeyEvent | KeyError | null;
}

type Operation = 'sets' | 'create' | 'update' | 'compareAndSwap' | 'delete' | 'compareAndDelete';

/** etcd: a new key that would expire before the year 2000 has no TTL. */
const EXPIRY_MIN = BigInt(Date.UTC(2000, 0)) * NS_PER_MS;
const IN_ORDER_DIGITS = 20;
const REMOVED_PER_STEP = 200;

export class Store implements V2State {
  readonly tree: Tree;
  readonly history: History;
  readonly backlog: NodeRows;
  readonly waits = new Waits();
  /** The counters of `/v2/stats/store`, since this member started. */
  readonly stats = {
    getsSuccess: 0,
    getsFail: 0,
    setsSuccess: 0,
    setsFail: 0,
    deleteSuccess: 0,
    deleteFail: 0,
    updateSuccess: 0,
    updateFail: 0,
    createSuccess: 0,
    createFail: 0,
    compareAndSwapSuccess: 0,
    compareAndSwapFail: 0,
    compareAndDeleteSuccess: 0,
    compareAndDeleteFail: 0,
    expireCount: 0,
  };
  readonly #rows: RowWriter;
  readonly #now: () => number;
  #index: number;
  #missedUpTo: Index;

  constructor(rows: RowWriter, contents: Contents, now: () => number) {
    this.#rows = rows;
    this.backlog = new NodeRows(rows);
    this.#now = now;
    this.tree = contents.tree;
    this.history = new History(rows, contents.historyStart, contents.events);
    this.#index = contents.index;
    this.#missedUpTo = contents.missedUpTo;
  }

  get index(): number {
    return this.#index;
  }

  /**
   * The Raft index up to which v2 entries may be missing. Unless it is 0, the store is incomplete:
   * it stays empty and is not served.
   */
  get missedUpTo(): Index {
    return this.#missedUpTo;
  }

  get isEmpty(): boolean {
    return this.tree.bytes === 0;
  }

  get hasData(): boolean {
    return [KEYS, `${AUTH}/users`].some((path) => (this.tree.get(path)?.children?.size ?? 0) > 0);
  }

  /**
   * Returns the node at `path`. Throws a `KeyError` that names the first path component that is
   * missing, or is a file instead of a directory.
   */
  get(path: string): Node {
    const node = this.tree.closest(path);
    if (node.path === path) return node;
    if (node.children === null) throw this.#error('notDir', node.path);
    throw this.#error('keyNotFound', stepTowards(path, node.path));
  }

  clusterChanged(change: Parameters<V2State['clusterChanged']>[0]): void {
    this.#advance(null);
    // etcd: removing a member uses two v2 indexes, as it deletes one key and creates another.
    if (change === 'remove-node') this.#advance(null);
  }

  inherit(former: V2State): void {
    if (!(former instanceof Store)) return;
    Object.assign(this.stats, former.stats);
    former.waits.wakeAll();
  }

  *apply(request: V2Request, raftIndex: Index): Steps<Outcome> {
    const outcome = yield* this.#apply(request, raftIndex);
    yield* this.backlog.settle();
    return outcome;
  }

  *#apply(request: V2Request, raftIndex: Index): Steps<Outcome> {
    if (request.method === 'SYNC') yield* this.#expire(request.time);
    if (request.method === 'ALIGN') this.#align(request.since, raftIndex);
    const operation = operationOf(request);
    if (operation === null) return { v2: null };
    if (this.#missedUpTo > 0) {
      this.#missedUpTo = raftIndex;
      this.#saveMeta();
      return { v2: null };
    }
    try {
      const event = yield* this.#write(operation, request);
      this.stats[`${operation}Success`]++;
      return { v2: event };
    } catch (error) {
      if (!(error instanceof KeyError)) throw error;
      this.stats[`${operation}Fail`]++;
      return { v2: error };
    }
  }

  /**
   * Applies an ALIGN entry, which sets the same v2 index on all members of a cluster without v2
   * data, even on members that missed entries. The proposer found the store empty at Raft index
   * `emptyAt`. The new index, twice the Raft index, is never lower than the old one, because an
   * entry uses at most two v2 indexes (a write and its expiry).
   */
  #align(emptyAt: Index, raftIndex: Index): void {
    if (!this.isEmpty || this.#missedUpTo > emptyAt) return;
    this.#missedUpTo = 0;
    this.#index = 2 * raftIndex;
    this.history.dropBefore(this.#index - v2Limits.historyEventsMax + 1);
    this.#saveMeta();
  }

  *#write(operation: Operation, request: V2Request): Steps<KeyEvent> {
    const suffix =
      request.method === 'POST' ? `/${String(this.#index + 1).padStart(IN_ORDER_DIGITS, '0')}` : '';
    const path = cleanPath(request.path + suffix);
    if (path === KEYS && operation === 'compareAndDelete') throw this.#error('notFile', path);
    if (!isBelow(path, KEYS) && !isBelow(path, AUTH) && path !== AUTH) {
      throw this.#error('rootReadOnly', '/');
    }
    if (operation === 'sets' || operation === 'create') {
      return this.#create(operation === 'sets' ? 'set' : 'create', path, request);
    }
    const node = this.get(path);
    if (operation === 'compareAndSwap' || operation === 'compareAndDelete')
      this.#compare(node, request);
    if (operation === 'update' || operation === 'compareAndSwap') {
      return this.#update(operation, node, request);
    }
    if (node.children !== null && !request.recursive) {
      if (!request.dir) throw this.#error('notFile', path);
      if (node.children.size > 0) throw this.#error('dirNotEmpty', path);
    }
    return yield* this.#remove(operation, node);
  }

  #create(action: 'set' | 'create', path: string, request: V2Request): KeyEvent {
    const isRefresh = action === 'set' && request.refresh;
    const closest = isRefresh ? this.get(path) : this.tree.closest(path);
    const index = this.#index + 1;
    const former = closest.path === path ? closest : undefined;
    if (former === undefined) this.#createParents(path, closest, index);
    else if (action === 'create') throw this.#error('keyExists', path);
    else if (former.children !== null) throw this.#error('notFile', path);
    const node: Node = {
      path,
      value: request.dir ? '' : (isRefresh ? closest : request).value,
      children: request.dir ? new Map() : null,
      created: index,
      modified: index,
      expires: request.expiration < EXPIRY_MIN ? 0n : request.expiration,
    };
    this.#set(node);
    return this.#written(action, node, former, isRefresh);
  }

  #createParents(path: string, closest: Node, index: number): void {
    if (closest.children === null) throw this.#error('notDir', closest.path);
    for (let made = closest.path; made !== parentOf(path);) {
      made = stepTowards(path, made);
      this.#set(newDirectory(made, index));
    }
  }

  #update(action: KeyEvent['action'], former: Node, request: V2Request): KeyEvent {
    const isDirectory = former.children !== null;
    if (isDirectory && request.value !== '') throw this.#error('notFile', former.path);
    const { value } = request.refresh ? former : request;
    const node = { ...former, value, modified: this.#index + 1, expires: request.expiration };
    // etcd: a directory keeps its modified index, although the event shows the new one.
    this.#set(isDirectory ? { ...node, modified: former.modified } : node);
    return this.#written(action, node, former, request.refresh);
  }

  #compare(node: Node, { prevValue, prevIndex }: V2Request): void {
    if (node.children !== null) throw this.#error('notFile', node.path);
    const failed: string[] = [];
    if (prevValue !== '' && prevValue !== node.value)
      failed.push(`[${prevValue} != ${node.value}]`);
    if (prevIndex !== 0n && prevIndex !== BigInt(node.modified)) {
      failed.push(`[${prevIndex} != ${node.modified}]`);
    }
    if (failed.length > 0) throw this.#error('compareFailed', failed.join(' '));
  }

  *#remove(action: KeyEvent['action'], top: Node): Steps<KeyEvent> {
    const prevNode = describe(top, this.#now());
    const { key, dir, createdIndex } = prevNode;
    const event = {
      action,
      node: { key, dir, modifiedIndex: this.#index + 1, createdIndex },
      prevNode,
    };
    const removed = this.tree.remove(top);
    this.#advance(event);
    const nodes: Node[] = [];
    for (const node of removed) {
      this.waits.notifyAt(node.path, event);
      const count = nodes.push(node);
      if (count % REMOVED_PER_STEP === 0 || node.value.length > limits.largeValueBytesMin) yield;
    }
    this.backlog.delete(nodes);
    return event;
  }

  *#expire(time: bigint): Steps<void> {
    for (
      let node = this.tree.nextToExpire;
      node && node.expires <= time;
      node = this.tree.nextToExpire
    ) {
      yield* this.#remove('expire', node);
      this.stats.expireCount++;
      yield;
    }
  }

  #set(node: Node): void {
    this.tree.set(node);
    this.backlog.put(node);
  }

  #written(
    action: KeyEvent['action'],
    node: Node,
    former: Node | undefined,
    isRefresh: boolean,
  ): KeyEvent {
    const nowMs = this.#now();
    const event = {
      action,
      node: describe(node, nowMs),
      prevNode: former && describe(former, nowMs),
    };
    this.#advance(isRefresh ? null : event);
    return event;
  }

  #advance(event: KeyEvent | null): void {
    const isVisible = event !== null && isBelow(event.node.key, KEYS);
    this.history.add(++this.#index, isVisible ? event : null);
    this.#saveMeta();
    if (isVisible) this.waits.notify(event);
  }

  #saveMeta(): void {
    const { index, missedUpTo } = this;
    putMeta(this.#rows, { index, historyStart: this.history.start, missedUpTo });
  }

  #error(kind: KeyErrorKind, cause: string): KeyError {
    return new KeyError(kind, cause, this.#index);
  }
}

function operationOf({ method, prevExist, prevIndex, prevValue }: V2Request): Operation | null {
  const compares = prevIndex !== 0n || prevValue !== '';
  if (method === 'DELETE') return compares ? 'compareAndDelete' : 'delete';
  if (method === 'POST') return 'create';
  if (method !== 'PUT') return null;
  if (prevExist === false) return 'create';
  if (compares) return 'compareAndSwap';
  return prevExist === true ? 'update' : 'sets';
}
