/**
 * Applies committed entries to the replicated state: the store, leases, alarms, auth, membership
 * and the cluster version. Entries are applied one at a time, and all members reach the same state.
 * The exception is a plaintext password from etcd 3.4, which each member hashes with its own salt.
 * An entry that touches many keys takes several steps, between which readers of the store see the
 * previous revision.
 *
 * Expected errors are returned as results, not thrown. An entry that cannot be decoded stops the
 * member, because skipping it would make the state diverge.
 */

import type { AuthLogEntry, AuthStore } from '../../auth/auth-store.ts';
import { ANONYMOUS_IDENTITY, type Identity } from '../../auth/identity.ts';
import { assert } from '../../base/assert.ts';
import { clusterVersionRow, metaRows } from '../../base/buckets.ts';
import { EtcdError, errors } from '../../base/errors.ts';
import type { StagedRows } from '../../base/ports.ts';
import { reached } from '../../base/rare-states.ts';
import { type Steps, sorted } from '../../base/steps.ts';
import type { Index, LeaseId, Term } from '../../base/types.ts';
import { clusterVersionProblem } from '../../base/version.ts';
import { AlarmType, decodeInternalRaftRequest } from '../../codec/gen/etcdserverpb.ts';
import { decodeConfChange, decodeConfChangeV2 } from '../../codec/raftpb.ts';
import { decodeV2Request, isV2Request } from '../../codec/v2-request.ts';
import { decode } from '../../codec/wire.ts';
import type { Lessor } from '../../lease/lessor.ts';
import type { KvStore } from '../../mvcc/store.ts';
import type { WatchHub } from '../../mvcc/watch-hub.ts';
import { changeMembership, isJoint } from '../../raft/membership.ts';
import type {
  ConfChange,
  ConfChangeV2,
  ConfState,
  Entry,
  SnapshotMetadata,
} from '../../raft/messages.ts';
import { LeavingVoters } from '../leaving-voters.ts';
import type { Alarms } from './alarms.ts';
import { applyAuth, checkCommand } from './auth-apply.ts';
import {
  type AlarmOutcome,
  type Command,
  commandOf,
  jointChangeOf,
  type LeaseRevokeOutcome,
  leaseGrantCost,
  putCost,
  type Result,
  txnCost,
} from './entry.ts';
import { CHANGES } from './footprint.ts';
import type { Members } from './members.ts';
import { type DowngradeInfo, downgradeJson, downgradeRow, NO_DOWNGRADE } from './position.ts';
import { applyDeleteRange, applyPut, applyTxn, deleteKeys, type MvccCounts } from './txn.ts';
import type { V2State } from './v2-port.ts';

export interface Applied {
  /** `null` for entries without a request ID, such as a leader's no-op. */
  readonly requestId: bigint | null;
  /** The request's name in metrics and log lines. */
  readonly kind: string;
  readonly result: Result;
  /** The conf change to pass to Raft. `null` for other entries and for rejected changes. */
  readonly confChange: ConfChange | ConfChangeV2 | null;
  /** Events that the auth store produced for this entry, to be logged. */
  readonly notes?: readonly AuthLogEntry[];
}

/**
 * Read access to the replicated state for code outside the replica. Changes go through the log.
 * Call `replica.view()` again after each `await`, because installing a snapshot replaces the state.
 */
export interface View {
  readonly store: StoreView;
  readonly lessor: LessorView;
  readonly alarms: Pick<Alarms, 'has' | 'list'>;
  readonly auth: AuthView;
  readonly members: MembersView;
  /** The hub is kept when a snapshot is installed, so watchers survive. */
  readonly hub: Pick<
    WatchHub,
    'watch' | 'cancel' | 'resume' | 'watcherCount' | 'laggingCount' | 'eventsSent'
  >;
  readonly rows: Pick<StagedRows, 'liveRows' | 'liveBytes' | 'peakBytes' | 'forgetPeak'>;
  readonly counts: MvccCounts;
  readonly appliedIndex: Index;
  readonly appliedTerm: Term;
  readonly clusterVersion: string;
  readonly downgradeInfo: DowngradeInfo;
  readonly v2?: Pick<V2State, 'hasData' | 'missedUpTo'> | undefined;
}

export type StoreView = Pick<
  KvStore,
  | 'revision'
  | 'compactRevision'
  | 'keyCount'
  | 'bytesRead'
  | 'bytesForecast'
  | 'indexed'
  | 'range'
  | 'rangeSteps'
  | 'chunk'
  | 'keySizes'
  | 'get'
  | 'latest'
  | 'at'
  | 'hold'
  | 'pair'
  | 'visitRange'
  | 'eventsBetween'
  | 'compactionHashes'
  | 'copyIndex'
  | 'isIndexed'
>;
/** Includes the methods that need no log entry, as they change only the leader's local state. */
type LessorView = Pick<
  Lessor,
  | 'isPrimary'
  | 'size'
  | 'minTtlSeconds'
  | 'renewals'
  | 'has'
  | 'get'
  | 'leases'
  | 'leasesByExpiry'
  | 'renew'
  | 'extend'
  | 'renewed'
  | 'checkpointProposed'
  | 'timeToLive'
>;
export type AuthView = Pick<
  AuthStore,
  'enabled' | 'revision' | 'root' | 'user' | 'hasRole' | 'check' | 'checkAdmin'
>;
type MembersView = Pick<Members, 'get' | 'list' | 'isRemoved' | 'removed' | 'learnersMax'>;

interface StateMachineParts {
  readonly rows: StagedRows;
  readonly store: KvStore;
  readonly lessor: Lessor;
  readonly hub: WatchHub;
  readonly counts: MvccCounts;
  readonly alarms: Alarms;
  readonly auth: AuthStore;
  readonly members: Members;
  readonly position: SnapshotMetadata;
  readonly clusterVersion: string;
  readonly downgradeInfo: DowngradeInfo;
  readonly v2?: V2State | undefined;
}

/** etcd stores a storage version, which follows the cluster version, only since 3.6. */
const BEFORE_3_6 = /^3\.[0-5]\./;

const EMPTY_ENTRY: Applied = { requestId: null, kind: 'noop', result: null, confChange: null };

export class StateMachine implements View {
  readonly rows: StagedRows;
  readonly store: KvStore;
  readonly lessor: Lessor;
  readonly hub: WatchHub;
  readonly alarms: Alarms;
  readonly auth: AuthStore;
  readonly members: Members;
  readonly leaving: LeavingVoters;
  readonly counts: MvccCounts;
  readonly v2: V2State | undefined;
  /** Raft's configuration at the applied index. The caller of `apply` keeps it up to date. */
  confState: ConfState;
  #isApplying = false;
  #appliedIndex: Index;
  #appliedTerm: Term;
  #clusterVersion: string;
  #downgradeInfo: DowngradeInfo;
  #space: (cost: number) => boolean;

  /** `space` returns whether `cost` more bytes fit within this member's quota and memory. */
  constructor(parts: StateMachineParts, space: (cost: number) => boolean) {
    this.rows = parts.rows;
    this.store = parts.store;
    this.lessor = parts.lessor;
    this.hub = parts.hub;
    this.counts = parts.counts;
    this.alarms = parts.alarms;
    this.auth = parts.auth;
    this.members = parts.members;
    this.v2 = parts.v2;
    this.confState = parts.position.confState;
    this.leaving = new LeavingVoters((key) => this.rows.get(key), this.members, this.confState);
    this.#appliedIndex = parts.position.index;
    this.#appliedTerm = parts.position.term;
    this.#clusterVersion = parts.clusterVersion;
    this.#downgradeInfo = parts.downgradeInfo;
    this.#space = space;
  }

  get appliedIndex(): Index {
    return this.#appliedIndex;
  }

  get appliedTerm(): Term {
    return this.#appliedTerm;
  }

  /** The index, term and configuration as of the last fully applied entry. */
  get position(): SnapshotMetadata {
    return { index: this.#appliedIndex, term: this.#appliedTerm, confState: this.confState };
  }

  /** Whether an entry is partly applied, in which case the rows must not be flushed. */
  get isApplying(): boolean {
    return this.#isApplying;
  }

  /** Empty until the first leader has decided it. */
  get clusterVersion(): string {
    return this.#clusterVersion;
  }

  get downgradeInfo(): DowngradeInfo {
    return this.#downgradeInfo;
  }

  /** Applies one entry in steps. Between steps, readers of `store` see the previous revision. */
  *apply(entry: Entry): Steps<Applied> {
    assert(!this.#isApplying, 'one entry is applied at a time');
    assert(entry.index === this.#appliedIndex + 1, 'entries are applied without gaps');
    this.#isApplying = true;
    const applied =
      this.#applyOther(entry) ??
      (yield* isV2Request(entry.data) ? this.#applyV2(entry) : this.#applyRequest(entry));
    this.#appliedIndex = entry.index;
    this.#appliedTerm = entry.term;
    this.#isApplying = false;
    return applied;
  }

  /** Applies a conf change or a no-op. Returns `null` if the entry is a request instead. */
  #applyOther(entry: Entry): Applied | null {
    if (entry.type === 'conf-change') return this.#applyMembership(entry);
    if (entry.type === 'conf-change-v2') return this.#applyJointMembership(entry);
    return entry.data.length === 0 ? EMPTY_ENTRY : null;
  }

  // Checks run in etcd's order: CORRUPT alarm, NOSPACE alarm, auth, quota.
  *#applyRequest({ data }: Entry): Steps<Applied> {
    const { header, request } = decode(decodeInternalRaftRequest, data);
    assert(header !== null && request !== null, 'an entry holds a header and a request');
    const { id: requestId, username: user, authRevision } = header;
    const who =
      user === '' && authRevision === 0 ? ANONYMOUS_IDENTITY : { user, revision: authRevision };
    const cost = costOf(request);
    const refused = this.refusal(request, who, cost);
    if (refused === errors.authOldRevision) reached('an auth entry overtakes a write');
    let result: Result = refused;
    if (refused === null) {
      const fits = cost === 0 || this.#space(cost);
      result = isLong(request) ? yield* this.#runInSteps(request) : this.#run(request);
      // As in etcd, a request that exceeds the quota is still applied, so that members with
      // different backend sizes do not diverge. A client of this member gets `noSpace`.
      if (!fits && !(result instanceof EtcdError)) result = errors.noSpace;
    }
    const notes = this.auth.takeLogEntries();
    return { requestId, kind: request.case, result, confChange: null, notes };
  }

  /**
   * Takes over the watchers and still-valid tokens of `former`. Called at the moment when this
   * snapshot's rows replace the backend's.
   */
  inherit(former: StateMachine): void {
    assert(!former.#isApplying, 'a state is replaced between two entries');
    assert(!former.lessor.isPrimary, 'leases are replaced only on a non-primary');
    if (this.auth.revision > former.auth.revision) reached('a snapshot covers auth entries');
    if (this.v2?.hasData === true) reached('a snapshot brings v2 keys');
    this.auth.inherit(former.auth);
    this.hub.follow(this.store);
    if (former.v2 !== undefined) this.v2?.inherit(former.v2);
  }

  /** The error with which an alarm or a missing permission rejects the command, if any. */
  refusal(command: Command, who: Identity, cost = costOf(command)): EtcdError | null {
    if (this.alarms.has(AlarmType.CORRUPT) && changesData(command)) return errors.corrupt;
    if (cost > 0 && this.alarms.has(AlarmType.NOSPACE)) return errors.noSpace;
    return checkCommand(command, who, this);
  }

  #runInSteps(command: LongCommand): Steps<Result> {
    switch (command.case) {
      case 'deleteRange':
        return applyDeleteRange(command.value, this);
      case 'txn':
        return applyTxn(command.value, this);
      case 'leaseRevoke':
        return this.#revoke(command.value.id);
    }
  }

  #run(command: Exclude<Command, LongCommand>): Result {
    switch (command.case) {
      case 'put':
        return applyPut(command.value, this);
      case 'compaction':
        // Deliver pending events first, because their `prev_kv` may be about to be compacted.
        this.hub.deliverGathered();
        return this.store.compact(command.value.revision) ?? { revision: this.store.revision };
      case 'leaseGrant': {
        const granted = this.lessor.grant(command.value.id, command.value.ttl);
        if (granted instanceof EtcdError) return granted;
        const { revision } = this.store;
        return { revision, id: command.value.id, ttlSeconds: granted.ttlSeconds };
      }
      case 'leaseCheckpoint':
        for (const { id, remainingTtl } of command.value.checkpoints) {
          this.lessor.checkpoint(id, remainingTtl);
        }
        return null;
      case 'alarm':
        return this.#alarm(command.value);
      case 'clusterVersionSet':
        this.#setClusterVersion(command.value.ver);
        return null;
      case 'clusterMemberAttrSet': {
        const { memberId, memberAttributes } = command.value;
        if (memberAttributes !== null) {
          this.members.publish(memberId, memberAttributes.name, memberAttributes.clientUrls);
          if (this.members.get(memberId) !== null) this.v2?.clusterChanged('attributes');
        }
        return null;
      }
      case 'downgradeInfoSet': {
        const { enabled, ver } = command.value;
        this.#downgradeInfo = enabled ? { enabled, targetVersion: ver } : NO_DOWNGRADE;
        this.rows.put(downgradeRow, Buffer.from(downgradeJson(this.#downgradeInfo)));
        return null;
      }
      case 'range':
      case 'downgradeVersionTest':
        return null;
      default:
        return applyAuth(command, this.auth, this.#appliedIndex, this.#clusterVersion);
    }
  }

  #setClusterVersion(version: string): void {
    const problem = clusterVersionProblem(version);
    if (problem !== null) throw new Error(problem);
    this.#clusterVersion = version;
    this.v2?.clusterChanged('version');
    this.rows.put(clusterVersionRow, Buffer.from(version));
    if (!BEFORE_3_6.test(version)) {
      this.rows.put(metaRows.storageVersion, Buffer.from(version));
    } else if (this.rows.get(metaRows.storageVersion) !== null) {
      this.rows.delete(metaRows.storageVersion);
    }
  }

  /** Deletes the keys before the lease, so that readers never see a key whose lease is gone. */
  *#revoke(id: LeaseId): Steps<LeaseRevokeOutcome | EtcdError> {
    const lease = this.lessor.get(id);
    if (lease === null) return errors.leaseNotFound;
    if (lease.keys.size > 0) {
      const keys = yield* sorted([...lease.keys], (a, b) => (a < b ? -1 : 1));
      yield* deleteKeys(keys, this);
    }
    return this.lessor.revoke(id) ?? { revision: this.store.revision };
  }

  #alarm(request: Parameters<Alarms['apply']>[0]): AlarmOutcome {
    return { alarms: this.alarms.apply(request) };
  }

  /** Applies a v2 request. etcd up to 3.5 also uses these for attributes and cluster versions. */
  *#applyV2(entry: Entry): Steps<Applied> {
    const request = decodeV2Request(entry.data);
    if (request.method === 'SYNC') reached('a v2 entry expires keys');
    const command = commandOf(request);
    let result: Result = null;
    if (command !== null) result = this.#run(command);
    else if (this.v2 !== undefined) result = yield* this.v2.apply(request, entry.index);
    return { requestId: request.id, kind: command?.case ?? 'v2', result, confChange: null };
  }

  #applyMembership(entry: Entry): Applied {
    const change = decodeConfChange(entry.data);
    const refused = this.members.validate(change);
    if (refused === null) this.#changeMembers(change, [change]);
    else reached('a membership change is rejected when it is applied');
    return {
      requestId: change.id,
      kind: 'confChange',
      result: refused,
      confChange: refused === null ? change : null,
    };
  }

  #changeMembers(whole: ConfChange | ConfChangeV2, parts: readonly ConfChange[]): void {
    const before = this.members.list();
    for (const change of parts) {
      this.members.apply(change);
      if (change.nodeId !== null) this.v2?.clusterChanged(change.type);
    }
    if (isJoint(this.confState)) return;
    const result = changeMembership(this.confState, whole);
    const outgoing = result.ok ? result.config.votersOutgoing : [];
    this.leaving.set(
      before.filter(({ id }) => outgoing.includes(id) && this.members.isRemoved(id)),
    );
  }

  /** Applies a joint change atomically: one invalid part rejects all of it. */
  #applyJointMembership(entry: Entry): Applied {
    const confChange = decodeConfChangeV2(entry.data);
    const { requestId, changes } = jointChangeOf(confChange);
    const refused = this.members.validateAll(changes);
    if (refused === null) this.#changeMembers(confChange, changes);
    return {
      requestId,
      kind: 'confChange',
      result: refused,
      confChange: refused === null ? confChange : null,
    };
  }
}

/** Requests that may touch many keys. */
type LongCommand = Extract<Command, { readonly case: 'deleteRange' | 'txn' | 'leaseRevoke' }>;

function isLong(command: Command): command is LongCommand {
  const { case: name } = command;
  return name === 'txn' || name === 'deleteRange' || name === 'leaseRevoke';
}

function changesData(command: Command): boolean {
  const kind = CHANGES[command.case];
  return kind === 'key' || kind === 'compaction' || kind === 'lease';
}

function costOf(command: Command): number {
  switch (command.case) {
    case 'put':
      return putCost(command.value);
    case 'txn':
      return txnCost(command.value);
    case 'leaseGrant':
      return leaseGrantCost(command.value);
    default:
      return 0;
  }
}
