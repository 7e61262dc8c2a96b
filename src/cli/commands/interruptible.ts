/** Runs work that SIGINT or SIGTERM can abort. */

import { drainQueues } from '../../log/write-queue.ts';

const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

/**
 * Runs `work`. On SIGINT or SIGTERM, aborts it, waits for its cleanup, and then kills the process
 * with the same signal, as etcd's tools do.
 */
export async function interruptible<T>(work: (signal: AbortSignal) => Promise<T>): Promise<T> {
  let ended: NodeJS.Signals | null = null;
  try {
    return await untilSignal(work, (signal) => {
      ended = signal;
    });
  } finally {
    if (ended !== null) {
      drainQueues();
      process.kill(process.pid, ended);
    }
  }
}

/**
 * Runs `work`, and aborts it on SIGINT or SIGTERM without killing the process. It is for commands
 * that normally run until the user interrupts them.
 */
export async function untilSignal<T>(
  work: (signal: AbortSignal) => Promise<T>,
  onSignal: (signal: NodeJS.Signals) => void = () => undefined,
): Promise<T> {
  const controller = new AbortController();
  const end = (signal: NodeJS.Signals): void => {
    onSignal(signal);
    controller.abort(new Error('context canceled'));
  };
  for (const signal of SIGNALS) process.once(signal, end);
  try {
    return await work(controller.signal);
  } finally {
    for (const signal of SIGNALS) process.off(signal, end);
  }
}
