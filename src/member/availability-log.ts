/**
 * While a member cannot serve requests, logs at a fixed interval what the member is waiting for.
 */

import type { StartupObserver } from '../base/ports.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log } from '../log/log.ts';
import type { PeerAddress } from '../raft/peers.ts';
import type { ReplicaDiagnostics, ReplicaPeers } from '../replica/roles.ts';

/**
 * The time before the first warning and between warnings, in election timeouts. An ordinary
 * election is over long before that, so it causes no warning.
 */
const INTERVAL_ELECTIONS = 5;

const NO_LEADER_ADVICE =
  'if peers report another cluster ID, follow the advice in that log line. Otherwise ' +
  'start or reconnect the members that are down. Only if half of the voters or more are gone for ' +
  'good or have lost their WAL, recover from lost quorum: stop all members, start the one with the ' +
  'latest data with --force-new-cluster, and add the others again with empty data directories';

const FORCE_LEFT_ON_ADVICE =
  'members have joined since --force-new-cluster was used, so restart this member without the ' +
  'setting, and start those that are down. Only if half of the voters or more are gone for good, ' +
  'recover once more: stop all members, delete member/forced in this data directory, and start ' +
  'this member with the setting';

const CERTIFICATE_ADVICE =
  'a peer is running, but a certificate is rejected. Renew or replace the peer certificates of ' +
  'both members, and check their CAs and clocks. The data needs no recovery';

const CONTRADICTED_ADVICE =
  "a leader has contradicted this member's log. If this lasts while the others serve, keep a copy " +
  'of its data and replace it (etcdctl member remove, member add, start with an empty data directory)';

export class AvailabilityLog {
  /**
   * Whether the member has published its name and client URLs through Raft. The code that starts
   * the member sets this.
   */
  isPublished = false;
  readonly #replica: ReplicaPeers & ReplicaDiagnostics;
  readonly #log: Log;
  readonly #electionTimeoutMs: number;
  readonly #startup: StartupObserver | undefined;
  #sinceMs: number | null = null;
  #loggedMs = Number.NEGATIVE_INFINITY;
  #tickedMs = Number.POSITIVE_INFINITY;

  constructor(
    replica: ReplicaPeers & ReplicaDiagnostics,
    log: Log,
    electionTimeoutMs: number,
    startup?: StartupObserver,
  ) {
    this.#startup = startup;
    this.#replica = replica;
    this.#log = log;
    this.#electionTimeoutMs = electionTimeoutMs;
    if (!replica.isForceLeftOn) return;
    log.warn('ignoring --force-new-cluster, which is left from an earlier start', {
      advice: FORCE_LEFT_ON_ADVICE,
    });
  }

  tick(nowMs: number): void {
    const intervalMs = INTERVAL_ELECTIONS * this.#electionTimeoutMs;
    const stalledMs = nowMs - this.#tickedMs;
    this.#tickedMs = nowMs;
    if (stalledMs >= intervalMs) this.#warn('its process to run', stalledMs, nowMs);
    const reason = this.#waitingFor(nowMs);
    if (reason === null) {
      this.#sinceMs = null;
      return;
    }
    this.#sinceMs ??= Math.min(nowMs, this.#replica.waitingSinceMs);
    if (nowMs - Math.max(this.#sinceMs, this.#loggedMs) < intervalMs) return;
    this.#warn(reason, nowMs - this.#sinceMs, nowMs);
  }

  #warn(reason: string, waitedMs: number, nowMs: number): void {
    const { applied, commit, lead, memberId } = this.#replica;
    const unreachable = this.#unreachable();
    const rejections = unreachable.flatMap(({ id }) => this.#rejectionOf(id));
    this.#loggedMs = nowMs;
    this.#startup?.waiting(reason);
    this.#log.warn('member cannot serve requests', {
      'local-member-id': hexId(memberId),
      'waiting-for': reason,
      'awaited-peers': this.#replica.awaited?.members,
      waited: goDuration(Math.round(waitedMs)),
      'leader-id': lead === null ? undefined : hexId(lead),
      'unreachable-peers': unreachable.map(({ id, peerUrls }) => `${hexId(id)}=${peerUrls.join()}`),
      'certificate-errors': rejections.length === 0 ? undefined : rejections,
      'applied-index': applied,
      'commit-index': commit,
      advice: rejections.length === 0 ? this.#advice() : CERTIFICATE_ADVICE,
    });
  }

  #advice(): string | undefined {
    const { lead, awaited, isForceLeftOn } = this.#replica;
    if (lead === null)
      return awaited?.advice ?? (isForceLeftOn ? FORCE_LEFT_ON_ADVICE : NO_LEADER_ADVICE);
    return this.#replica.walGuard.isContradicted ? CONTRADICTED_ADVICE : undefined;
  }

  #waitingFor(nowMs: number): string | null {
    const replica = this.#replica;
    const { awaited } = replica;
    if (awaited !== null) return awaited.reason;
    const isBehind = replica.view().appliedTerm < replica.term;
    const isSlow = nowMs - replica.waitingSinceMs >= this.#electionTimeoutMs;
    if (replica.lead !== null && !isBehind && !isSlow) {
      if (replica.isInDoubt) return 'a quorum that has the same keys';
      return this.isPublished ? null : 'its name and client URLs to be committed';
    }
    if (replica.isDiskStalled) return 'its disk to sync the WAL';
    if (replica.lead === null) return 'a leader, which takes a quorum of voting members';
    if (replica.applied < replica.commit) return 'committed entries to be written and applied';
    return replica.isLeader
      ? 'a quorum to acknowledge its entries'
      : 'entries or a snapshot from the leader';
  }

  #rejectionOf(id: MemberId): readonly string[] {
    const failure = this.#replica.peers.failureOf?.(id) ?? '';
    return failure.includes('certificate') ? [`${hexId(id)}: ${failure}`] : [];
  }

  #unreachable(): readonly PeerAddress[] {
    const { memberId, peers, remotes } = this.#replica;
    const members = this.#replica.view().members.list();
    return (members.length > 0 ? members : remotes).filter(
      ({ id }) => id !== memberId && peers.activeSinceMs(id) === null,
    );
  }
}
