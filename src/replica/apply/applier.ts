/**
 * Feeds Raft's committed entries to the state machine, and does what follows from each: it passes
 * conf changes back to Raft, starts the leader's lease timers, and gives the result to the caller
 * that proposed the entry. It corresponds to `EtcdServer.apply` in etcd.
 *
 * The replica's loop (`loop.ts`) calls it once or more in each turn, which has a time budget. The
 * state machine applies an entry that touches many keys in several steps, so a turn can end in the
 * middle of an entry, and the next one continues there. Every `turnMs` is the monotonic time at
 * which the current or latest turn began.
 *
 * Invariant: an entry is durable in this member's WAL before it is applied. Its effects reach the
 * backend only later, so after a crash the member applies the entry again from the WAL.
 */

import { assert } from '../../base/assert.ts';
import { EtcdError, errors, expectEtcdError } from '../../base/errors.ts';
import type { Steps } from '../../base/steps.ts';
import { AlarmType } from '../../codec/gen/etcdserverpb.ts';
import type { Entry } from '../../raft/messages.ts';
import type { Raft } from '../../raft/raft.ts';
import type { WalGuard } from '../data-loss/wal-guard.ts';
import type { Durability } from '../durability.ts';
import { campaignIfSingleVoter } from '../first-election.ts';
import type { LeaseKeeper } from '../lease/lease-keeper.ts';
import type { ReplicaOptions } from '../options.ts';
import type { PeerList } from '../peer-list.ts';
import type { PendingRequests } from '../pending-requests.ts';
import type { Snapshots } from '../snapshot/snapshot.ts';
import type { CompactionRunner } from './compaction-runner.ts';
import type { Result } from './entry.ts';
import { olderRulesFor } from './older-rules.ts';
import type { Applied } from './state-machine.ts';

export interface ApplierParts {
  readonly raft: Raft;
  readonly durability: Pick<Durability, 'state' | 'advance' | 'flush'>;
  readonly pending: Pick<PendingRequests, 'proposals' | 'reads' | 'releaseApplied'>;
  readonly snapshots: Pick<Snapshots, 'trimLog' | 'installed'>;
  readonly compaction: Pick<CompactionRunner, 'start'>;
  readonly peerList: Pick<PeerList, 'update'>;
  readonly walGuard: Pick<WalGuard, 'ownProposalApplied' | 'doubt' | 'isInDoubt'>;
  readonly leases: Pick<LeaseKeeper, 'promote'>;
  readonly raiseNoSpace: () => Promise<void>;
  readonly fail: (error: unknown) => void;
}

const KEY_WRITES = ['put', 'deleteRange', 'txn'];

export class Applier {
  readonly #options: ReplicaOptions;
  readonly #parts: ApplierParts;
  /** The committed entries from Raft's latest `ready.apply` that are not fully applied yet. */
  #committed: readonly Entry[] = [];
  /** The generator that is applying `#committed[0]`, or `null` if no entry is partly applied. */
  #steps: Steps<Applied> | null = null;
  #stepsBeganMs = 0;

  constructor(options: ReplicaOptions, parts: ApplierParts) {
    this.#options = options;
    this.#parts = parts;
  }

  get hasEntries(): boolean {
    return this.#committed.length > 0;
  }

  get isInsideEntry(): boolean {
    return this.#steps !== null;
  }

  /**
   * Takes a batch of committed entries. Raft hands out the next batch only once this one is
   * applied.
   */
  take(entries: readonly Entry[]): void {
    this.#committed = entries;
  }

  /** Forgets the entries that wait to be applied, except one that is already partly applied. */
  dropWaitingEntries(): void {
    this.#committed = this.#committed.slice(0, this.#steps === null ? 0 : 1);
  }

  /**
   * Applies entries until none is left or the clock reaches `untilMs`, but always does at least one
   * step of work (a small entry, or a part of a large one).
   */
  apply(turnMs: number, untilMs: number): void {
    const { clock } = this.#options;
    const { raft, durability, snapshots, pending } = this.#parts;
    const entries = this.#committed;
    const { hub } = durability.state;
    let done = 0;
    let nowMs = clock.monotonic();
    hub.beginBatch();
    for (let entry = entries[0]; entry !== undefined; entry = entries[done]) {
      if (this.#steps === null) {
        assert(entry.index <= raft.durableIndex, 'an entry is durable before it is applied');
        this.#steps = durability.state.apply(entry);
        this.#stepsBeganMs = nowMs;
      }
      const step = this.#steps.next();
      nowMs = clock.monotonic();
      if (step.done === true) {
        this.#steps = null;
        done++;
        this.#entryApplied(entry, step.value, nowMs);
        // If applying this entry took more than one turn of the replica's loop, write the applied
        // state to the backend now, provided that a write is due. Such a write normally starts at
        // the end of a turn, but cannot start while an entry is partly applied. In a series of long
        // entries, every turn could end inside an entry, and the write would never start.
        if (this.#stepsBeganMs < turnMs) durability.advance();
      }
      if (nowMs >= untilMs) break;
    }
    hub.endBatch();
    if (done === 0) return;
    this.#committed = entries.slice(done);
    raft.applied(durability.state.appliedIndex);
    snapshots.trimLog(raft);
    campaignIfSingleVoter(raft);
    if (entries[done - 1]?.type === 'conf-change-v2') this.#succeedReplacedLeader();
    this.startCompaction();
    pending.releaseApplied(turnMs);
  }

  /**
   * Called when a snapshot from the leader has replaced the state machine, so that the applied
   * index has jumped ahead. Updates the list of peers, resumes the requests that were waiting for
   * an index that the snapshot covers, and starts any MVCC compaction that is pending in the new
   * state.
   */
  snapshotInstalled(turnMs: number): void {
    const { durability, snapshots, pending, peerList } = this.#parts;
    const { state } = durability;
    snapshots.installed();
    pending.proposals.snapshotInstalled();
    this.#options.observer.snapshotInstalled(state.appliedIndex);
    peerList.update(state);
    pending.reads.release(state.appliedIndex);
    pending.releaseApplied(turnMs);
    this.startCompaction();
  }

  /** Starts the background work of an MVCC compaction, if one is scheduled and none is running. */
  startCompaction(): void {
    this.#parts.compaction.start(this.#parts.durability.state.store);
  }

  /** A sole voter cannot hand over before it is replaced, so its successor campaigns at once. */
  #succeedReplacedLeader(): void {
    const { raft, durability } = this.#parts;
    const { members, leaving } = durability.state;
    const { lead, isSingleVoter } = raft;
    if (isSingleVoter && lead !== null && members.isRemoved(lead) && !leaving.has(lead))
      raft.campaign();
  }

  #entryApplied(entry: Entry, applied: Applied, nowMs: number): void {
    const { observer } = this.#options;
    const { raft, durability, pending, peerList, leases, walGuard } = this.#parts;
    const { state } = durability;
    if (applied.confChange !== null) {
      state.confState = raft.applyConfChange(applied.confChange);
      peerList.update(state);
    }
    observer.entryApplied(applied, (nowMs - this.#stepsBeganMs) / 1000, entry);
    // A new leader starts to time leases only when it applies an entry of its own term. Before
    // that, entries of earlier terms may still grant or revoke leases.
    if (raft.state === 'leader' && entry.term === raft.term)
      leases.promote(state.lessor, raft.term);
    if (applied.kind === 'txn' && applied.result instanceof EtcdError) {
      const rules = olderRulesFor(entry, applied.result, state);
      if (rules !== null) walGuard.doubt(rules);
    }
    if (applied.requestId === null) return;
    const proposedMs = pending.proposals.outcomes.sinceMs(applied.requestId);
    if (proposedMs !== null) {
      pending.proposals.applied(applied.requestId);
      observer.requestCompleted(applied.kind, (nowMs - proposedMs) / 1000);
      walGuard.ownProposalApplied();
    }
    const { requestId, result, confChange } = applied;
    // The cluster's result may be another, so the client must treat the outcome as unknown.
    if (walGuard.isInDoubt && KEY_WRITES.includes(applied.kind)) {
      return this.#settleProposal(requestId, errors.keysInDoubt);
    }
    const isRemoval =
      confChange !== null && 'type' in confChange && confChange.type === 'remove-node';
    if (!isRemoval) return this.#settleProposal(requestId, result);
    // Safety: the commit index reaches the WAL only later. A member that forgot the removal in a
    // crash could need the vote of the removed member, so each flushes now, and before it responds.
    durability.flush().then(() => this.#settleProposal(requestId, result), expectEtcdError);
  }

  /** Gives the result of an entry to the caller that proposed it, if one waits on this member. */
  #settleProposal(requestId: bigint, result: Result): void {
    const { durability, pending, raiseNoSpace, fail } = this.#parts;
    const { outcomes } = pending.proposals;
    if (!(result instanceof EtcdError)) {
      outcomes.resolve(requestId, result);
    } else if (result === errors.noSpace && !durability.state.alarms.has(AlarmType.NOSPACE)) {
      // The request has exceeded this member's quota. As in etcd, it was applied nevertheless, and
      // every member whose quota it exceeded raises its own alarm before the client gets the error.
      this.#options.observer.quotaExceeded();
      raiseNoSpace().then(() => outcomes.reject(requestId, result), fail);
    } else {
      outcomes.reject(requestId, result);
    }
  }
}
