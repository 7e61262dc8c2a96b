/**
 * Bounds what the kernel holds for clients that do not read. Linux buffers up to 4 MiB for each TCP
 * connection, and cgroup v2 charges that to the container's memory limit.
 *
 * Node cannot limit or query the send buffer of a socket. So every written byte counts as buffered
 * until a sample of the kernel's table of connections shows that it is gone. Writing is free while
 * less than half of the budget is in use. The other half is shared among the connections that
 * write, and a connection whose client takes nothing gets none of it. That connection is reset only
 * if a client that does read has had to wait.
 */

import { Socket } from 'node:net';
import {
  type SendBuffer,
  type SendBufferOwner,
  type SendBuffers,
  UNLIMITED_SEND_BUFFER,
} from '../base/flow/send-buffer.ts';
import { limits } from '../base/limits.ts';
import type { Clock, Stop } from '../base/ports.ts';
import { after, memberClock } from './clock.ts';
import { endpointsOf, readTcpQueues, type TcpQueues } from './tcp-queues.ts';

/** While only stuck connections wait, the pause between samples doubles up to this. */
const PAUSE_MS_MAX = 1000;
/** A connection that has been stuck for less than this may only be waiting for an acknowledgement. */
const ROUND_TRIP_MS_MAX = 1000;
/** Counted in addition to the writers, so that each share leaves room for later writers. */
const SPARE_SHARES = 8;

/** The TCP socket under each TLS socket. Only the former can be reset. */
const underTls = new WeakMap<Socket, Socket>();

export function noteTlsSocket(secured: Socket, tcp: Socket): void {
  underTls.set(secured, tcp);
}

interface Connection {
  readonly socket: Socket;
  readonly owner: SendBufferOwner;
  readonly endpoints: readonly [local: string, remote: string];
  /** The bytes written so far. */
  written: number;
  /** The bytes that the client had taken at the last sample. */
  taken: number;
  /** The bytes that were in the kernel at the last sample. */
  backlog: number;
  /** Whether there was a backlog at the last sample, and nothing was taken since the one before. */
  isStuck: boolean;
  /** When the first and the latest of the consecutive samples that found it stuck were taken. */
  stuckFromMs: number;
  stuckUntilMs: number;
}

/** How long the connection is known to have been stuck. Time without a sample proves nothing. */
function stuckMsOf({ stuckFromMs, stuckUntilMs }: Connection): number {
  return stuckUntilMs - stuckFromMs;
}

function mayBeReading(connection: Connection): boolean {
  return stuckMsOf(connection) < ROUND_TRIP_MS_MAX;
}

/** The first bytes in each buffer are part of what a connection costs, and not of the budget. */
function chargeOf(backlog: number): number {
  return Math.max(0, backlog - limits.socketBufferBytes);
}

export class KernelSendBuffers implements SendBuffers {
  readonly #clock: Clock;
  readonly #readQueues: () => Promise<TcpQueues>;
  /** The connections that may have bytes in the kernel. */
  readonly #loaded = new Set<Connection>();
  /** The connections that have written since the last sample began, and their number before. */
  readonly #writers = new Set<Connection>();
  #earlierWriters = 0;
  /** The connections that wait for room, and the function that resumes each. */
  readonly #waiting = new Map<Connection, () => void>();
  /** The addresses at which clients connect. Closed connections keep their buffers there a while. */
  readonly #listening = new Set<string>();
  /** What the last sample charged to the budget, and what was written since it began. */
  #sampledBytes = 0;
  #newBytes = 0;
  #pauseMs = 1;
  #stopTimer: Stop | null = null;
  #isSampling = false;

  constructor(clock: Clock, readQueues: () => Promise<TcpQueues>) {
    this.#clock = clock;
    this.#readQueues = readQueues;
  }

  get waiting(): number {
    return [...this.#waiting.keys()].filter(mayBeReading).length;
  }

  monotonic(): number {
    return this.#clock.monotonic();
  }

  track(socket: object, owner: SendBufferOwner): SendBuffer {
    if (limits.sendBuffersBytesMax === Number.POSITIVE_INFINITY) return UNLIMITED_SEND_BUFFER;
    // The buffer of a Unix socket is small, and does not grow.
    if (!(socket instanceof Socket) || socket.remotePort === undefined)
      return UNLIMITED_SEND_BUFFER;
    const connection: Connection = {
      socket,
      owner,
      endpoints: endpointsOf(socket),
      written: 0,
      taken: 0,
      backlog: 0,
      isStuck: false,
      stuckFromMs: 0,
      stuckUntilMs: 0,
    };
    this.#listening.add(connection.endpoints[0]);
    socket.once('close', () => this.#forget(connection));
    return {
      room: () => this.#roomOf(connection),
      onRoom: (fn) => this.#wait(connection, fn),
      wrote: (bytes) => this.#wrote(connection, bytes),
      isHeldBack: () => this.#waiting.has(connection) && mayBeReading(connection),
      abort: () => this.#abort(connection),
    };
  }

  get #freeBytes(): number {
    return limits.sendBuffersBytesMax - this.#sampledBytes - this.#newBytes;
  }

  get #isScarce(): boolean {
    return this.#freeBytes < limits.sendBuffersBytesMax / 2;
  }

  /**
   * How much a connection may have in the kernel while room is scarce. The share also grows with
   * what its client has taken, so a client that has only filled its receive buffer gets little.
   */
  #shareOf({ taken }: Connection): number {
    const writers = Math.max(this.#writers.size, this.#earlierWriters);
    const share = Math.min(this.#freeBytes / (writers + SPARE_SHARES), taken / 4);
    return Math.max(Math.floor(share), limits.socketBufferBytes);
  }

  #roomOf(connection: Connection): number {
    const { isStuck, written, taken } = connection;
    // Stuck connections stop early, so that they do not take the room that a reset has just freed.
    if (isStuck && this.#sampledBytes > limits.sendBuffersBytesMax / 4) return 0;
    if (!this.#isScarce) return Number.POSITIVE_INFINITY;
    return this.#shareOf(connection) - (written - taken);
  }

  #wrote(connection: Connection, bytes: number): void {
    if (connection.socket.destroyed) return;
    connection.written += bytes;
    this.#newBytes += bytes;
    this.#loaded.add(connection);
    this.#writers.add(connection);
    // Sample before the room runs out, so that a client that reads seldom has to wait.
    const unsampled = connection.written - connection.taken - connection.backlog;
    const isRunningOut = this.#isScarce && unsampled > this.#shareOf(connection) / 2;
    if (isRunningOut || this.#newBytes > limits.sendBuffersBytesMax / 4) this.#sampleSoon();
  }

  #wait(connection: Connection, resume: () => void): void {
    if (connection.socket.destroyed) return;
    const isNew = !this.#waiting.has(connection);
    this.#waiting.set(connection, resume);
    if (isNew) this.#sampleSoon();
  }

  #forget(connection: Connection): void {
    this.#loaded.delete(connection);
    this.#writers.delete(connection);
    this.#waiting.delete(connection);
  }

  #abort(connection: Connection): void {
    const tcp = underTls.get(connection.socket) ?? connection.socket;
    // libuv refuses to reset a socket while it shuts down, and would then leave it open.
    if (!tcp.destroyed && !connection.socket.writableEnded) tcp.resetAndDestroy();
    this.#sampledBytes -= chargeOf(connection.backlog);
    connection.backlog = 0;
    this.#forget(connection);
  }

  #sampleSoon(): void {
    if (this.#stopTimer !== null && this.#pauseMs === 1) return;
    this.#pauseMs = 1;
    if (!this.#isSampling) this.#schedule();
  }

  #schedule(): void {
    this.#stopTimer?.();
    this.#stopTimer = after(this.#clock, this.#pauseMs, () => void this.#sample());
  }

  async #sample(): Promise<void> {
    this.#stopTimer = null;
    this.#isSampling = true;
    this.#pauseMs = Math.min(2 * this.#pauseMs, PAUSE_MS_MAX);
    // What Node still buffers has not reached the kernel, so the sample says nothing about it.
    const handedOver = [...this.#loaded].map(
      (connection) => [connection, connection.written - connection.socket.writableLength] as const,
    );
    const sampledNewBytes = this.#newBytes;
    this.#earlierWriters = this.#writers.size;
    this.#writers.clear();
    // If the kernel's table cannot be read, the buffers count as empty, so that writing goes on.
    const queues = await this.#readQueues().catch((): TcpQueues => new Map());
    this.#newBytes -= sampledNewBytes;
    this.#sampledBytes = 0;
    for (const local of this.#listening) {
      for (const bytes of queues.get(local)?.values() ?? []) this.#sampledBytes += chargeOf(bytes);
    }
    for (const [connection, bytes] of handedOver) this.#update(connection, bytes, queues);
    const waiting = [...this.#waiting.keys()];
    // A waiting connection with an empty buffer was held back by us, and not by its client.
    if (waiting.some(({ backlog }) => backlog === 0)) this.#resetStalled();
    if (waiting.some(({ isStuck }) => !isStuck)) this.#pauseMs = 1;
    for (const connection of waiting) this.#resumeIfRoom(connection);
    this.#isSampling = false;
    if (this.#waiting.size > 0 || this.#pauseMs === 1) this.#schedule();
  }

  #update(connection: Connection, handedOver: number, queues: TcpQueues): void {
    const [local, remote] = connection.endpoints;
    const backlog = queues.get(local)?.get(remote) ?? 0;
    const taken = handedOver - backlog;
    const hasMoved = taken > connection.taken;
    connection.backlog = backlog;
    connection.taken = taken;
    const wasStuck = connection.isStuck;
    connection.isStuck = backlog > 0 && !hasMoved;
    connection.stuckUntilMs = this.monotonic();
    if (!wasStuck || !connection.isStuck) connection.stuckFromMs = connection.stuckUntilMs;
    if (hasMoved) connection.owner.moved();
    if (taken === connection.written) this.#loaded.delete(connection);
  }

  #resumeIfRoom(connection: Connection): void {
    const resume = this.#waiting.get(connection);
    if (resume === undefined || this.#roomOf(connection) <= 0) return;
    this.#waiting.delete(connection);
    resume();
  }

  /** Resets the stalled connections that hold the most, until writing is free again. */
  #resetStalled(): void {
    const stalled = [...this.#loaded].filter(
      (one) => one.isStuck && stuckMsOf(one) >= limits.responseStallMs && chargeOf(one.backlog) > 0,
    );
    for (const { owner, backlog } of stalled.sort((a, b) => b.backlog - a.backlog)) {
      if (2 * this.#sampledBytes < limits.sendBuffersBytesMax) return;
      owner.stalled(backlog);
    }
  }
}

/** The memory limit is that of the process, so all its members share one budget. */
export const sendBuffers: SendBuffers = new KernelSendBuffers(memberClock, readTcpQueues);
