/** Freezes a member or client as SIGSTOP would: its timers, requests and output wait. */

import type { Socket } from 'node:net';
import { errors } from '../../../base/errors.ts';
import { type Fault, FaultSet } from '../../../base/fault.ts';
import { type Clock, type Stop, workClock } from '../../../base/ports.ts';
import { type Caller, keepingWrites } from '../../../server/calls/access.ts';
import type { RpcGate } from '../../../server/calls/rpc-gate.ts';

/** The maximum total size of the requests queued during a pause. Further ones are refused. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;
const REQUEST_OVERHEAD_BYTES = 1024;

export class Pause {
  readonly #faults = new FaultSet<(() => void) | null>(() => this.#update());
  readonly #sockets = new Set<Socket>();
  readonly #held: (() => void)[] = [];
  #heldBytes = 0;
  #isPaused = false;
  readonly #isHitByClients: boolean;

  /** By default each delayed callback is a hit. With `isHitByClients`, only a client's data is. */
  constructor(isHitByClients = false) {
    this.#isHitByClients = isHitByClients;
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  get hasSockets(): boolean {
    return this.#sockets.size > 0;
  }

  /** `onHit` is called for each callback that the pause delays. */
  begin(onHit: (() => void) | null = null): Fault {
    return this.#faults.add(onHit);
  }

  clear(): void {
    this.#faults.clear();
  }

  /** Runs `fn` now, or when the pause ends. */
  run(fn: () => void): void {
    if (!this.#isPaused) return fn();
    if (!this.#isHitByClients) this.#hit();
    this.#held.push(fn);
  }

  #hit(): void {
    for (const onHit of this.#faults.hit(() => true)) onHit?.();
  }

  /** Wraps a clock. Time passes during a pause, and a missed timer fires once on resuming. */
  clock(inner: Clock): Clock {
    return {
      ...inner,
      defer: (fn) => inner.defer(() => this.run(fn)),
      every: (ms, fn) => this.#every(inner, ms, fn),
      everyAtWork: (ms, fn) => this.#every(workClock(inner), ms, fn),
    };
  }

  #every(inner: Pick<Clock, 'every'>, ms: number, fn: () => void): Stop {
    let stop: Stop | null = null;
    const fire = (): void => {
      if (!this.#isPaused) return fn();
      stop?.();
      this.run(() => {
        if (stop === null) return;
        stop = inner.every(ms, fire);
        fn();
      });
    };
    stop = inner.every(ms, fire);
    return () => {
      stop?.();
      stop = null;
    };
  }

  /** Nothing is written to `socket` during a pause, not even the response to a ping. */
  silence(socket: Socket): void {
    this.#sockets.add(socket);
    socket.once('close', () => this.#sockets.delete(socket));
    if (this.#isPaused) socket.cork();
    if (!this.#isHitByClients) return;
    this.#hit();
    socket.on('data', () => this.#hit());
  }

  /** Wraps `gate` so that requests wait during a pause. `onHeld` gets each waiting unary call. */
  gate(gate: RpcGate, onHeld?: (caller: Caller) => void): RpcGate {
    return {
      ...gate,
      unary: (method, request, caller) => {
        if (!this.#isPaused) return gate.unary(method, request, caller);
        const kept = this.#keep(request);
        // Execute a write even if its client cancels during the pause. A real process that resumes
        // may do so too, before it notices that the client has left.
        const late = keepingWrites(caller);
        onHeld?.(late);
        const resumed = new Promise<void>((resolve) => this.run(resolve));
        return resumed.then(() => gate.unary(method, kept, late));
      },
      stream: (method, caller, output) => {
        const input = gate.stream(method, caller, output);
        let isOpen = true;
        const later = (step: () => void): void =>
          this.run(() => {
            try {
              if (isOpen) step();
            } catch (error) {
              output.end(error);
            }
          });
        return {
          message: (request) => {
            if (!this.#isPaused) return input.message(request);
            const kept = this.#keep(request);
            later(() => input.message(kept));
          },
          halfClose: () => later(() => input.halfClose()),
          close() {
            isOpen = false;
            input.close();
          },
        };
      },
    };
  }

  #keep(request: Uint8Array): Uint8Array {
    this.#heldBytes += request.length + REQUEST_OVERHEAD_BYTES;
    if (this.#heldBytes > HELD_BYTES_MAX) throw errors.tooManyRequests;
    return Buffer.from(request);
  }

  #update(): void {
    const isPaused = this.#faults.active.length > 0;
    if (isPaused === this.#isPaused) return;
    this.#isPaused = isPaused;
    for (const socket of this.#sockets) {
      if (isPaused) socket.cork();
      else socket.uncork();
    }
    this.#heldBytes = 0;
    for (const fn of this.#held.splice(0)) this.run(fn);
  }
}
