/**
 * The memory for responses that clients have not read yet. A producer asks for room before it
 * builds a response, and waits in turn if there is none. The transport then holds each piece until
 * it is sent. A piece that several calls share counts once.
 *
 * As with the priority levels of Kubernetes' API Priority and Fairness, each size class has a budget
 * and a queue of its own, so a response never waits behind a larger kind. Within a class,
 * connections take turns, and one gets no more once it holds as much as is still free.
 *
 * Invariant: no waiting call could be admitted, so a newcomer that is admitted overtakes nobody.
 */

import { must } from '../assert.ts';
import { errors } from '../errors.ts';
import { limits } from '../limits.ts';

/** What the objects around a held piece take. */
const PIECE_OVERHEAD_BYTES = 128;
/** A response up to this size takes no more than its call does, and needs no reservation. */
const UNRESERVED_BYTES_MAX = 1024;
/** The share of a budget from which streams buffer as little as they can. */
const TIGHT_SHARE = 1 / 4;
const LOGGED_PATH_LENGTH_MAX = 200;

type ResetReason = 'stalled' | 'overflow';

interface ResetLog {
  warn(msg: string, fields: Readonly<Record<string, string | number>>): void;
}

class SizeClass {
  readonly responseBytesMax: number;
  readonly bytesMax: number;
  /** What is held or reserved. */
  bytes = 0;
  /** How many times each large piece is held. */
  readonly shared = new Map<Uint8Array, number>();
  /** What each connection holds or has reserved, including what it shares. */
  readonly used = new Map<ConnectionAccount, number>();
  /** The connections in turn, each with its waiting calls in order. */
  readonly waiting = new Map<ConnectionAccount, Set<CallAccount>>();
  /** The most that one call has held or reserved since the class last had room. */
  #largest = 0;

  constructor([responseBytesMax, bytesMax]: readonly [number, number]) {
    this.responseBytesMax = responseBytesMax;
    this.bytesMax = bytesMax;
  }

  /** `own` is what the asking call has reserved here. The call that crosses the limit is admitted. */
  admits(connection: ConnectionAccount, own = 0): boolean {
    const bytes = this.bytes - own;
    if (2 * bytes < this.bytesMax) return true;
    const used = (this.used.get(connection) ?? 0) - own;
    // A small response waits only if its own connection is behind.
    return used < this.bytesMax - bytes || (this === SMALL && used < limits.socketBufferBytes);
  }

  /** Adds `bytes`, which may be negative. They add nothing to the total if they are shared. */
  charge(connection: ConnectionAccount, bytes: number, isShared = false): void {
    const used = (this.used.get(connection) ?? 0) + bytes;
    if (used === 0) this.used.delete(connection);
    else this.used.set(connection, used);
    if (!isShared) this.bytes += bytes;
    if (this.bytes < this.bytesMax) this.#largest = 0;
    if (bytes >= 0 || this.waiting.size === 0) return;
    // The iteration also reaches the connections that `#admitNext` moves to the end.
    for (const next of this.waiting.keys()) {
      if (this.bytes >= this.bytesMax) break;
      this.#admitNext(next);
    }
    this.#admitNext(connection);
  }

  #admitNext(connection: ConnectionAccount): void {
    const calls = this.waiting.get(connection);
    if (calls === undefined || !this.admits(connection)) return;
    this.waiting.delete(connection);
    this.waiting.set(connection, calls);
    calls.values().next().value?.grant(this);
  }

  resetStalled(nowMs: number): void {
    for (const { calls } of this.used.keys()) {
      for (const call of calls) {
        if (this.waiting.size === 0) return;
        call.resetIfStalled(this, nowMs);
      }
    }
  }

  noteSize(callBytes: number): void {
    this.#largest = Math.max(this.#largest, callBytes);
  }

  /**
   * The last resort against responses that cannot wait, such as a flood of unread member lists.
   * Admission alone never gets here.
   */
  checkOverflow(): void {
    const allowed = this.#largest + this.used.size * 2 * SMALL.responseBytesMax;
    if (this.bytes <= allowed + 2 * this.bytesMax) return;
    const [connection, bytes] = [...this.used].reduce((a, b) => (b[1] > a[1] ? b : a));
    connection.overflow(bytes);
  }
}

const BY_SIZE = limits.responseClasses.map((sizes) => new SizeClass(sizes));
const SMALL = must(BY_SIZE[0], 'a class for small responses');
/** A conditional update reserves room for the value that it may return. It waits for no reader. */
const WRITES = new SizeClass(limits.writeResponseClass);
const CLASSES = [...BY_SIZE, WRITES];
/** The connections whose sockets hold bytes that the kernel has not taken. */
const backedUp = new Set<ConnectionAccount>();
let waitingRequestBytes = 0;

/** A read can be repeated, and a write cannot. A watch is any stream that has no end. */
type Kind = 'read' | 'write' | 'watch';

function classOf(bytes: number, kind: Kind): SizeClass {
  if (bytes <= SMALL.responseBytesMax) return SMALL;
  if (kind === 'write' && bytes <= WRITES.responseBytesMax) return WRITES;
  const found = BY_SIZE.find(({ responseBytesMax }) => bytes <= responseBytesMax);
  return must(found, 'the last class has no upper size');
}

/** The size of the largest response in the class of `bytes`. */
export function classBytesMax(bytes: number): number {
  return classOf(bytes, 'read').responseBytesMax;
}

/** The state of the process, whose members share the budgets. */
export const responseMemory = {
  get bytes(): number {
    return CLASSES.reduce((sum, { bytes }) => sum + bytes, 0);
  },

  /** The number of calls that wait for room. */
  get waiting(): number {
    const queues = CLASSES.flatMap(({ waiting }) => [...waiting.values()]);
    return queues.reduce((sum, { size }) => sum + size, 0);
  },

  get isTight(): boolean {
    for (const { bytes, bytesMax } of CLASSES) if (bytes > TIGHT_SHARE * bytesMax) return true;
    return false;
  },

  /** How much a stream may buffer before its producer waits for the client. */
  get streamBytesMax(): number {
    return this.isTight ? limits.streamTightBytesMax : limits.streamBufferedBytesMax;
  },

  /** How much a connection may write ahead. These bytes are copies, so they cannot be shared. */
  get socketBytesMax(): number {
    const share = Math.floor(limits.socketsBufferedBytes / (backedUp.size + 1));
    return Math.min(Math.max(share, limits.socketBufferBytes), limits.h2SendBufferBytesMax);
  },

  /** Resets the stalled calls that keep others waiting. Call it often. */
  tick(): void {
    const nowMs = performance.now();
    for (const each of CLASSES) if (each.waiting.size > 0) each.resetStalled(nowMs);
  },
};

/** The client connections of one server. */
export class Accounts {
  readonly open = new Set<ConnectionAccount>();
  readonly resets: Record<ResetReason, number> = { stalled: 0, overflow: 0 };
  readonly #log: ResetLog;

  constructor(log: ResetLog) {
    this.#log = log;
  }

  report(peer: string, path: string, reason: ResetReason, bytes: number): void {
    this.resets[reason]++;
    // The query of a v2 request may hold a value.
    const [method = ''] = path.slice(0, LOGGED_PATH_LENGTH_MAX).split('?');
    const fields = { 'remote-addr': peer, method, reason, 'unread-bytes': bytes };
    this.#log.warn('reset a client that did not read its responses', fields);
  }

  get isResponding(): boolean {
    return [...this.open].some(({ isResponding }) => isResponding);
  }
}

export class ConnectionAccount {
  readonly #accounts: Accounts;
  readonly #connection: { readonly peer: string; destroy(): unknown };
  /** The calls that hold memory or wait for it. */
  readonly calls = new Set<CallAccount>();
  /** When the client last took bytes, for any call. */
  movedMs = 0;
  /** When a queued response last left for the kernel, which may need seconds to deliver it. */
  respondedMs = Number.NEGATIVE_INFINITY;
  downloads = 0;
  isClosed = false;

  constructor(accounts: Accounts, connection: { readonly peer: string; destroy(): unknown }) {
    this.#accounts = accounts;
    this.#connection = connection;
    accounts.open.add(this);
  }

  /** Whether the client may still be waiting for a response, or reading one. Watches do not count. */
  get isResponding(): boolean {
    if (performance.now() - this.respondedMs < limits.responseInFlightMs) return true;
    return this.downloads > 0 || [...this.calls].some(({ kind }) => kind !== 'watch');
  }

  moved(): void {
    this.movedMs = performance.now();
  }

  setBackedUp(isBackedUp: boolean): void {
    if (isBackedUp && !this.isClosed) backedUp.add(this);
    else backedUp.delete(this);
  }

  report(method: string, reason: ResetReason, bytes: number): void {
    this.#accounts.report(this.#connection.peer, method, reason, bytes);
  }

  overflow(bytes: number): void {
    if (this.isClosed) return;
    this.report(this.calls.values().next().value?.method ?? '', 'overflow', bytes);
    this.close();
    this.#connection.destroy();
  }

  close(): void {
    this.isClosed = true;
    this.#accounts.open.delete(this);
    backedUp.delete(this);
    for (const call of this.calls) call.close();
  }
}

/** A call's stream, or for HTTP/1.1 its connection. */
export interface ResponseTarget {
  /** Whether the client withholds this stream's window, whatever else it reads. */
  readonly isWindowClosed: boolean;
  reset(): void;
}

/** A piece that a transport has yet to send. */
export interface Held {
  readonly piece: Uint8Array;
  readonly sizeClass: SizeClass;
}

/** What one call reserves, waits for and holds. Producers and the transport share it. */
export class CallAccount {
  readonly method: string;
  kind: Kind = 'read';
  /** What the call keeps of its request while it waits. */
  requestBytes = 0;
  readonly #connection: ConnectionAccount;
  readonly #target: ResponseTarget;
  /** The class of the response that was admitted last. Its pieces count there, in any encoding. */
  #admitted: SizeClass | null = null;
  #reserved: { readonly sizeClass: SizeClass; bytes: number; readonly isTurn: boolean } | null =
    null;
  #waiting: { readonly sizeClass: SizeClass; readonly wake: () => void } | null = null;
  #held: Set<Held> | null = null;
  #heldBytes = 0;
  #movedMs = 0;
  #isClosed = false;

  constructor(connection: ConnectionAccount, target: ResponseTarget, method: string) {
    this.#connection = connection;
    this.#target = target;
    this.method = method;
  }

  get isClosed(): boolean {
    return this.#isClosed || this.#connection.isClosed;
  }

  // --- producers ---

  /** Another place in the queues for the same stream. */
  sibling(): CallAccount {
    const account = new CallAccount(this.#connection, this.#target, this.method);
    account.kind = this.kind;
    return account;
  }

  get hasTurn(): boolean {
    return this.#reserved?.isTurn === true;
  }

  /** Whether a response that is complete may be sent now. A sibling's turn covers `turnBytes`. */
  admit(bytes: number, turnBytes = 0): boolean {
    const hasTurn = bytes <= turnBytes;
    const sizeClass = classOf(Math.max(bytes, turnBytes), this.kind);
    if (!hasTurn && !sizeClass.admits(this.#connection)) return false;
    this.#admitted = sizeClass;
    return true;
  }

  /** Marks a response of many messages, for which a shutdown waits. Returns what ends it. */
  download(): () => void {
    this.#connection.downloads++;
    return () => {
      this.#connection.downloads--;
      this.#connection.respondedMs = performance.now();
    };
  }

  /**
   * Reserves room for a response that has grown to `bytes`, until `release`. If it returns false,
   * the producer discards what it has built, and calls `wait`.
   */
  reserve(bytes: number): boolean {
    if (bytes <= UNRESERVED_BYTES_MAX) return true;
    if (this.isClosed) return false;
    const old = this.#reserved;
    const hasTurn = old?.isTurn === true && bytes <= old.sizeClass.responseBytesMax;
    const sizeClass = hasTurn ? old.sizeClass : classOf(bytes, this.kind);
    const own = old?.sizeClass === sizeClass ? old : null;
    if (!hasTurn && !sizeClass.admits(this.#connection, own?.bytes)) return false;
    this.#admitted = sizeClass;
    if (own === null) this.#replaceReservation(sizeClass, bytes, false);
    else if (bytes > own.bytes) {
      sizeClass.charge(this.#connection, bytes - own.bytes);
      own.bytes = bytes;
    }
    sizeClass.noteSize(bytes);
    return true;
  }

  /**
   * Resolves when it is this call's turn in the class of `bytes`, or the wait is given up. Rejects
   * if the call's request is large, and too many such requests wait already.
   */
  wait(bytes: number): Promise<void> {
    const sizeClass = classOf(bytes, this.kind);
    this.release();
    if (this.isClosed) return Promise.resolve();
    // Waiting calls must leave part of the budget for requests to those that need not wait.
    const isCrowded = 2 * waitingRequestBytes >= limits.admittedRequestBytesMax;
    if (isCrowded && this.requestBytes > UNRESERVED_BYTES_MAX)
      return Promise.reject(errors.overloaded);
    waitingRequestBytes += this.requestBytes;
    return new Promise((wake) => {
      const calls = sizeClass.waiting.get(this.#connection) ?? new Set();
      sizeClass.waiting.set(this.#connection, calls.add(this));
      this.#waiting = { sizeClass, wake };
      this.#track();
      if (sizeClass.admits(this.#connection)) this.grant(sizeClass);
    });
  }

  /** Gives up the reservation and the place in the queue. */
  release(): void {
    if (this.#waiting === null && this.#reserved === null) return;
    this.#endWait();
    const old = this.#reserved;
    this.#reserved = null;
    old?.sizeClass.charge(this.#connection, -old.bytes);
    this.#track();
  }

  /** The size of a response is unknown until it is built, so a turn covers the whole class. */
  grant(sizeClass: SizeClass): void {
    this.#endWait();
    const bytes = Math.min(sizeClass.responseBytesMax, sizeClass.bytesMax);
    this.#replaceReservation(sizeClass, bytes, true);
  }

  #endWait(): void {
    if (this.#waiting === null) return;
    const { sizeClass, wake } = this.#waiting;
    this.#waiting = null;
    waitingRequestBytes -= this.requestBytes;
    const calls = sizeClass.waiting.get(this.#connection);
    calls?.delete(this);
    if (calls?.size === 0) sizeClass.waiting.delete(this.#connection);
    wake();
  }

  #replaceReservation(sizeClass: SizeClass, bytes: number, isTurn: boolean): void {
    const old = this.#reserved;
    this.#reserved = { sizeClass, bytes, isTurn };
    sizeClass.charge(this.#connection, bytes);
    old?.sizeClass.charge(this.#connection, -old.bytes);
    this.#track();
  }

  // --- transports ---

  /** Counts `piece` until `drop`. An overflow may close the connection from within this call. */
  hold(piece: Uint8Array): Held {
    const sizeClass = this.#admitted ?? classOf(piece.length, this.kind);
    const held = { piece, sizeClass };
    if (this.isClosed) return held;
    if (this.#heldBytes === 0) this.#movedMs = performance.now();
    this.#held ??= new Set();
    this.#held.add(held);
    this.#count(held, 1);
    sizeClass.noteSize(this.#heldBytes + (this.#reserved?.bytes ?? 0));
    sizeClass.checkOverflow();
    return held;
  }

  /** Called when a piece has been sent. */
  drop(held: Held): void {
    if (this.#held?.delete(held) !== true) return;
    this.moved();
    if (this.kind !== 'watch') this.#connection.respondedMs = this.#movedMs;
    this.#count(held, -1);
  }

  /** Called when the client has taken some of this call's bytes. */
  moved(): void {
    this.#connection.moved();
    this.#movedMs = this.#connection.movedMs;
  }

  close(): void {
    this.#isClosed = true;
    this.release();
    const all = this.#held;
    this.#held = null;
    if (all !== null) for (const held of all) this.#count(held, -1);
  }

  resetIfStalled(sizeClass: SizeClass, nowMs: number): void {
    const othersMs = this.#target.isWindowClosed ? 0 : this.#connection.movedMs;
    const isKept = this.kind === 'write' || sizeClass === SMALL;
    const stallMs = isKept ? limits.responseAbandonedMs : limits.responseStallMs;
    if (nowMs - Math.max(this.#movedMs, othersMs) < stallMs) return;
    if (![...(this.#held ?? [])].some((held) => held.sizeClass === sizeClass)) return;
    this.#connection.report(this.method, 'stalled', this.#heldBytes);
    this.close();
    this.#target.reset();
  }

  #count({ piece, sizeClass }: Held, step: 1 | -1): void {
    let isShared = false;
    if (piece.length >= limits.sharedPieceBytesMin) {
      const before = sizeClass.shared.get(piece) ?? 0;
      if (before + step === 0) sizeClass.shared.delete(piece);
      else sizeClass.shared.set(piece, before + step);
      isShared = before > 0 && before + step > 0;
    }
    const bytes = step * (piece.length + PIECE_OVERHEAD_BYTES);
    this.#heldBytes += bytes;
    if (this.#heldBytes === 0 || this.#heldBytes === bytes) this.#track();
    sizeClass.charge(this.#connection, bytes, isShared);
  }

  #track(): void {
    const isActive = this.#heldBytes > 0 || this.#reserved !== null || this.#waiting !== null;
    if (isActive) this.#connection.calls.add(this);
    else this.#connection.calls.delete(this);
  }
}
