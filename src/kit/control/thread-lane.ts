/** Both ends of a lane that runs in a worker thread. */

import { parentPort, type Worker, workerData } from 'node:worker_threads';
import { programName } from '../../base/program-name.ts';
import { STDERR, standardQueue } from '../../log/streams.ts';
import { takenPorts } from '../embed/addresses.ts';
import { warnOfIgnoredOptions } from '../embed/ignored-options.ts';
import { planOf } from '../embed/options.ts';
import { ThreadChannel } from '../embed/remote/thread-channel.ts';
import { serveCalls } from '../embed/remote/thread-server.ts';
import { certificateFor } from '../embed/state/credentials.ts';
import { relayWarnings } from '../embed/warnings.ts';
import { type Lane, type LaneOptions, LocalLane, type Request, type Response } from './lane.ts';

/** Starts a worker thread that calls `serveLane`. */
export type StartThread = (workerData: LaneOptions) => Worker;

interface Notice {
  readonly warning?: { readonly code: string; readonly text: string };
}

/** Prints a member's fatal error without exiting, so that other tests' stores keep running. */
export function onFatal(error: unknown): void {
  const line = `${programName()}: a member has stopped: ${error}\n`;
  standardQueue(STDERR).write(Buffer.from(line), () => undefined);
}

export class ThreadLane implements Lane {
  readonly #channel: ThreadChannel;

  constructor(start: StartThread, options: LaneOptions) {
    const { onFatal: _, ...defaults } = options.defaults;
    // A new thread inherits these, so that all stores share one range of ports and one CA.
    takenPorts();
    if (defaults.tls) certificateFor(defaults.advertiseHost ?? defaults.host);
    const worker = start({ ...options, defaults });
    this.#channel = new ThreadChannel(worker);
    this.#channel.retain();
    worker.on('message', ({ warning }: Notice) => {
      if (warning !== undefined) process.emitWarning(warning.text, { code: warning.code });
    });
    // Safety: an uncaught error ends the process, as it does in the main thread.
    worker.on('error', (error) => {
      throw error;
    });
  }

  call(request: Request): Promise<Response> {
    return this.#channel.call(0, 'call', [request]) as Promise<Response>;
  }

  async close(): Promise<void> {
    await this.#channel.call(0, 'close', []).finally(() => this.#channel.release());
  }
}

/** Runs the worker's end, until the parent ends the thread. */
export function serveLane(): Promise<never> {
  const options = workerData as LaneOptions;
  const lane = new LocalLane({ ...options, defaults: { ...options.defaults, onFatal } });
  // The main thread has already warned of the flags that have no effect, and each is named once.
  relayWarnings(() => undefined);
  warnOfIgnoredOptions(planOf(options.defaults));
  relayWarnings((code, text) =>
    parentPort?.postMessage({ warning: { code, text } } satisfies Notice),
  );
  serveCalls(({ method, args }) =>
    method === 'close' ? lane.close() : lane.call(args[0] as Request),
  );
  return new Promise(() => undefined);
}
