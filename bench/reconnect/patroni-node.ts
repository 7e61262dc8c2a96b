/** A model of a Patroni node: it watches its cluster's keys, renews a lease and writes its state. */

import { setTimeout as sleep } from 'node:timers/promises';
import { RETRY_TIMEOUT_MS } from './client.ts';
import { rangeOf } from './members.ts';
import { Session, type SessionOptions } from './session.ts';

const TTL_S = 30;
/** A renewal may be this late, and a new leader extends a lease by less. */
const SLACK_MS = 5000;

interface NodeOptions extends Omit<SessionOptions, 'signal'> {
  readonly name: string;
  readonly scope: string;
  readonly isPrimary: boolean;
  readonly loopWaitMs: number;
}

export class PatroniNode {
  readonly #options: NodeOptions;
  readonly #stopping = new AbortController();
  readonly #session: Session;
  #lease: string | undefined;
  #sawLeaseExpire = false;
  #renewedMs = Number.NEGATIVE_INFINITY;
  /** When the last finished cycle began, or minus infinity if any of its calls failed. */
  #goodCycleMs = Number.NEGATIVE_INFINITY;
  #hasMissedRenewal = false;

  constructor(options: NodeOptions) {
    this.#options = options;
    this.#session = new Session({ ...options, signal: this.#stopping.signal });
  }

  get logins(): number {
    return this.#session.logins;
  }

  /** A node that is cut off cannot ask, so a lease that is overdue counts too. */
  get hasLostLease(): boolean {
    return this.#sawLeaseExpire || performance.now() - this.#renewedMs > TTL_S * 1000 + SLACK_MS;
  }

  /** Without `failsafe_mode`, a primary demotes itself if it cannot renew within `retry_timeout`. */
  get isDemoted(): boolean {
    return this.#options.isPrimary && this.#hasMissedRenewal;
  }

  /** Returns whether it watches, and its last cycle is recent, succeeded and began after `ms`. */
  worksSince(ms: number): boolean {
    const isRecent = performance.now() - this.#renewedMs < this.#options.loopWaitMs + SLACK_MS;
    return this.#session.watchState === 'created' && this.#goodCycleMs > ms && isRecent;
  }

  /** Resolves after the first cycle. The second follows after `phase` times `loop_wait`. */
  async start(phase: number): Promise<void> {
    void this.#keepWatching();
    await this.#cycle();
    void this.#keepCycling(phase);
  }

  stop(): void {
    this.#stopping.abort();
  }

  async #keepWatching(): Promise<void> {
    const range = rangeOf(this.#options.scope);
    while (!this.#stopping.signal.aborted) {
      try {
        const deadlineMs = performance.now() + RETRY_TIMEOUT_MS;
        const list = { ...range, serializable: true };
        const { header } = await this.#session.call('kv/range', list, deadlineMs);
        await this.#session.watch({ ...range, start_revision: header.revision });
      } catch {
        await this.#pause(1000);
      }
    }
  }

  async #keepCycling(phase: number): Promise<void> {
    const { loopWaitMs } = this.#options;
    await this.#pause(phase * loopWaitMs);
    while (!this.#stopping.signal.aborted) {
      await Promise.all([this.#pause(loopWaitMs), this.#cycle()]);
    }
  }

  async #cycle(): Promise<void> {
    const { name, isPrimary } = this.#options;
    const beganMs = performance.now();
    const formerLease = this.#lease;
    try {
      await this.#awaitWatch();
      await this.#renew();
    } catch {
      this.#hasMissedRenewal = true;
      this.#goodCycleMs = Number.NEGATIVE_INFINITY;
      return;
    }
    const puts: boolean[] = [];
    if (isPrimary && this.#lease !== formerLease) puts.push(await this.#put('leader', this.#lease));
    if (isPrimary) puts.push(await this.#put('status'));
    puts.push(await this.#put(`members/${name}`, this.#lease));
    this.#goodCycleMs = puts.includes(false) ? Number.NEGATIVE_INFINITY : beganMs;
  }

  async #awaitWatch(): Promise<void> {
    const deadlineMs = performance.now() + RETRY_TIMEOUT_MS;
    while (this.#session.watchState === 'none') {
      if (performance.now() > deadlineMs) throw new Error('the node has no watch');
      this.#stopping.signal.throwIfAborted();
      await sleep(100);
    }
  }

  async #renew(): Promise<void> {
    const session = this.#session;
    const deadlineMs = performance.now() + RETRY_TIMEOUT_MS;
    if (this.#lease !== undefined) {
      const { result } = await session.call('lease/keepalive', { ID: this.#lease }, deadlineMs);
      if (result.TTL === undefined) {
        this.#sawLeaseExpire = true;
        this.#lease = undefined;
      }
    }
    this.#lease ??= (await session.call('lease/grant', { TTL: TTL_S }, deadlineMs)).ID;
    this.#renewedMs = performance.now();
  }

  #put(name: string, lease?: string): Promise<boolean> {
    const key = btoa(`/pg/${this.#options.scope}/${name}`);
    const value = btoa(String(performance.now()).padEnd(250));
    return this.#session.call('kv/put', { key, value, lease }).then(
      () => true,
      () => false,
    );
  }

  /** Ends early if the node is stopped. */
  #pause(ms: number): Promise<void> {
    return sleep(ms, undefined, { signal: this.#stopping.signal }).catch(() => undefined);
  }
}
