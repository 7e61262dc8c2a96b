/**
 * Spreads the stores and clusters over threads, so that parallel tests do not slow each other. The
 * main thread comes first, so a suite that has one store at a time starts no other.
 */

import { availableParallelism } from 'node:os';
import { after, systemClock } from '../../platform/clock.ts';
import type { EtcdCluster } from '../embed/cluster.ts';
import { ControlError } from './errors.ts';
import { type Lane, type LaneOptions, LocalLane, type Request, type Response } from './lane.ts';
import { closeAll } from './registry.ts';
import type { Route } from './routes.ts';
import { type StartThread, ThreadLane } from './thread-lane.ts';

/** The default for how many stores and clusters may be open at once. */
export const STORES_MAX = 100;
/** This includes the main thread. Even with few cores, the system shares them fairly among threads. */
const THREADS_MAX = Math.min(Math.max(availableParallelism(), 4), 16);
/** A thread without stores waits this long for the next test. */
const IDLE_MS = 10_000;

interface Options extends Omit<LaneOptions, 'idPrefix'> {
  readonly storesMax: number;
  /** Without it, all stores run in the main thread. */
  readonly startThread: StartThread | undefined;
}

interface Slot {
  readonly idPrefix: string;
  readonly lane: Lane;
  /** The number of its stores and clusters, including those that are starting or closing. */
  stores: number;
  cancelEnd?: () => void;
}

export class Lanes {
  readonly #options: Options;
  readonly #main: Slot & { readonly lane: LocalLane };
  readonly #slots = new Set<Slot>();
  /** The paths of clusters that were started elsewhere. Most suites leave theirs idle. */
  readonly #adopted = new Set<string>();
  #threadsStarted = 0;
  #isClosed = false;

  constructor(options: Options) {
    this.#options = options;
    this.#main = { idPrefix: '', lane: new LocalLane({ ...options, idPrefix: '' }), stores: 0 };
    this.#slots.add(this.#main);
  }

  adopt(cluster: EtcdCluster): string {
    const path = this.#main.lane.adopt(cluster);
    this.#adopted.add(path);
    return path;
  }

  /** Executes a request in the thread of the object with this `id`, or chooses one for a start. */
  async call(route: Route, id: string, request: Request): Promise<Response> {
    if (this.#isClosed) throw new ControlError(409, 'the control API is shutting down');
    const isStart = route.resource === null || route.name === 'fork';
    if (isStart) this.#checkRoom();
    const slot = route.resource === null ? this.#choose(request) : this.#find(id);
    if (isStart) this.#count(slot, 1);
    const response = await slot.lane.call(request);
    // A store is closed even if the response says that a fault has tested nothing.
    const hasClosed =
      route.name === 'close' &&
      /^(store|cluster)$/.test(`${route.resource}`) &&
      response.status !== 404;
    const isGone = isStart
      ? response.status !== 200
      : hasClosed && !this.#adopted.delete(request.url);
    if (isGone) this.#count(slot, -1);
    return response;
  }

  /** Closes all that is still open, and then throws if one of its faults has tested nothing. */
  async close(): Promise<void> {
    this.#isClosed = true;
    for (const slot of this.#slots) slot.cancelEnd?.();
    await closeAll([...this.#slots].map(({ lane }) => lane));
  }

  #checkRoom(): void {
    const { storesMax } = this.#options;
    const open = [...this.#slots].reduce((sum, { stores }) => sum + stores, this.#adopted.size);
    if (open < storesMax) return;
    const text = `${storesMax} stores and clusters are open: close one, or raise --max-stores`;
    throw new ControlError(429, text);
  }

  /** The main thread refuses the IDs of a thread that has ended, like any unknown ID. */
  #find(id: string): Slot {
    const prefix = /^\d+-/.exec(id)?.[0];
    return this.#slots.values().find(({ idPrefix }) => idPrefix === prefix) ?? this.#main;
  }

  #choose({ body }: Request): Slot {
    const { startThread, defaults, limits } = this.#options;
    // Members of another program are processes already.
    const program = body['program'] ?? defaults.program ?? process.env['ETCD_NODE_PROGRAM'];
    if (startThread === undefined || program) return this.#main;
    const least = [...this.#slots].reduce((best, one) => (one.stores < best.stores ? one : best));
    if (least.stores === 0 || this.#slots.size >= THREADS_MAX) return least;
    const idPrefix = `${++this.#threadsStarted}-`;
    const slot = {
      idPrefix,
      lane: new ThreadLane(startThread, { defaults, limits, idPrefix }),
      stores: 0,
    };
    this.#slots.add(slot);
    return slot;
  }

  #count(slot: Slot, change: 1 | -1): void {
    slot.stores += change;
    slot.cancelEnd?.();
    if (slot.stores > 0 || slot === this.#main || this.#isClosed) return;
    slot.cancelEnd = after(systemClock, IDLE_MS, () => {
      this.#slots.delete(slot);
      void slot.lane.close();
    });
  }
}
