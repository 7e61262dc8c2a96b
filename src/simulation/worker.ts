/** A simulated process that runs the user's code with the ordinary client. */

import type { Random } from '../base/ports.ts';
import { connectWith } from '../client/client.ts';
import { millisecondsOf } from '../config/durations.ts';
import { SimulatedChannel } from './channel.ts';
import type { SimulatedCluster } from './cluster.ts';
import type { Connection, Origin } from './connection.ts';
import { Life } from './life.ts';
import type { SimulationClock, SimulationContext } from './options.ts';

export type Program = (context: Omit<SimulationContext, 'state'>) => unknown;

interface WorkerParts {
  readonly name: string;
  /** Its address in the network. */
  readonly number: number;
  readonly program: Program;
  readonly cluster: SimulatedCluster;
  readonly random: Random;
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
  onResponse: () => void = () => {};

  constructor(parts: WorkerParts) {
    this.#parts = parts;
    this.name = parts.name;
    this.number = parts.number;
    this.life = this.#start(0);
  }

  note(text: string, isRoutine = false): void {
    const { trace, timeline } = this.#parts.cluster;
    trace.note(timeline.nowMs, `${this.name} ${text}`, isRoutine);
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
    this.life = this.#start(downMs);
  }

  #start(delayMs: number): Life {
    const { cluster, program } = this.#parts;
    const life = new Life(cluster.timeline, () => {});
    const { signal } = this.#stop;
    const run = async (): Promise<void> => {
      this.note('starts', delayMs === 0);
      try {
        await program(this.#context(life, signal));
      } catch (cause) {
        if (life.isOver) return;
        const isAsked = signal.aborted && cause === signal.reason;
        if (!isAsked) cluster.failed(new Error(`${this.name} failed`, { cause }));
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
    const { name, number, cluster, random } = this.#parts;
    const { frontends } = cluster;
    const origin: Origin = {
      network: cluster.network,
      number,
      life,
      connections: this.#connections,
      note: (text, isRoutine) => this.note(text, isRoutine),
      onResponse: () => this.onResponse(),
    };
    const connect: SimulationContext['connect'] = (options = {}) => {
      const urls = cluster.machines.map(({ clientUrl }) => clientUrl);
      urls.push(...urls.splice(0, random.below(urls.length)));
      return connectWith(urls, options, {
        clock: life.clock,
        random,
        openChannel: (url, given) => new SimulatedChannel(origin, () => frontends.get(url), given),
      });
    };
    return {
      name,
      client: connect(),
      connect,
      clock: clockOf(life),
      random: () => random.below(2 ** 32) / 2 ** 32,
      signal,
      log: (text) => this.note(String(text).slice(0, LOG_CHARACTERS_MAX)),
    };
  }
}

function clockOf(life: Life): SimulationClock {
  // As with Node's timers, the minimum is 1 ms, so a polling loop lets time pass.
  const after = (duration: string | number, what: string, fn: () => void): void =>
    life.after(Math.max(1, millisecondsOf(duration, what)), fn);
  return {
    now: () => Math.floor(life.clock.now()),
    sleep: (duration, { signal } = {}) =>
      new Promise((resolve, reject) => {
        signal?.throwIfAborted();
        const abort = (): void => reject(signal?.reason);
        after(duration, 'clock.sleep', () => {
          signal?.removeEventListener('abort', abort);
          resolve();
        });
        signal?.addEventListener('abort', abort);
      }),
    timeout(duration) {
      const controller = new AbortController();
      after(duration, 'clock.timeout', () => {
        controller.abort(new DOMException('The operation timed out', 'TimeoutError'));
      });
      return controller.signal;
    },
  };
}
