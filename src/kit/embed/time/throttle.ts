/**
 * Slows down clients that call without a pause, because manual time advances only while the members
 * are idle. The requests of a *busy* method wait for the next step of time. Its callers then make
 * one call per step, and time never jumps while a member works on one.
 */

import type { Caller } from '../../../server/calls/access.ts';
import type { RpcGate } from '../../../server/calls/rpc-gate.ts';
import { Pause } from '../faults/pause.ts';
import type { Activity } from './activity.ts';

/**
 * Clients may send requests in this many event loop turns of one step. A burst of concurrent calls
 * takes few turns, so it finishes before time moves on.
 */
const TURNS_MAX = 200;
/**
 * A patient advance also waits for this many requests in one step, so that a long chain of calls can
 * end. A limit on turns would let the cost of endless loops grow with their number.
 */
const PATIENT_REQUESTS_MAX = 2000;
/** After that, a method is busy if it has had more than this many requests in the step. */
const REQUESTS_MAX = 10;

interface Traffic {
  readonly pause: Pause;
  requests: number;
  isBusy: boolean;
}

export class Throttle {
  readonly #isAdvancing: () => boolean;
  readonly #activity: Activity;
  readonly #byPath = new Map<string, Traffic>();
  /** The number of turns of this step that had a request, and the last of them. */
  #turns = 0;
  #lastTurn = -1;
  #requests = 0;
  /** It ends when a method becomes busy, so that an endless loop is waited for only once. */
  #isPatient = false;

  constructor(isAdvancing: () => boolean, activity: Activity) {
    this.#isAdvancing = isAdvancing;
    this.#activity = activity;
  }

  /** Whether any request waits for the next step. */
  get isHolding(): boolean {
    return this.#byPath.values().some(({ pause }) => pause.isPaused);
  }

  /** Whether requests of the method with this gRPC path wait for the next step. */
  holds(path: string): boolean {
    return this.#byPath.get(path)?.pause.isPaused === true;
  }

  /** Prepares for an advance. A patient one forgets which methods were busy. */
  begin(isPatient: boolean): void {
    this.#isPatient = isPatient;
    if (isPatient) for (const traffic of this.#byPath.values()) traffic.isBusy = false;
  }

  /** Wraps `inner`. `onHeld` gets each unary call that has to wait. */
  gate(inner: RpcGate, onHeld: (caller: Caller) => void): RpcGate {
    return {
      ...inner,
      unary: (method, request, caller) => {
        const traffic = this.#trafficOf(method.path);
        this.#count(traffic);
        const gate = traffic.pause.isPaused ? traffic.pause.gate(inner, onHeld) : inner;
        return gate.unary(method, request, caller);
      },
      stream: (method, caller, output) => {
        const traffic = this.#trafficOf(method.path);
        const input = traffic.pause.gate(inner).stream(method, caller, output);
        const message = (request: Uint8Array): void => {
          this.#count(traffic);
          input.message(request);
        };
        return { ...input, message };
      },
    };
  }

  /**
   * Begins the next step, in which a method stays busy only if it has waiting requests. Returns
   * whether any has.
   */
  nextStep(): boolean {
    const all = [...this.#byPath.values()];
    for (const traffic of all) traffic.isBusy = traffic.pause.isPaused;
    this.release();
    return all.some(({ isBusy }) => isBusy);
  }

  /** Executes the waiting requests. */
  release(): void {
    this.#turns = 0;
    this.#requests = 0;
    for (const traffic of this.#byPath.values()) {
      traffic.requests = 0;
      traffic.pause.clear();
    }
  }

  #count(traffic: Traffic): void {
    if (!this.#isAdvancing() || traffic.pause.isPaused) return;
    this.#activity.allowRequest();
    if (this.#lastTurn !== this.#activity.turn) this.#turns++;
    this.#lastTurn = this.#activity.turn;
    traffic.requests++;
    if (++this.#requests <= PATIENT_REQUESTS_MAX && this.#isPatient) return;
    traffic.isBusy ||= this.#turns > TURNS_MAX && traffic.requests > REQUESTS_MAX;
    if (!traffic.isBusy) return;
    this.#isPatient = false;
    traffic.pause.begin();
  }

  #trafficOf(path: string): Traffic {
    const create = (): Traffic => ({ pause: new Pause(), requests: 0, isBusy: false });
    return this.#byPath.getOrInsertComputed(path, create);
  }
}
