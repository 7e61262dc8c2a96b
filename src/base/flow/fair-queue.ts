/**
 * Fair queueing of parse time across connections. Thousands of connections may become readable in
 * one event loop iteration, and some input takes a thousand times longer to parse than to send.
 * Each iteration therefore has a time budget, and connections queue once it is spent.
 *
 * The queue shares time, not turns (weighted fair queueing). A virtual clock tracks the time that
 * each waiting connection is entitled to, and connections run in order of virtual finish time. A
 * cheap connection runs soon, and an expensive one waits until the others have had their share. The
 * cost of a connection's next time slice is estimated from its previous one.
 *
 * TLS handshakes have a lane of their own, because one takes as long as dozens of requests. While
 * both kinds of work wait, each gets half of the time.
 */

import { afterPromises } from '../host.ts';
import { limits } from '../limits.ts';
import type { Clock } from '../ports.ts';

/** The scheduling state of one connection. */
export interface Flow {
  /** When the connection's last time slice ended, on the virtual clock that orders the queue. */
  virtualFinishMs: number;
  /** The real duration of the connection's last time slice. */
  lastSliceMs: number;
  /** Work requested during the current time slice, to be queued after it. `null` between slices. */
  asked: (() => void)[] | null;
}

interface QueuedWork {
  readonly dueMs: number;
  readonly flow: Flow;
  readonly work: () => void;
}

/**
 * The most time that a connection is charged for one time slice. Without a cap, a pause of the
 * whole process would push the connection that happened to be running far back in the queue.
 */
const CHARGED_MS_MAX = 0.25;
/** The most time charged for one TLS handshake step, in case the process was paused during it. */
const HANDSHAKE_CHARGED_MS_MAX = 50;

export class FairQueue {
  readonly #clock: Pick<Clock, 'monotonic' | 'defer'>;
  /** The queued work, sorted by virtual finish time, with ties in arrival order. */
  readonly #entries: QueuedWork[] = [];
  readonly #handshakes: (() => void)[] = [];
  /**
   * The time owed to established connections before the next TLS handshake may run. It is negative
   * if they have used more than their share.
   */
  #owedMs = 0;
  #virtualMs = 0;
  /** When this event loop iteration started to use its time budget, or `null` if it has not. */
  #sinceMs: number | null = null;
  /** When parsing was paused to accept more connections, or `null` if it is not paused for that. */
  #spentMs: number | null = null;
  #hasAccepted = false;

  constructor(clock: Pick<Clock, 'monotonic' | 'defer'>) {
    this.#clock = clock;
  }

  get waiting(): number {
    return this.#entries.length + this.#handshakes.length;
  }

  createFlow(): Flow {
    return { virtualFinishMs: this.#virtualMs, lastSliceMs: 0, asked: null };
  }

  /** Runs `work` now if the time budget allows. Otherwise queues it and returns false. */
  take(flow: Flow, work: () => void): boolean {
    if (!this.#hasTime()) {
      this.wait(flow, work);
      return false;
    }
    if (flow.asked === null) this.#runSlice(flow, work);
    else work();
    return true;
  }

  /** Queues `work` for the connection's next time slice. Never runs it synchronously. */
  wait(flow: Flow, work: () => void): void {
    if (flow.asked === null) this.#enqueue(flow, work);
    else flow.asked.push(work);
  }

  /** Queues a step of a handshake. Never runs it synchronously. */
  waitForHandshake(work: () => void): void {
    this.#handshakes.push(work);
    this.#hasTime();
  }

  /** Calls `fn` after the next poll of the sockets. A single `defer` could run before that poll. */
  afterPoll(fn: () => void): void {
    this.#clock.defer(() => this.#clock.defer(fn));
  }

  /**
   * Records an accepted connection. More may wait in the kernel's backlog, and Node may accept only
   * one per event loop iteration, so long iterations would make those clients time out. While
   * connections arrive, the parse time budget is thus not renewed, for up to `limits.acceptMsMax`.
   */
  noteAccepted(): void {
    this.#hasAccepted = true;
  }

  #enqueue(flow: Flow, work: () => void): void {
    const dueMs = this.#nextFinishMs(flow);
    let low = 0;
    let high = this.#entries.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((this.#entries[middle]?.dueMs ?? 0) <= dueMs) low = middle + 1;
      else high = middle;
    }
    this.#entries.splice(low, 0, { dueMs, flow, work });
    this.#hasTime();
  }

  #runSlice(flow: Flow, work: () => void): void {
    const beganMs = this.#clock.monotonic();
    flow.asked = [];
    // End the time slice only after the `nextTick` and promise callbacks that `work` triggers,
    // because they do part of the connection's work.
    afterPromises(() => this.#endSlice(flow, beganMs));
    work();
  }

  #endSlice(flow: Flow, beganMs: number): void {
    const { asked } = flow;
    flow.asked = null;
    flow.lastSliceMs = this.#clock.monotonic() - beganMs;
    this.#owedMs = Math.max(this.#owedMs - flow.lastSliceMs, -limits.receiveMsPerTurn);
    flow.virtualFinishMs = this.#nextFinishMs(flow);
    this.#virtualMs += Math.min(flow.lastSliceMs, CHARGED_MS_MAX) / (this.#entries.length + 1);
    for (const work of asked ?? []) this.#enqueue(flow, work);
    this.#next();
  }

  #runHandshake(work: () => void): void {
    const beganMs = this.#clock.monotonic();
    afterPromises(() => {
      const chargedMs = Math.min(this.#clock.monotonic() - beganMs, HANDSHAKE_CHARGED_MS_MAX);
      // Established connections are now owed as much time as the handshake took. Any earlier credit
      // of theirs is dropped, because none of them was waiting to use it.
      this.#owedMs = Math.min(this.#owedMs, 0) + chargedMs;
      this.#next();
    });
    work();
  }

  /**
   * Estimates when the connection's next time slice ends on the virtual clock, assuming that it
   * takes as long as the last one.
   */
  #nextFinishMs({ virtualFinishMs, lastSliceMs }: Flow): number {
    return Math.max(virtualFinishMs, this.#virtualMs) + Math.min(lastSliceMs, CHARGED_MS_MAX);
  }

  #hasTime(): boolean {
    const nowMs = this.#clock.monotonic();
    if (this.#sinceMs !== null) return nowMs - this.#sinceMs < limits.receiveMsPerTurn;
    this.#sinceMs = nowMs;
    this.#clock.defer(this.#endIteration);
    return true;
  }

  readonly #endIteration = (): void => {
    if (this.#hasAccepted && this.#mayKeepAccepting()) {
      this.#clock.defer(this.#endIteration);
    } else {
      this.#sinceMs = null;
      this.#spentMs = null;
    }
    this.#hasAccepted = false;
    this.#next();
  };

  #mayKeepAccepting(): boolean {
    if (this.#hasTime()) return true;
    const nowMs = this.#clock.monotonic();
    this.#spentMs ??= nowMs;
    return nowMs - this.#spentMs < limits.acceptMsMax;
  }

  #next(): void {
    if (this.waiting === 0 || !this.#hasTime()) return;
    if (this.#entries.length === 0 || this.#owedMs <= 0) {
      const handshake = this.#handshakes.shift();
      if (handshake !== undefined) return this.#runHandshake(handshake);
    }
    const next = this.#entries.shift();
    if (next !== undefined) this.#runSlice(next.flow, next.work);
  }
}
