/**
 * The invariant checker. It observes all members and checks Raft's invariants, that equal entries
 * give equal states, that no vote is forgotten, that no lease expires early, and that a write is
 * dropped if its client gave up before it could leave its member. It also records the cluster's
 * events by revision.
 */

import { assert, must } from '../../../src/base/assert.ts';
import { EtcdError, errors } from '../../../src/base/errors.ts';
import {
  hexId,
  type Index,
  type LeaseId,
  type MemberId,
  type Revision,
} from '../../../src/base/types.ts';
import { AlarmType, decodeInternalRaftRequest } from '../../../src/codec/gen/etcdserverpb.ts';
import { decodeKeyValue } from '../../../src/codec/key-value.ts';
import { decode } from '../../../src/codec/wire.ts';
import type { SimulatedCluster } from '../../../src/kit/simulation/cluster.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import type { Trace } from '../../../src/kit/simulation/trace.ts';
import type { Event as StoreEvent } from '../../../src/mvcc/event.ts';
import type { Timeline } from '../../../src/platform/timeline.ts';
import type { ConfState, Entry, HardState } from '../../../src/raft/messages.ts';
import type { Applied, StateMachine, View } from '../../../src/replica/apply/state-machine.ts';
import type { Bootstrapped } from '../../../src/replica/bootstrap/bootstrap.ts';
import type { ReplicaLeadership } from '../../../src/replica/roles.ts';
import type { Event } from '../../support/model.ts';
import { InvariantChecker } from '../../support/raft-invariants.ts';
import { authAndV2Counters } from './auth-and-v2.ts';

/** A lease must last for `ttlMs` after `sinceMs`, unless a client revokes it. */
interface LeaseGuarantee {
  readonly ttlMs: number;
  /** The start time of the latest acknowledged grant or renewal. */
  sinceMs: number;
  /** Whether a client has requested its revocation. */
  isRevoked: boolean;
}

/** Errors that do not fail the run. The cause of a failed bootstrap is checked at the exit. */
const ALLOWED_ERRORS = /^(bootstrap failed|rejecting promote learner)/;

export class Judge {
  readonly #cluster: SimulatedCluster;
  readonly #timeline: Timeline;
  readonly #trace: Trace;
  #checker = new InvariantChecker();
  /** The effect of each entry on the first member that applied it. */
  readonly #effects = new Map<Index, string>();
  #lastApplied: Pick<Entry, 'index' | 'term'> = { index: 0, term: 0 };
  readonly #revisions = new Map<Revision, string>();
  readonly log: Event[] = [];
  /** The last term and vote that each member has synced. */
  readonly #votes = new Map<MemberId, HardState>();
  readonly #leases = new Map<LeaseId, LeaseGuarantee>();
  readonly #abandoned = new Set<string>();
  readonly #leaderChanges = new WeakMap<ReplicaLeadership, { count: number }>();
  /** Members whose removal at least one member has applied. */
  readonly removed = new Set<MemberId>();
  /** Hooks for aimed faults, called when a member has bootstrapped or has applied an entry. */
  onJoined: (started: Bootstrapped) => void = () => {};
  onApplied: (entry: Entry, view: View, isFirst: boolean) => void = () => {};

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
    this.#timeline = cluster.timeline;
    this.#trace = cluster.trace;
  }

  /** Called when a member has loaded its data directory, before its replica starts. */
  joined(started: Bootstrapped): void {
    const { hub } = started.state;
    this.#checker.restarted(started.memberId);
    this.#checkVote(started);
    if (started.forced !== null) this.#forced(started.state);
    this.onJoined(started);
    const publish = hub.publish.bind(hub);
    hub.publish = (revision, events) => {
      this.#published(revision, events);
      publish(revision, events);
    };
  }

  /** Whether the member's WAL has every entry that any member has applied. */
  hasAllApplied({ raft }: Bootstrapped): boolean {
    const { index, term } = this.#lastApplied;
    return !raft.snapshotPending && raft.durableIndex >= index && raft.termAt(index) === term;
  }

  /**
   * Catches up after `--force-new-cluster`. The bootstrap applied the rest of the member's log
   * unobserved, and appended entries that may conflict with those of the lost members, so Raft's
   * invariants start afresh. The member had every applied entry, so the event log continues.
   */
  #forced({ store, members }: StateMachine): void {
    this.#checker = new InvariantChecker();
    this.removed.clear();
    for (const id of members.removed()) this.removed.add(id);
    const next = (this.log.at(-1)?.revision ?? 1) + 1;
    if (next > store.revision) return;
    store
      .eventsBetween(next, store.revision, store.revision)
      .then((history) => {
        if (history instanceof EtcdError) throw history;
        for (const revision of new Set(history.events.map((one) => one.revision))) {
          this.#published(
            revision,
            history.events.filter((one) => one.revision === revision),
          );
        }
      })
      .catch((error: unknown) => this.#cluster.failed(error));
  }

  /** Its next start may create a WAL and be killed before `joined`, so a restart is no sign of a vote. */
  emptied(id: MemberId): void {
    this.#votes.delete(id);
  }

  /** A member that has kept its WAL must remember its term and vote. */
  #checkVote({ memberId, raft, restarted }: Bootstrapped): void {
    if (!restarted) this.#votes.delete(memberId);
    const { term = 0, vote = null } = this.#votes.get(memberId) ?? {};
    if (raft.term < term || (raft.term === term && vote !== null && raft.vote !== vote)) {
      this.#cluster.failed(new Error(`member ${hexId(memberId)} forgot its vote of term ${term}`));
    }
    const [takeReady, persisted] = [raft.takeReady.bind(raft), raft.persisted.bind(raft)];
    let writing: HardState | null = null;
    raft.takeReady = () => {
      const ready = takeReady();
      writing = ready.persist?.hardState ?? writing;
      return ready;
    };
    raft.persisted = () => {
      if (writing !== null) this.#votes.set(memberId, writing);
      persisted();
    };
  }

  /** Called after every event in a member's process. */
  check({ raft }: Bootstrapped): void {
    this.#checker.check([raft]);
  }

  ended(id: MemberId): void {
    this.#checker.restarted(id);
  }

  /**
   * Fails the run on a logged error that no injected fault explains. Otherwise a member could hide
   * a bug by repairing itself, or by discarding a rebuilt backend.
   */
  logged(machine: Machine, text: string): void {
    machine.traceLine(text);
    if (ALLOWED_ERRORS.test(text) || this.#cluster.explains(machine, text)) return;
    this.#cluster.failed(new Error(`member ${machine.name} logged "${text}"`));
  }

  /** Returns a function that reports whether the member has had no leader ever since this call. */
  watchLeader(replica: ReplicaLeadership): () => boolean {
    const known = this.#leaderChanges.get(replica);
    const changes = known ?? { count: 0 };
    if (known === undefined) replica.onLeaderChange(() => changes.count++);
    this.#leaderChanges.set(replica, changes);
    const before = replica.lead === null ? changes.count : null;
    return () => changes.count === before;
  }

  /** Records a put that was cancelled before its member had a leader. It must never be applied. */
  abandoned(value: string): void {
    this.#trace.count('writes cancelled without a leader');
    this.#abandoned.add(value);
  }

  promised(id: LeaseId, ttlSeconds: number, sinceMs: number): void {
    const known = this.#leases.get(id);
    if (known !== undefined) known.sinceMs = Math.max(known.sinceMs, sinceMs);
    else this.#leases.set(id, { ttlMs: ttlSeconds * 1000, sinceMs, isRevoked: false });
  }

  revoking(id: LeaseId): void {
    const lease = this.#leases.get(id);
    if (lease !== undefined) lease.isRevoked = true;
  }

  applied(entry: Entry, { kind, result }: Applied, view: View): void {
    const { store, members, alarms, confState } = view as StateMachine;
    const isRefused = result instanceof EtcdError;
    assert(isRefused || kind !== 'put' || !alarms.has(AlarmType.NOSPACE), 'NOSPACE stops puts');
    // etcd: the request that crosses a member's own quota is applied, and still gets the error.
    // So is one whose response needs a damaged value.
    const isApplied = !isRefused || result === errors.noSpace || result === errors.storageDamaged;
    const outcome = isApplied ? 'done' : result.message;
    const config = entry.type === 'normal' ? '' : `, configuration ${describeConfig(confState)}`;
    const effect = `${entry.term} ${kind} ${outcome}, revision ${store.revision}${config}, ${authAndV2Counters(view)}`;
    const known = this.#effects.get(entry.index);
    this.onApplied(entry, view, known === undefined);
    if (known !== undefined) {
      if (known !== effect) {
        throw new Error(
          `entry ${entry.index} did "${known}" on one member and "${effect}" on another`,
        );
      }
      return;
    }
    this.#effects.set(entry.index, effect);
    if (entry.index > this.#lastApplied.index) this.#lastApplied = entry;
    this.#trace.count(`applied ${kind}`);
    this.#trace.add(this.#timeline.nowMs, `entry ${entry.index}: ${effect}`);
    if (entry.type !== 'normal') for (const id of members.removed()) this.removed.add(id);
    if (kind === 'leaseRevoke' && outcome === 'done') this.#checkLeaseExpiry(entry);
  }

  #checkLeaseExpiry(entry: Entry): void {
    const { request } = decode(decodeInternalRaftRequest, entry.data);
    assert(request?.case === 'leaseRevoke', 'the entry is a lease revocation');
    const lease = this.#leases.get(request.value.id);
    if (lease === undefined || lease.isRevoked) return;
    const livedMs = this.#timeline.nowMs - lease.sinceMs;
    this.#trace.count('leases expired');
    if (livedMs < lease.ttlMs) {
      throw new Error(
        `lease ${request.value.id} expired after ${livedMs} ms, but its TTL is ${lease.ttlMs} ms`,
      );
    }
  }

  #published(revision: Revision, events: readonly StoreEvent[]): void {
    const seen = events.map((event) => readEvent(event));
    const text = seen
      .map((event) => `${event.key}=${event.type === 'put' ? event.value : '-'}`)
      .join();
    const known = this.#revisions.get(revision);
    if (known !== undefined) {
      if (known !== text) {
        throw new Error(
          `revision ${revision} is "${known}" on one member and "${text}" on another`,
        );
      }
      return;
    }
    this.#revisions.set(revision, text);
    for (const event of seen) {
      if (event.type === 'put' && this.#abandoned.has(event.value)) {
        this.#cluster.failed(
          new Error(`a cancelled write was proposed later, at revision ${revision}`),
        );
      }
      this.log.push(event);
    }
  }
}

function describeConfig({ voters, votersOutgoing, learners }: ConfState): string {
  return [voters, votersOutgoing, learners].map((ids) => `[${ids.map(hexId)}]`).join(' ');
}

function readEvent({ type, key, revision, kv, lease }: StoreEvent): Event {
  if (type === 'delete') return { type, revision, key };
  const value = Buffer.from(must(decodeKeyValue(kv).value, 'a put has a value')).toString();
  return { type, revision, key, value, lease };
}
