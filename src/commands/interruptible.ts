/** Work that an operator may end, by the signals that would end the program. */

import { drainQueues } from '../log/write-queue.ts';

const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

/** The work cleans up after itself; then the program ends by the signal it was sent, as etcd's. */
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

/** The same for work to which such a signal is the usual end. */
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
