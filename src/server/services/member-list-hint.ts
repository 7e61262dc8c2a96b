/**
 * Decides when to suggest `--ext-open-member-list`. Patroni before 4.0.10 lists the members before
 * it logs in, and repeats the refused request every few seconds. A later version is refused too if
 * its token is stale, but then logs in and succeeds, so one refusal is no reason for the flag.
 */

import type { Log } from '../../log/log.ts';
import type { Caller } from '../calls/access.ts';

/**
 * `--ext-open-member-list` is suggested once a host's MemberList calls have been refused for this
 * long, with no success in between.
 */
const PERSISTS_MS = 10_000;
/** A refusal is forgotten after this long, as its client may have logged in at another member. */
const FORGET_MS = 60_000;
/** Limit: how many hosts are remembered. Beyond that, the oldest is forgotten. */
const HOSTS_MAX = 1024;

export class MemberListHint {
  readonly #log: Pick<Log, 'warn'>;
  readonly #refusedSinceMs = new Map<string, number>();
  #hasWarned = false;

  constructor(log: Pick<Log, 'warn'>) {
    this.#log = log;
  }

  listed(caller: Caller): void {
    this.#refusedSinceMs.delete(hostOf(caller));
  }

  refused(caller: Caller, nowMs: number): void {
    if (this.#hasWarned) return;
    const host = hostOf(caller);
    const sinceMs = this.#refusedSinceMs.get(host);
    if (sinceMs === undefined || nowMs - sinceMs > FORGET_MS) {
      this.#refusedSinceMs.set(host, nowMs);
      const [oldest = host] = this.#refusedSinceMs.keys();
      if (this.#refusedSinceMs.size > HOSTS_MAX) this.#refusedSinceMs.delete(oldest);
    } else if (nowMs - sinceMs >= PERSISTS_MS) {
      this.#hasWarned = true;
      this.#log.warn(
        'refused to list the members to a caller of the JSON API without a valid token; ' +
          'Patroni before 4.0.10 needs --ext-open-member-list',
        { 'remote-addr': caller.address },
      );
    }
  }
}

function hostOf({ address = '' }: Caller): string {
  return address.replace(/:\d+$/, '');
}
