/**
 * Makes a member's shutdown and restart take as long as etcd's. An embedded member would be back
 * within milliseconds, before a service can notice that it was gone.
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
const STREAM_CHECK_MS = 50;

export class Downtime {
  /** While it is set, nothing waits. */
  isSuspended = false;
  readonly #group: Watched;
  readonly #waits = new Set<{ readonly text: string; readonly end: Stop }>();

  constructor(group: Watched) {
    this.#group = group;
  }

  /** etcd: before it stops, it refuses new calls and serves open streams until its request timeout. */
  async drain(host: Host): Promise<void> {
    const { calls, plan } = this.#group;
    const { extBehaveAs, electionTimeout = 1000 } = plan.settings;
    const isDrained = (): boolean => !calls.hasStreams(host.name);
    const isAsEtcd = extBehaveAs === '3.7' && plan.kit.downtime === undefined;
    if (this.isSuspended || !isAsEtcd || isDrained()) return;
    host.refuseClients();
    const what = `${host.name} serves only its open streams for up to`;
    await this.#wait(what, requestTimeoutOf(electionTimeout), isDrained);
  }

  /** Resolves when the stopped `host` may start again. */
  async wait(host: Host): Promise<void> {
    const ms = this.isSuspended ? 0 : this.#awayMs();
    if (ms > 0) await this.#wait(`restart() keeps ${host.name} away for`, ms, () => false);
  }

  /** Ends the waiting, because the test is over. If it was waiting, it has likely timed out. */
  suspend(): void {
    this.isSuspended = true;
    for (const { text, end } of this.#waits) {
      this.#group.warn(
        'ETCD_NODE_UNFINISHED_RESTART',
        `the test ended during a restart or stop, which takes as long as etcd's: ${text}. ` +
          'If the test has timed out, raise its timeout, or shorten the downtime',
      );
      end();
    }
  }

  #wait(what: string, ms: number, isOver: () => boolean): Promise<void> {
    const { calls, time } = this.#group;
    const text = `${what} ${(ms / 1000).toFixed(1)} s (see the option downtime)`;
    calls.log.noteFault('member', text);
    return new Promise((resolve) => {
      const end = (): void => {
        for (const stop of stops) stop();
        this.#waits.delete(wait);
        resolve();
      };
      const wait = { text, end };
      const stops = [
        after(time.clock, ms, end),
        time.clock.every(STREAM_CHECK_MS, () => isOver() && end()),
      ];
      this.#waits.add(wait);
    });
  }

  #awayMs(): number {
    const { hosts, plan } = this.#group;
    if (plan.kit.downtime !== undefined) return millisecondsOf(plan.kit.downtime, 'downtime');
    const { extBehaveAs, electionTimeout = 1000 } = plan.settings;
    if (extBehaveAs !== '3.7') return 0;
    // etcd: a single member campaigns only after up to an election timeout.
    return hosts.length === 1 ? electionTimeout : START_MS;
  }
}
