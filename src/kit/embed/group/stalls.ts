/** Warns when a test appears to hang because of the kit, and names the cause. */

import type { Stop } from '../../../base/ports.ts';
import { memberClock } from '../../../platform/clock.ts';
import { requestText } from '../calls/format.ts';
import type { CallRecord } from '../calls/record.ts';
import type { EmbeddedHost, Surroundings } from './embedded-host.ts';
import { hasQuorum } from './quorum.ts';

/**
 * How long a call may be pending in manual time before the kit warns. The warning must come before
 * the test times out, which is often after 5 s.
 */
const MISTAKE_SECONDS = 3;
/** How long a wait that may be intended, such as a held call, lasts before the kit warns. */
const PATIENCE_SECONDS = 10;
/** The maximum number of unfinished calls that are watched for a stall. */
const CALLS_MAX = 100;
/** The maximum number of stall warnings per store or cluster between two resets. */
const WARNINGS_MAX = 10;

type Watched = Surroundings & {
  warn(code: string, text: string): void;
};
/** Something that is waiting, the seconds before a warning, and the warning's text. */
type Wait = readonly [subject: unknown, seconds: number, text: () => string];

export class Stalls {
  readonly #group: Watched;
  #seconds = new Map<unknown, number>();
  #calls: readonly CallRecord[] = [];
  #lastId = 0;
  #lastMs = 0;
  #warnings = 0;
  #stop: Stop | undefined;

  constructor(group: Watched) {
    this.#group = group;
  }

  start(): void {
    this.#warnings = 0;
    this.#stop ??= memberClock.every(1000, () => this.check());
  }

  stop(): void {
    this.#stop?.();
  }

  /**
   * Warns of waits that have lasted too long. It is called once a second, and counts those calls
   * instead of reading a clock, so that time spent blocked or in a debugger is ignored.
   */
  check(): void {
    const earlier = this.#seconds;
    this.#seconds = new Map();
    for (const [subject, limit, textOf] of this.#waits()) {
      const seconds = (earlier.get(subject) ?? -1) + 1;
      this.#seconds.set(subject, seconds);
      if (seconds !== limit || ++this.#warnings > WARNINGS_MAX) continue;
      this.#group.warn('ETCD_NODE_STALLED', `for ${seconds} s, ${textOf()}`);
    }
  }

  *#waits(): Iterable<Wait> {
    const { calls, hosts, plan, time } = this.#group;
    const isManual = plan.kit.time === 'manual';
    const isAdvancing = isManual && this.#lastMs !== time.clock.monotonic();
    const recent = calls.log.callsAfter(this.#lastId);
    this.#lastMs = time.clock.monotonic();
    this.#lastId = calls.log.lastId;
    this.#calls = [...this.#calls, ...recent]
      .filter((call) => !call.isFinished)
      .slice(0, CALLS_MAX);

    for (const host of hosts) {
      if (this.#group.isCluster || host.running?.replica.lead !== null || host.isReady) continue;
      yield [
        host,
        PATIENCE_SECONDS,
        () => `${host.name} has waited for a quorum in order to start`,
      ];
    }
    if (isAdvancing) return;
    for (const [fault, text] of calls.blocking) {
      if (fault.hits === 0) continue;
      yield [
        fault,
        PATIENCE_SECONDS,
        () => `${text} has blocked traffic: clear() or heal() ends it`,
      ];
    }
    const held = this.#calls.find(({ outcome }) => outcome === 'HELD');
    const pending = this.#calls[0];
    if (held !== undefined) {
      const text = () => `${requestText(held.toCall())} has been held: release() lets it continue`;
      yield [held.id, PATIENCE_SECONDS, text];
    } else if (isManual && pending !== undefined) {
      yield [pending, MISTAKE_SECONDS, () => this.#whyPending(pending)];
    } else if (isManual && recent.every((call) => call.isBackground) && this.#mayAwaitExpiry()) {
      const text = 'clients have only watched: time is manual, so no lease expires until advance()';
      yield [time, PATIENCE_SECONDS, () => text];
    }
  }

  #whyPending(call: CallRecord): string {
    const host = this.#group.hosts.find(({ name }) => name === call.origin.member);
    const isCutOff = host !== undefined && !hasQuorum(this.#group, host);
    return (
      `${requestText(call.toCall())} has had no response` +
      (isCutOff ? `, and ${host.name} has no quorum` : '') +
      ': time is manual, so elections, timeouts and lease expiry wait for advance()' +
      (isCutOff ? '. If a fault cuts it off, call heal() and await leader()' : '')
    );
  }

  #mayAwaitExpiry(): boolean {
    const { calls, hosts } = this.#group;
    const hasLeases = ({ running }: EmbeddedHost): boolean =>
      (running?.replica.view().lessor.size ?? 0) > 0;
    return calls.log.isEnabled && calls.hasWatches && hosts.some(hasLeases);
  }
}
