/**
 * Keeps a restarting member away for as long as etcd would be. An embedded member is back within
 * milliseconds, before a service can notice that it was gone.
 */

import type { Stop } from '../../../base/ports.ts';
import { millisecondsOf } from '../../../config/durations.ts';
import { requestTimeoutOf } from '../../../config/start.ts';
import { after } from '../../../platform/clock.ts';
import type { Surroundings } from './embedded-host.ts';
import type { Host } from './host.ts';

type Watched = Pick<Surroundings, 'calls' | 'plan' | 'time'> & {
  readonly hosts: readonly Host[];
  warn(code: string, text: string): void;
};

/** etcd takes about this long to start, if it need not elect itself. */
const START_MS = 100;

export class Downtime {
  /** While it is set, no restart waits. */
  isSuspended = false;
  readonly #group: Watched;
  #current: { readonly text: string; readonly end: Stop } | null = null;

  constructor(group: Watched) {
    this.#group = group;
  }

  /** Resolves when the stopped `host` may start again. */
  async wait(host: Host): Promise<void> {
    const ms = this.isSuspended ? 0 : this.#remainingMs(host);
    if (ms === 0) return;
    const { calls, time } = this.#group;
    const seconds = (ms / 1000).toFixed(1);
    const text = `restart() keeps ${host.name} away for ${seconds} s (see the option downtime)`;
    calls.log.noteFault('member', text);
    await new Promise<void>((resolve) => {
      const stopTimer = after(time.clock, ms, () => end());
      const end = (): void => {
        stopTimer();
        this.#current = null;
        resolve();
      };
      this.#current = { text, end };
    });
  }

  /** Ends the waiting, because the test is over. If a restart was waiting, it has likely timed out. */
  suspend(): void {
    this.isSuspended = true;
    if (this.#current === null) return;
    const { text, end } = this.#current;
    this.#group.warn(
      'ETCD_NODE_UNFINISHED_RESTART',
      `the test ended during a restart, which takes as long as etcd's: ${text}. ` +
        'If the test has timed out, raise its timeout, or shorten the downtime',
    );
    end();
  }

  #remainingMs({ drainingSinceMs }: Host): number {
    const { hosts, plan, time } = this.#group;
    if (plan.kit.downtime !== undefined) return millisecondsOf(plan.kit.downtime, 'downtime');
    const { extBehaveAs, electionTimeout = 1000 } = plan.settings;
    if (extBehaveAs !== '3.7') return 0;
    // etcd: it refuses new calls while it waits for open streams, until its request timeout.
    const exitMs =
      (drainingSinceMs ?? Number.NEGATIVE_INFINITY) + requestTimeoutOf(electionTimeout);
    // etcd: a single member campaigns only after up to an election timeout.
    const startMs = hosts.length === 1 ? electionTimeout : START_MS;
    return Math.ceil(Math.max(0, exitMs - time.clock.monotonic())) + startMs;
  }
}
