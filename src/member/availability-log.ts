/** While a member cannot serve, logs what it is waiting for, at a fixed interval. */

import { hexId, type Index } from '../base/types.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log } from '../log/log.ts';
import type { Replica } from '../replica/replica.ts';

/** The interval, in election timeouts. An ordinary election is over long before the first line. */
const INTERVAL_ELECTIONS = 5;

export class AvailabilityLog {
  /** The member has published itself, and accepts clients. */
  isPublished = false;
  readonly #replica: Replica;
  readonly #log: Log;
  readonly #intervalMs: number;
  #sinceMs: number | null = null;
  #loggedMs = 0;
  #applied: Index = 0;

  constructor(replica: Replica, log: Log, electionTimeoutMs: number) {
    this.#replica = replica;
    this.#log = log;
    this.#intervalMs = INTERVAL_ELECTIONS * electionTimeoutMs;
  }

  tick(nowMs: number): void {
    const reason = this.#waitingFor();
    const { applied, commit, lead, memberId } = this.#replica;
    this.#applied = applied;
    if (reason === null) {
      this.#sinceMs = null;
      return;
    }
    this.#sinceMs ??= nowMs;
    if (nowMs - Math.max(this.#sinceMs, this.#loggedMs) < this.#intervalMs) return;
    this.#loggedMs = nowMs;
    this.#log.warn('member cannot serve requests', {
      'local-member-id': hexId(memberId),
      'waiting-for': reason,
      waited: goDuration(Math.round(nowMs - this.#sinceMs)),
      'leader-id': lead === null ? undefined : hexId(lead),
      'unreachable-peers': this.#unreachable(),
      'applied-index': applied,
      'commit-index': commit,
    });
  }

  #waitingFor(): string | null {
    const replica = this.#replica;
    if (replica.lead === null) return 'a leader, which takes a quorum of voting members';
    const isStalled = replica.applied === this.#applied;
    const isBehind = replica.view().appliedTerm < replica.term;
    if (isBehind || (isStalled && replica.pendingProposals > 0)) {
      if (replica.applied < replica.commit) return 'committed entries to be written and applied';
      return replica.isLeader
        ? 'a quorum to acknowledge its entries'
        : 'entries or a snapshot from the leader';
    }
    return this.isPublished ? null : 'its name and client URLs to be committed';
  }

  #unreachable(): readonly string[] {
    const { memberId, peers, remotes } = this.#replica;
    const members = this.#replica.view().members.list();
    return (members.length > 0 ? members : remotes)
      .filter(({ id }) => id !== memberId && peers.activeSinceMs(id) === null)
      .map(({ id, peerUrls }) => `${hexId(id)}=${peerUrls.join()}`);
  }
}
