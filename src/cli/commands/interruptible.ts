/** Runs work that SIGINT or SIGTERM can abort. */

import { drainQueues } from '../../log/write-queue.ts';

const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

/** On a signal, aborts `work`, lets it clean up, then dies of that signal, as etcd's tools do. */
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

/** Aborts `work` on a signal without killing the process, for work that normally stops this way. */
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
