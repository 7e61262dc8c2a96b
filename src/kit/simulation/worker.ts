/** A simulated process that runs the user's code with the ordinary client. */

import type { Random } from '../../base/ports.ts';
import { connectWith, type EtcdClient } from '../../client/client.ts';
import type { ConnectOptions } from '../../client/options.ts';
import type { ClientRuntime } from '../../client/runtime.ts';
import { millisecondsOf } from '../../config/durations.ts';
import { SimulatedChannel } from './channel.ts';
import { oneOf, type SimulatedCluster } from './cluster.ts';
import type { Connection, Origin } from './connection.ts';
import { fractionOf, type Globals, withGlobals } from './globals.ts';
import { type OnEffect, OVERLAP_MS, outlasts, Pauses } from './lifetimes.ts';
import { countClockRead, guarded } from './loops.ts';
import type { Frontend } from './member-network.ts';
import type { SimulationClock, SimulationContext } from './options.ts';
import { SimProcess } from './process.ts';
import { Timers } from './timers.ts';
import type { Detail } from './trace.ts';

export type Program = (context: Omit<SimulationContext, 'state'>) => unknown;

interface WorkerParts {
  readonly name: string;
  /** The worker's address in the simulated network. */
  readonly number: number;
  readonly program: Program;
  readonly cluster: SimulatedCluster;
  readonly random: Random;
  readonly simulatesGlobals: boolean;
  /** Called before each event in the worker's process. */
  readonly onEvent: (worker: Worker) => void;
}

const LOG_CHARACTERS_MAX = 1000;

export class Worker {
  readonly #parts: WorkerParts;
  readonly #connections = new Set<Connection>();
  readonly #pauses: Pauses;
  #stop = new AbortController();
  /** When the program starts again after a crash. Null while it is up. */
  #restartsAtMs: number | null = null;
  readonly name: string;
  readonly number: number;
  proc: SimProcess;
  isDone = false;
  hasCalled = false;
  onRequest: Origin['onRequest'] = () => false;
  onProgress: Origin['onProgress'] = () => {};

  constructor(parts: WorkerParts) {
    this.#parts = parts;
    this.name = parts.name;
    this.number = parts.number;
    this.#pauses = new Pauses(parts.cluster.timeline);
    this.proc = this.#start(0);
  }

  /**
   * Whether the worker is still running. With simulated globals, pending timers and calls keep it
   * running after its function returns, as in Node.
   */
  get isActive(): boolean {
    return !this.isDone || (this.#parts.simulatesGlobals && this.proc.hasRefs);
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

  /** Ends all pauses, and aborts the worker's `signal`, which asks its program to return. */
  stop(): void {
    this.#pauses.endAll();
    this.proc.after(0, () => this.#stop.abort());
  }

  pause(ms: number, onEffect: OnEffect): void {
    this.#pauses.add('pause', ms, onEffect);
  }

  /** Resets all of the worker's connections. Returns whether there were any. */
  resetConnections(): boolean {
    const hadConnection = this.#connections.size > 0;
    for (const connection of this.#connections) connection.reset();
    return hadConnection;
  }

  /**
   * Kills the worker, running no `finally` and revoking no lease. It restarts after `downMs`.
   * Returns false if an earlier crash keeps it down for that long anyway.
   */
  crash(downMs: number): boolean {
    const restartsAtMs = this.#parts.cluster.timeline.nowMs + downMs;
    if (this.#restartsAtMs !== null && !outlasts(restartsAtMs, this.#restartsAtMs)) return false;
    this.proc.exit();
    this.resetConnections();
    this.#stop = new AbortController();
    this.isDone = false;
    this.#restartsAtMs = restartsAtMs;
    this.proc = this.#start(downMs + OVERLAP_MS);
    return true;
  }

  #start(delayMs: number): SimProcess {
    const { cluster, program } = this.#parts;
    const proc = new SimProcess(cluster.timeline, () => {});
    const globals = this.#parts.simulatesGlobals ? this.#globals(proc) : null;
    proc.enter = (event) => {
      this.#parts.onEvent(this);
      if (globals === null) event();
      else withGlobals(globals, event);
    };
    this.#pauses.attach(proc);
    const { signal } = this.#stop;
    const run = async (): Promise<void> => {
      this.#restartsAtMs = null;
      this.note('starts', delayMs === 0);
      try {
        await program(this.#context(proc, signal));
      } catch (cause) {
        // A crashed worker can still be resumed by a promise that another worker resolves.
        if (proc.hasExited) return this.fail(cause, 'an error after its crash');
        if (!isAbortBy(signal, cause)) this.fail(cause);
      }
      proc.after(0, () => {
        this.note('returns', true);
        this.isDone = true;
      });
    };
    proc.after(delayMs, () => void run());
    return proc;
  }

  #context(proc: SimProcess, signal: AbortSignal): Omit<SimulationContext, 'state'> {
    const { name, cluster, random } = this.#parts;
    const connect: SimulationContext['connect'] = (options = {}) => {
      const urls = cluster.machines.map(({ clientUrl }) => clientUrl);
      urls.push(...urls.splice(0, random.below(urls.length)));
      return this.#connect(proc, urls, options, (url) => cluster.frontends.get(url));
    };
    const context: Omit<SimulationContext, 'state'> = {
      name,
      client: connect(),
      connect,
      clock: clockOf(proc),
      random: () => fractionOf(random),
      signal,
      log: (text) => this.note(String(text).slice(0, LOG_CHARACTERS_MAX)),
      fail: (reason = 'it called fail()') => {
        const error = typeof reason === 'string' ? new Error(reason) : reason;
        // Start the stack trace at the caller of `fail`. When the simulator shrinks a failing run,
        // it recognizes the same failure by where the error was thrown.
        if (error !== reason) Error.captureStackTrace(error as Error, context.fail);
        this.fail(error);
        throw error;
      },
    };
    return context;
  }

  #globals(proc: SimProcess): Globals {
    const { cluster, random } = this.#parts;
    return {
      timers: new Timers(proc),
      random,
      report: (found) => cluster.failed(found),
      fail: (error) => this.fail(error),
      connect: (endpoints, options) => {
        const find = (url: string): Frontend | undefined => this.#frontendAt(url, urls);
        const client = this.#connect(proc, endpoints, options, find);
        const urls = [...client.endpoints];
        return client;
      },
      openChannels: (urls, options) =>
        urls.map((url) => {
          const find = (): Frontend | undefined => this.#frontendAt(url, [...urls]);
          return new SimulatedChannel(this.#origin(proc), find, options);
        }),
    };
  }

  /** Maps the program's `urls` to the members in order. A single URL acts as a load balancer. */
  #frontendAt(url: string, urls: string[]): Frontend | undefined {
    const { cluster, random } = this.#parts;
    const { machines, frontends } = cluster;
    if (machines.some(({ clientUrl }) => clientUrl === url)) return frontends.get(url);
    if (!urls.includes(url)) urls.push(url);
    const own = urls.length > 1 ? machines[urls.indexOf(url) % machines.length] : undefined;
    return frontends.get((own ?? oneOf(random, machines)).clientUrl);
  }

  #origin(proc: SimProcess): Origin {
    const { number, cluster } = this.#parts;
    return {
      network: cluster.network,
      number,
      proc,
      connections: this.#connections,
      note: (text, isRoutine, detail) => this.note(text, isRoutine, detail),
      onRequest: (rpc, request) => !proc.hasExited && this.onRequest(rpc, request),
      onProgress: (progress, rpc) => this.onProgress(progress, rpc),
      onCall: () => {
        this.hasCalled = true;
      },
    };
  }

  #connect(
    proc: SimProcess,
    endpoints: string | readonly string[],
    options: ConnectOptions,
    find: (url: string) => Frontend | undefined,
  ): EtcdClient {
    const { random } = this.#parts;
    const origin = this.#origin(proc);
    const onCallbackError = (error: unknown): void => this.fail(error, 'an error in a callback');
    // Report errors here: a background call, such as a lease renewal, would swallow them.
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
        clock: clientClockOf(proc),
        random,
        onCallbackError,
        checkCaller: undefined,
        openChannel: (url, given) => new SimulatedChannel(origin, () => find(url), given),
      },
    );
  }
}

/** Whether `error` is the signal's reason, or a Node `AbortError` that has it as its cause. */
function isAbortBy(signal: AbortSignal, error: unknown): boolean {
  if (!signal.aborted) return false;
  const { code, cause } = Object(error);
  return error === signal.reason || (code === 'ABORT_ERR' && cause === signal.reason);
}

function clientClockOf(proc: SimProcess): ClientRuntime['clock'] {
  return {
    monotonic: proc.clock.monotonic,
    every(ms, fn) {
      const unref = proc.ref();
      const stop = proc.clock.every(ms, fn);
      return () => {
        unref();
        stop();
      };
    },
  };
}

function clockOf(proc: SimProcess): SimulationClock {
  // As with Node's timers, the minimum is 1 ms, so a polling loop lets time pass.
  const after = (duration: string | number, what: string, fn: () => void): void =>
    proc.after(Math.max(1, millisecondsOf(duration, what)), fn);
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
      const unref = proc.ref();
      signal?.addEventListener('abort', abort);
    });
  return {
    now() {
      countClockRead();
      return Math.floor(proc.clock.now());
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
