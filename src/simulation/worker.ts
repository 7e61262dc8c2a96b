/** A simulated process that runs the user's code with the ordinary client. */

import type { Random } from '../base/ports.ts';
import { connectWith, type EtcdClient } from '../client/client.ts';
import type { ConnectOptions } from '../client/options.ts';
import type { ClientRuntime } from '../client/runtime.ts';
import { millisecondsOf } from '../config/durations.ts';
import { SimulatedChannel } from './channel.ts';
import { oneOf, type SimulatedCluster } from './cluster.ts';
import type { Connection, Origin } from './connection.ts';
import { fractionOf, type Globals, withGlobals } from './globals.ts';
import { Life } from './life.ts';
import { countReading, guarded } from './loops.ts';
import type { Frontend } from './member-network.ts';
import type { SimulationClock, SimulationContext } from './options.ts';
import { Timers } from './timers.ts';
import type { Detail } from './trace.ts';

export type Program = (context: Omit<SimulationContext, 'state'>) => unknown;

interface WorkerParts {
  readonly name: string;
  /** Its address in the network. */
  readonly number: number;
  readonly program: Program;
  readonly cluster: SimulatedCluster;
  readonly random: Random;
  readonly simulatesGlobals: boolean;
  /** Called in each event of its process. */
  readonly onEvent: (worker: Worker) => void;
}

const LOG_CHARACTERS_MAX = 1000;

export class Worker {
  readonly #parts: WorkerParts;
  readonly #connections = new Set<Connection>();
  #stop = new AbortController();
  readonly name: string;
  readonly number: number;
  life: Life;
  isDone = false;
  onRequest: Origin['onRequest'] = () => false;
  onResponse: Origin['onResponse'] = () => {};

  constructor(parts: WorkerParts) {
    this.#parts = parts;
    this.name = parts.name;
    this.number = parts.number;
    this.life = this.#start(0);
  }

  /** Like a Node process, a program that uses the globals lives on while it has timers or calls. */
  get isActive(): boolean {
    return !this.isDone || (this.#parts.simulatesGlobals && this.life.hasRefs);
  }

  /** Fails the run. `how` says where the error came from, if not from the program's function. */
  fail(cause: unknown, how?: string): void {
    const text = `${this.name} failed${how === undefined ? '' : ` with ${how}`}`;
    this.#parts.cluster.failed(new Error(text, { cause }));
  }

  note(text: string, isRoutine = false, detail?: Detail): void {
    const { trace, timeline } = this.#parts.cluster;
    trace.note(timeline.nowMs, `${this.name} ${text}`, isRoutine, detail);
  }

  /** Asks the program to return. */
  stop(): void {
    this.life.after(0, () => this.#stop.abort());
  }

  resetConnections(): void {
    for (const connection of this.#connections) connection.reset();
  }

  /** No `finally` block runs and no lease is revoked. The program starts again after `downMs`. */
  crash(downMs: number): void {
    this.life.end();
    this.resetConnections();
    this.#stop = new AbortController();
    this.isDone = false;
    this.life = this.#start(downMs);
  }

  #start(delayMs: number): Life {
    const { cluster, program } = this.#parts;
    const life = new Life(cluster.timeline, () => {});
    const globals = this.#parts.simulatesGlobals ? this.#globals(life) : null;
    life.enter = (event) => {
      this.#parts.onEvent(this);
      if (globals === null) event();
      else withGlobals(globals, event);
    };
    const { signal } = this.#stop;
    const run = async (): Promise<void> => {
      this.note('starts', delayMs === 0);
      try {
        await program(this.#context(life, signal));
      } catch (cause) {
        // A promise that another worker resolves can resume it.
        if (life.isOver) return this.fail(cause, 'an error after its crash');
        if (!isAbortBy(signal, cause)) this.fail(cause);
      }
      life.after(0, () => {
        this.note('returns', true);
        this.isDone = true;
      });
    };
    life.after(delayMs, () => void run());
    return life;
  }

  #context(life: Life, signal: AbortSignal): Omit<SimulationContext, 'state'> {
    const { name, cluster, random } = this.#parts;
    const connect: SimulationContext['connect'] = (options = {}) => {
      const urls = cluster.machines.map(({ clientUrl }) => clientUrl);
      urls.push(...urls.splice(0, random.below(urls.length)));
      return this.#connect(life, urls, options, (url) => cluster.frontends.get(url));
    };
    return {
      name,
      client: connect(),
      connect,
      clock: clockOf(life),
      random: () => fractionOf(random),
      signal,
      log: (text) => this.note(String(text).slice(0, LOG_CHARACTERS_MAX)),
    };
  }

  #globals(life: Life): Globals {
    const { cluster, random } = this.#parts;
    const { machines, frontends } = cluster;
    return {
      timers: new Timers(life),
      random,
      report: (found) => cluster.failed(found),
      fail: (error) => this.fail(error),
      connect: (endpoints, options) => {
        // The program's own URLs stand for the members in order. A single one is a load balancer.
        const find = (url: string): Frontend | undefined => {
          if (machines.some(({ clientUrl }) => clientUrl === url)) return frontends.get(url);
          if (!urls.includes(url)) urls.push(url);
          const own = urls.length > 1 ? machines[urls.indexOf(url) % machines.length] : undefined;
          return frontends.get((own ?? oneOf(random, machines)).clientUrl);
        };
        const client = this.#connect(life, endpoints, options, find);
        const urls = [...client.endpoints];
        return client;
      },
    };
  }

  #connect(
    life: Life,
    endpoints: string | readonly string[],
    options: ConnectOptions,
    find: (url: string) => Frontend | undefined,
  ): EtcdClient {
    const { number, cluster, random } = this.#parts;
    const origin: Origin = {
      network: cluster.network,
      number,
      life,
      connections: this.#connections,
      note: (text, isRoutine, detail) => this.note(text, isRoutine, detail),
      onRequest: (rpc, request) => !life.isOver && this.onRequest(rpc, request),
      onResponse: (rpc) => this.onResponse(rpc),
    };
    const onCallbackError = (error: unknown): void => this.fail(error, 'an error in a callback');
    // A login may be on behalf of a background call, such as a lease renewal.
    const onNeedlessLogin: ConnectOptions['onNeedlessLogin'] = (refusal) => {
      try {
        options.onNeedlessLogin?.(refusal);
      } catch (error) {
        onCallbackError(error);
        throw error;
      }
    };
    return connectWith(
      endpoints,
      { ...options, onNeedlessLogin },
      {
        clock: clientClockOf(life),
        random,
        onCallbackError,
        openChannel: (url, given) => new SimulatedChannel(origin, () => find(url), given),
      },
    );
  }
}

/** Node's own functions reject with an `AbortError` whose cause is the signal's reason. */
function isAbortBy(signal: AbortSignal, error: unknown): boolean {
  if (!signal.aborted) return false;
  const { code, cause } = Object(error);
  return error === signal.reason || (code === 'ABORT_ERR' && cause === signal.reason);
}

function clientClockOf(life: Life): ClientRuntime['clock'] {
  return {
    monotonic: life.clock.monotonic,
    every(ms, fn) {
      const [unref, stop] = [life.ref(), life.clock.every(ms, fn)];
      return () => {
        unref();
        stop();
      };
    },
  };
}

function clockOf(life: Life): SimulationClock {
  // As with Node's timers, the minimum is 1 ms, so a polling loop lets time pass.
  const after = (duration: string | number, what: string, fn: () => void): void =>
    life.after(Math.max(1, millisecondsOf(duration, what)), fn);
  const sleep: SimulationClock['sleep'] = (duration, { signal } = {}) =>
    new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const abort = (): void => {
        unref();
        reject(signal?.reason);
      };
      after(duration, 'clock.sleep', () => {
        unref();
        signal?.removeEventListener('abort', abort);
        resolve();
      });
      const unref = life.ref();
      signal?.addEventListener('abort', abort);
    });
  return {
    now() {
      countReading();
      return Math.floor(life.clock.now());
    },
    sleep: guarded(sleep),
    timeout(duration) {
      const controller = new AbortController();
      after(duration, 'clock.timeout', () => {
        controller.abort(new DOMException('The operation timed out', 'TimeoutError'));
      });
      return controller.signal;
    },
  };
}
