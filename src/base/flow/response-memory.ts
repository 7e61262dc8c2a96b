/**
 * A member's memory for responses that clients have not read yet. A producer reserves memory before
 * it builds a response, and queues if none is free (`size-class.ts`). The transport then holds each
 * piece until it is sent. A piece that several calls share counts once.
 *
 * As in etcd, a client that stops reading keeps its responses. Its call is reset only if it has
 * read nothing for the stall timeout while another call waits for that memory, or for its slot.
 */

import { must } from '../assert.ts';
import { errors } from '../errors.ts';
import { limits } from '../limits.ts';
import { type Message, partsOf } from '../message.ts';
import type { Clock } from '../ports.ts';
import { SizeClass } from './size-class.ts';

/** The estimated size of the objects that track one unsent piece of a response. */
const PIECE_OVERHEAD_BYTES = 128;
/** A response up to this size needs no reservation: the call's own objects are already as large. */
const UNRESERVED_BYTES_MAX = 1024;
/** Once more than this fraction of a budget is in use, streams buffer as little as they can. */
const TIGHT_SHARE = 1 / 4;
/** The estimated size of the field names and numbers of one key-value pair in JSON. */
const JSON_PAIR_BYTES = 80;
const BASE64_EXPANSION = 4 / 3;
const LOGGED_PATH_LENGTH_MAX = 200;
/**
 * A client that has stopped reading a stream may be paused altogether. Input that arrives at least
 * this long after it stopped reading shows that the client is still running.
 */
const SIGN_OF_LIFE_MS = 1000;

export type ResetReason = 'stalled' | 'overflow';

type ResponseClass = SizeClass<ConnectionAccount>;

/** The kind of a call. A read can be retried, a write cannot, and a watch is any endless stream. */
type Kind = 'read' | 'write' | 'watch';

/** A queue of calls that wait for a slot under a concurrency limit, such as that of snapshots. */
export interface SlotQueue {
  readonly waiting: number;
  resetStalled(): void;
}

interface ResponseMemoryOptions {
  readonly log: { warn(msg: string, fields: Readonly<Record<string, string | number>>): void };
  /** The member's clock, which measures how long a client has stalled. */
  readonly monotonic: () => number;
  /** A real clock for timing socket delivery. Set it if a test controls the member's clock. */
  readonly socketClock?: Pick<Clock, 'monotonic'> | undefined;
  readonly onReset?: (reason: ResetReason) => void;
}

export class ResponseMemory {
  readonly options: ResponseMemoryOptions;
  readonly connections = new Set<ConnectionAccount>();
  /** The connections whose sockets hold bytes that the kernel has not taken. */
  readonly backedUp = new Set<ConnectionAccount>();
  readonly slotQueues: SlotQueue[] = [];
  /** The total request size of the calls that wait for response memory. */
  waitingRequestBytes = 0;
  /** The time of the last `tick`. Stall checks read it as a cheap substitute for the clock. */
  tickMs: number;
  readonly #bySize: readonly ResponseClass[] = limits.responseClasses.map(
    (sizes) => new SizeClass(sizes),
  );
  /**
   * Writes have their own class, so that a conditional update, which reserves memory for the value
   * that it may return, does not queue behind reads.
   */
  readonly #writes: ResponseClass = new SizeClass(limits.writeResponseClass);
  readonly #classes = [...this.#bySize, this.#writes];

  constructor(options: ResponseMemoryOptions) {
    this.options = options;
    this.tickMs = options.monotonic();
  }

  get bytes(): number {
    return this.#classes.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /** The number of calls that wait for response memory or for a slot under a concurrency limit. */
  get waiting(): number {
    let count = 0;
    for (const { waiting } of this.slotQueues) count += waiting;
    for (const { waiting } of this.#classes) for (const { size } of waiting.values()) count += size;
    return count;
  }

  /**
   * Whether memory is scarce, so that streams should buffer little. The largest size class is
   * ignored, because a single large range response can fill it.
   */
  get isTight(): boolean {
    for (const { bytes, bytesMax, responseBytesMax } of this.#classes) {
      if (bytes > TIGHT_SHARE * bytesMax && Number.isFinite(responseBytesMax)) return true;
    }
    return false;
  }

  /** How much a stream may buffer before its producer waits for the client. */
  get streamBytesMax(): number {
    return this.isTight ? limits.streamTightBytesMax : limits.streamBufferedBytesMax;
  }

  /**
   * How many bytes one socket may buffer. The limit shrinks as more sockets back up, because each
   * socket buffers its own copy even of a response that calls share.
   */
  get socketBytesMax(): number {
    const share = Math.floor(limits.socketsBufferedBytes / (this.backedUp.size + 1));
    return Math.min(Math.max(share, limits.socketBufferBytes), limits.h2SendBufferBytesMax);
  }

  /** Whether any client may still be waiting for a response, or reading one. */
  get isResponding(): boolean {
    return [...this.connections].some(({ isResponding }) => isResponding);
  }

  /**
   * The current time, for estimating whether the kernel is still sending a response. It advances
   * even if a test stops the member's clock.
   */
  get socketMs(): number {
    return (this.options.socketClock ?? this.options).monotonic();
  }

  classOf(bytes: number, kind: Kind): ResponseClass {
    const isWrite = kind === 'write' && bytes > limits.smallResponseBytesMax;
    if (isWrite && bytes <= this.#writes.responseBytesMax) return this.#writes;
    const found = this.#bySize.find(({ responseBytesMax }) => bytes <= responseBytesMax);
    return must(found, 'the last class has no upper size');
  }

  /** Resets calls whose unread responses have kept other calls waiting too long. Call it often. */
  tick(): void {
    this.tickMs = this.options.monotonic();
    for (const queue of this.slotQueues) if (queue.waiting > 0) queue.resetStalled();
    for (const sizeClass of this.#classes) {
      if (sizeClass.waiting.size === 0) continue;
      this.#resetStalled(sizeClass);
      sizeClass.checkInvariant();
    }
  }

  #resetStalled(sizeClass: ResponseClass): void {
    const { used, waiting, isSmall } = sizeClass;
    for (const { calls } of used.keys()) {
      for (const call of calls) {
        if (waiting.size === 0) return;
        // Small responses and writes get the longer timeout: resetting a small response frees
        // little memory, and a client cannot request the response to a write again.
        const isKept = isSmall || call.kind === 'write';
        const stallMs = isKept ? limits.responseAbandonedMs : limits.responseStallMs;
        call.resetIfStalled(waiting, stallMs, sizeClass);
      }
    }
  }
}

interface Connection {
  readonly peer: string;
  destroy(): unknown;
}

export class ConnectionAccount {
  readonly memory: ResponseMemory;
  /** The bytes that all calls hold for the client to read. */
  unreadBytes = 0;
  readonly #connection: Connection;
  readonly #calls = new Set<CallAccount>();
  #progressMs = 0;
  #inputMs = 0;
  readonly #reading = { askedMs: 0, atMs: Number.NEGATIVE_INFINITY };
  /** When a queued response was last handed to the kernel, which may take seconds to send it. */
  #respondedMs = Number.NEGATIVE_INFINITY;
  #downloads = 0;
  #isClosed = false;

  constructor(memory: ResponseMemory, connection: Connection) {
    this.memory = memory;
    this.#connection = connection;
    memory.connections.add(this);
  }

  /** The calls that hold memory or wait for it. */
  get calls(): ReadonlySet<CallAccount> {
    return this.#calls;
  }

  /** When the client last read bytes of any response. */
  get progressMs(): number {
    return this.#progressMs;
  }

  /** When the client last sent anything. */
  get inputMs(): number {
    return this.#inputMs;
  }

  /**
   * When the client requested the oldest response that it is reading (`askedMs`), and when it last
   * read from that response (`atMs`).
   */
  get reading(): { readonly askedMs: number; readonly atMs: number } {
    return this.#reading;
  }

  /** The number of multi-message responses in progress, for which a shutdown waits. */
  get downloads(): number {
    return this.#downloads;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Whether the client may still be waiting for a response, or reading one. Watches do not count. */
  get isResponding(): boolean {
    if (this.memory.socketMs - this.#respondedMs < limits.responseInFlightMs) return true;
    return this.#downloads > 0 || [...this.#calls].some(({ kind }) => kind !== 'watch');
  }

  addCall(call: CallAccount): void {
    this.#calls.add(call);
  }

  removeCall(call: CallAccount): void {
    this.#calls.delete(call);
  }

  beginDownload(): void {
    this.#downloads++;
  }

  endDownload(): void {
    this.#downloads--;
    this.noteResponseSent();
  }

  noteResponseSent(): void {
    this.#respondedMs = this.memory.socketMs;
  }

  noteProgress(): void {
    this.#progressMs = this.memory.options.monotonic();
  }

  noteInput(): void {
    this.#inputMs = this.memory.tickMs;
  }

  /** Records that the client has read from a response that it requested at `askedMs`. */
  noteResponseRead(askedMs: number): void {
    const reading = this.#reading;
    const isOutdated = this.#progressMs - reading.atMs > limits.responseStallMs / 2;
    if (askedMs > reading.askedMs && !isOutdated) return;
    reading.askedMs = askedMs;
    reading.atMs = this.#progressMs;
  }

  setBackedUp(isBackedUp: boolean): void {
    if (isBackedUp && !this.#isClosed) this.memory.backedUp.add(this);
    else this.memory.backedUp.delete(this);
  }

  /** Logs and counts the reset of a call to `path`, or of this connection. */
  report(path: string, reason: ResetReason, bytes: number): void {
    const { log, onReset } = this.memory.options;
    onReset?.(reason);
    // Do not log the query string, which in a v2 request may hold a key's value.
    const [method = ''] = path.slice(0, LOGGED_PATH_LENGTH_MAX).split('?');
    const fields = { 'remote-addr': this.#connection.peer, method, reason, 'unread-bytes': bytes };
    log.warn('reset a client that did not read its responses', fields);
  }

  overflow(bytes: number): void {
    if (this.#isClosed) return;
    this.report(this.#calls.values().next().value?.method ?? '', 'overflow', bytes);
    this.close();
    this.#connection.destroy();
  }

  close(): void {
    this.#isClosed = true;
    this.memory.connections.delete(this);
    this.memory.backedUp.delete(this);
    for (const call of this.#calls) call.close();
  }
}

/** The connections that have a call waiting. `undefined` stands for in-process calls. */
type Waiters = Pick<ReadonlySet<ConnectionAccount | undefined>, 'size' | 'has'>;

/** The destination of a call's response: an HTTP/2 stream or an HTTP/1.1 connection. */
export interface ResponseTarget {
  /** Whether this stream's flow-control window is used up. The client may still read others. */
  readonly isWindowClosed: boolean;
  reset(): void;
}

/** A chunk of a response that the transport has yet to send. */
export interface Held<Piece extends Message = Uint8Array> {
  readonly piece: Piece;
  readonly sizeClass: ResponseClass;
}

/** Tracks one call's response memory. The call's producers and its transport share the account. */
export class CallAccount {
  readonly method: string;
  kind: Kind = 'read';
  /** The size of the request, which stays in memory while the call waits. */
  requestBytes = 0;
  readonly connection: ConnectionAccount;
  /** Whether the call has had to wait for memory or for a slot under a concurrency limit. */
  hasWaited = false;
  /** Whether the transport converts a stream's responses to JSON, which makes them larger. */
  isJson = false;
  readonly #memory: ResponseMemory;
  readonly #target: ResponseTarget;
  readonly #askedMs: number;
  /**
   * The size class of the last admitted response. All pieces of that response are charged to this
   * class, even if encoding changes their size.
   */
  #admitted: ResponseClass | null = null;
  #reserved: { readonly sizeClass: ResponseClass; bytes: number; readonly isTurn: boolean } | null =
    null;
  #waiting: { readonly sizeClass: ResponseClass; readonly wake: () => void } | null = null;
  #held: Set<Held<Message>> | null = null;
  #heldBytes = 0;
  /** The factor by which JSON enlarges the response that was last estimated. */
  #expansion = 1;
  /** The estimated size of the responses that await their conversion to JSON. */
  #convertingBytes = 0;
  #progressMs = 0;
  #isClosed = false;

  constructor(connection: ConnectionAccount, target: ResponseTarget, method: string) {
    this.connection = connection;
    this.#memory = connection.memory;
    this.#askedMs = connection.memory.tickMs;
    this.#target = target;
    this.method = method;
  }

  get isClosed(): boolean {
    return this.#isClosed || this.connection.isClosed;
  }

  /** When the client last read from this call's response, or from one that is queued before it. */
  get progressMs(): number {
    return this.#target.isWindowClosed ? this.#progressMs : this.#lastProgressMs();
  }

  get isConverting(): boolean {
    return this.#convertingBytes > 0;
  }

  // --- Methods for the code that builds responses ---

  /**
   * Returns a second account for the same stream. An account waits in one queue at a time, so a
   * stream needs one for each size class in which it waits.
   */
  sibling(): CallAccount {
    const account = new CallAccount(this.connection, this.#target, this.method);
    account.kind = this.kind;
    return account;
  }

  get hasTurn(): boolean {
    return this.#reserved?.isTurn === true;
  }

  /** Estimates the size on the wire of a message that has `bytes` and key-value `pairs`. */
  estimate(bytes: number, pairs: number): number {
    if (!this.isJson) return bytes;
    const jsonBytes = Math.ceil(BASE64_EXPANSION * bytes) + pairs * JSON_PAIR_BYTES;
    this.#expansion = jsonBytes / bytes;
    return jsonBytes;
  }

  /**
   * Returns whether there is memory to send an already built response of `bytes`. A response of up
   * to `turnBytes` is always admitted: another account of this stream has reserved memory for it.
   */
  admit(bytes: number, turnBytes = 0): boolean {
    const hasTurn = bytes <= turnBytes;
    const sizeClass = this.#memory.classOf(Math.max(bytes, turnBytes), this.kind);
    if (!hasTurn && !sizeClass.admits(this.connection)) return false;
    this.#admitted = sizeClass;
    return true;
  }

  /**
   * Marks the start of a multi-message response, for which a shutdown waits. Returns a function
   * that marks its end.
   */
  download(): () => void {
    this.connection.beginDownload();
    return () => this.connection.endDownload();
  }

  /**
   * Reserves memory for a response that has grown to `bytes`, until `release`. If this returns
   * false, the producer must discard the partial response and call `wait`.
   */
  reserve(bytes: number): boolean {
    if (bytes <= UNRESERVED_BYTES_MAX) return true;
    if (this.isClosed) return false;
    const old = this.#reserved;
    const hasTurn = old?.isTurn === true && bytes <= old.sizeClass.responseBytesMax;
    const sizeClass = hasTurn ? old.sizeClass : this.#memory.classOf(bytes, this.kind);
    const own = old?.sizeClass === sizeClass ? old : null;
    if (!hasTurn && !sizeClass.admits(this.connection, own?.bytes)) return false;
    this.#admitted = sizeClass;
    if (own === null) this.#replaceReservation(sizeClass, bytes, false);
    else if (bytes > own.bytes) {
      sizeClass.charge(this.connection, bytes - own.bytes);
      own.bytes = bytes;
    }
    sizeClass.noteSize(bytes);
    return true;
  }

  /**
   * Queues the call for memory in the size class of `bytes`. Resolves when memory is granted, or
   * the account is released or closed. Rejects a large request if the waiting requests already use
   * too much memory.
   */
  wait(bytes: number): Promise<void> {
    const sizeClass = this.#memory.classOf(bytes, this.kind);
    this.release();
    if (this.isClosed) return Promise.resolve();
    // Waiting calls may use only half of the request budget, so that other calls can still run.
    const isCrowded = 2 * this.#memory.waitingRequestBytes >= limits.requestsBytesMax;
    if (isCrowded && this.requestBytes > UNRESERVED_BYTES_MAX)
      return Promise.reject(errors.overloaded);
    this.#memory.waitingRequestBytes += this.requestBytes;
    this.hasWaited = true;
    return new Promise((wake) => {
      const calls = sizeClass.waiting.get(this.connection) ?? new Set();
      sizeClass.waiting.set(this.connection, calls.add(this));
      this.#waiting = { sizeClass, wake };
      this.#track();
      if (sizeClass.admits(this.connection)) this.grant(sizeClass);
    });
  }

  /** Frees the call's reserved memory, and takes the call out of the queue if it is waiting. */
  release(): void {
    if (this.#waiting === null && this.#reserved === null) return;
    this.#endWait();
    const old = this.#reserved;
    this.#reserved = null;
    old?.sizeClass.charge(this.connection, -old.bytes);
    this.#track();
  }

  /**
   * Wakes this queued call and reserves memory for it. The size of its response is not known yet,
   * so the reservation is the largest that the size class allows.
   */
  grant(sizeClass: ResponseClass): void {
    this.#endWait();
    const bytes = Math.min(sizeClass.responseBytesMax, sizeClass.bytesMax);
    this.#replaceReservation(sizeClass, bytes, true);
  }

  #endWait(): void {
    if (this.#waiting === null) return;
    const { sizeClass, wake } = this.#waiting;
    this.#waiting = null;
    this.#memory.waitingRequestBytes -= this.requestBytes;
    const calls = sizeClass.waiting.get(this.connection);
    calls?.delete(this);
    if (calls?.size === 0) sizeClass.waiting.delete(this.connection);
    wake();
  }

  #replaceReservation(sizeClass: ResponseClass, bytes: number, isTurn: boolean): void {
    const old = this.#reserved;
    this.#reserved = { sizeClass, bytes, isTurn };
    sizeClass.charge(this.connection, bytes);
    old?.sizeClass.charge(this.connection, -old.bytes);
    this.#track();
  }

  // --- Methods for the transports that send responses ---

  /**
   * Charges the JSON that a message of `messageBytes` will become, until the returned function is
   * called. The message has been admitted, so it is never refused.
   */
  convert(messageBytes: number): () => void {
    const bytes = Math.ceil(messageBytes * this.#expansion);
    const sizeClass = this.#admitted ?? this.#memory.classOf(bytes, this.kind);
    this.#convertingBytes += bytes;
    sizeClass.charge(this.connection, bytes);
    sizeClass.noteSize(this.#chargedBytes);
    return () => {
      this.#convertingBytes -= bytes;
      sizeClass.charge(this.connection, -bytes);
    };
  }

  get #chargedBytes(): number {
    return this.#heldBytes + this.#convertingBytes + (this.#reserved?.bytes ?? 0);
  }

  /**
   * Charges an unsent `piece` of a response to this call, until `drop` is called. If that puts the
   * size class far over budget, the connection that holds the most is closed, possibly this one.
   */
  hold<Piece extends Message>(piece: Piece): Held<Piece> {
    const sizeClass = this.#admitted ?? this.#memory.classOf(piece.length, this.kind);
    const held = { piece, sizeClass };
    if (this.isClosed) return held;
    if (this.#heldBytes === 0) this.#progressMs = this.#memory.options.monotonic();
    this.#held ??= new Set();
    this.#held.add(held);
    this.#count(held, 1);
    sizeClass.noteSize(this.#chargedBytes);
    sizeClass.checkOverflow();
    return held;
  }

  /** Frees the memory charged for a piece of the response, once the transport has sent it. */
  drop(held: Held<Message>): void {
    if (this.#held?.delete(held) !== true) return;
    this.noteProgress();
    if (this.kind !== 'watch') this.connection.noteResponseSent();
    this.#count(held, -1);
  }

  /** Called when the client has taken some of this call's bytes. */
  noteProgress(): void {
    this.connection.noteProgress();
    this.#progressMs = this.connection.progressMs;
    if (this.kind !== 'watch') this.connection.noteResponseRead(this.#askedMs);
  }

  close(): void {
    this.#isClosed = true;
    this.release();
    const all = this.#held;
    this.#held = null;
    if (all !== null) for (const held of all) this.#count(held, -1);
  }

  /**
   * Resets this call if it holds pieces that its client has not taken for `stallMs`, and returns
   * whether it did. With `sizeClass`, only the pieces of that class count.
   */
  resetIfStalled(waiters: Waiters, stallMs: number, sizeClass?: ResponseClass): boolean {
    const { connection } = this;
    // A client that neither reads nor sends gets the longer timeout if it blocks only its own
    // calls. One that still sends gets `stallMs`: it may be a proxy, or have several readers.
    const isAlone = waiters.size === 1 && waiters.has(connection);
    // If the call was queued, its client may have stopped reading long before the response began.
    const stoppedMs = this.hasWaited ? this.#askedMs : this.#progressMs;
    const isPaused = connection.inputMs < stoppedMs + SIGN_OF_LIFE_MS;
    const allowedMs = isAlone && isPaused ? limits.responseAbandonedMs : stallMs;
    if (this.#memory.tickMs - this.#lastProgressMs() < allowedMs) return false;
    const held = [...(this.#held ?? [])];
    if (!held.some((one) => sizeClass === undefined || one.sizeClass === sizeClass)) return false;
    connection.report(this.method, 'stalled', this.#heldBytes);
    this.close();
    this.#target.reset();
    return true;
  }

  /** When the client last read from this call's response, or from one that it may read first. */
  #lastProgressMs(): number {
    const { progressMs, reading } = this.connection;
    // If the stream's flow-control window is open, this response is only queued behind others on
    // the connection, so reading any of them counts as progress.
    if (!this.#target.isWindowClosed) return Math.max(this.#progressMs, progressMs);
    // A client may read concurrent responses in any order, so reading another response counts as
    // progress for this call. Responses requested much later do not count, or a polling client
    // would keep a forgotten stream alive.
    const isAskedTogether = reading.askedMs < this.#progressMs + limits.responseStallMs;
    return isAskedTogether ? Math.max(this.#progressMs, reading.atMs) : this.#progressMs;
  }

  #count({ piece, sizeClass }: Held<Message>, step: 1 | -1): void {
    let bytes = 0;
    let sharedBytes = 0;
    for (const part of partsOf(piece)) {
      const partBytes = step * (part.length + PIECE_OVERHEAD_BYTES);
      bytes += partBytes;
      if (part.length < limits.sharedPieceBytesMin) continue;
      const before = sizeClass.shared.get(part) ?? 0;
      if (before + step === 0) sizeClass.shared.delete(part);
      else sizeClass.shared.set(part, before + step);
      if (before > 0 && before + step > 0) sharedBytes += partBytes;
    }
    this.#heldBytes += bytes;
    this.connection.unreadBytes += bytes;
    if (this.#heldBytes === 0 || this.#heldBytes === bytes) this.#track();
    sizeClass.charge(this.connection, bytes, sharedBytes);
  }

  #track(): void {
    const isActive = this.#heldBytes > 0 || this.#reserved !== null || this.#waiting !== null;
    if (isActive) this.connection.addCall(this);
    else this.connection.removeCall(this);
  }
}
