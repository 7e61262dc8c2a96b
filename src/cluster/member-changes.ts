/**
 * Validates and proposes membership changes. The checks run in etcd's order: first whether a
 * learner that is to be promoted has caught up, and then the strict reconfiguration check
 * (`--strict-reconfig-check`).
 *
 * These checks use this member's current member list and connections, which may be outdated, and
 * only guard against operator mistakes. Whether a change takes effect is finally decided when its
 * log entry is applied (`replica/apply/members.ts`).
 */

import { type EtcdError, errors } from '../base/errors.ts';
import type { Cancellable, Clock } from '../base/ports.ts';
import { EMPTY_BYTES, hexId, type MemberId } from '../base/types.ts';
import { ValueError } from '../base/value-error.ts';
import { checkUrl } from '../config/url.ts';
import { goJson } from '../go-forms/json-text.ts';
import type { Log } from '../log/log.ts';
import type { PeerRequests } from '../peer/client.ts';
import type { ConfChange } from '../raft/messages.ts';
import { encodeJointChange, type MemberChange } from '../replica/apply/entry.ts';
import { type Member, memberIdOf, memberJson } from '../replica/apply/members.ts';
import { isQuorum } from '../replica/apply/quorum.ts';
import type { ReplicaDiagnostics, ReplicaReads, ReplicaWrites } from '../replica/roles.ts';
import { fetchVersions } from './peer-versions.ts';

type ChangingReplica = Pick<
  ReplicaReads & ReplicaWrites & ReplicaDiagnostics,
  'memberId' | 'clusterId' | 'commit' | 'whenApplied' | 'raftStatus' | 'changeMembership'
> & {
  view(): {
    readonly members: {
      readonly learnersMax?: number;
      get(id: MemberId): Member | null;
      list(): readonly Member[];
    };
  };
  readonly peers: { activeSinceMs(id: MemberId): number | null } | null;
};

interface MemberChangesDeps {
  readonly replica: ChangingReplica;
  /** The value of `--strict-reconfig-check`. */
  readonly strict: boolean;
  readonly clock: Pick<Clock, 'now' | 'monotonic'>;
  readonly log: Log;
}

export type ProposedChange = Omit<ConfChange, 'id'>;

/** The member fields that appear in log lines, formatted like Go's `%+v`. */
type LoggedMember = Pick<Member, 'id' | 'peerUrls' | 'isLearner'>;

/** How long a peer must have been connected to this member to count as healthy, as in etcd. */
export const HEALTHY_MS = 5000;
/** The fraction of the leader's match index that a learner needs for promotion, as in etcd. */
const READY_FRACTION = 0.9;

const BREAKS_QUORUM = 'reconfigure breaks active quorum';

const TYPE_NAMES: Readonly<Record<ConfChange['type'], string>> = {
  'add-node': 'ConfChangeAddNode',
  'remove-node': 'ConfChangeRemoveNode',
  'update-node': 'ConfChangeUpdateNode',
  'add-learner-node': 'ConfChangeAddLearnerNode',
};

/**
 * Adds, removes, updates and promotes one member at a time. Each of these methods rejects with an
 * `EtcdError` if the change fails a check, is refused when its entry is applied, or times out.
 */
export class MemberChanges {
  readonly #deps: MemberChangesDeps;

  constructor(deps: MemberChangesDeps) {
    this.#deps = deps;
  }

  /** Returns the added member, with its new ID and sorted peer URLs. */
  async add(
    peerUrls: readonly string[],
    isLearner: boolean,
    caller?: Cancellable,
  ): Promise<Member> {
    const member = this.newMember(peerUrls, isLearner);
    this.checkAdd(member);
    await this.#propose(addition(member, this.#deps.replica.view().members.learnersMax), caller);
    return member;
  }

  async remove(id: MemberId, caller?: Cancellable): Promise<void> {
    this.checkRemove(id);
    await this.#propose(removal(id), caller);
  }

  /**
   * Replaces a member's peer URLs. Unlike etcd, this rejects invalid URLs, because Go members crash
   * when they apply such an entry.
   */
  async update(id: MemberId, peerUrls: readonly string[], caller?: Cancellable): Promise<void> {
    if (!areValid(peerUrls)) {
      const isKnown = this.#deps.replica.view().members.get(id) !== null;
      throw isKnown ? errors.memberBadUrls : errors.memberNotFound;
    }
    const context = `{"id":${id},"peerURLs":${goJson(peerUrls)}}`;
    await this.#propose({ type: 'update-node', nodeId: id, context: Buffer.from(context) }, caller);
  }

  /**
   * Promotes a learner. Only the leader knows whether the learner has caught up, so on any other
   * member this rejects with `notLeader`.
   */
  async promote(id: MemberId, caller?: Cancellable): Promise<void> {
    await this.checkPromote(id);
    await this.#propose(promotion(id), caller);
  }

  /** Creates a member as MemberAdd does, with an ID derived from its URLs and the time. */
  newMember(peerUrls: readonly string[], isLearner: boolean): Member {
    const urls = normalUrls(peerUrls);
    const id = memberIdOf(urls, '', Math.floor(this.#deps.clock.now() / 1000));
    return { id, name: '', peerUrls: urls, clientUrls: [], isLearner };
  }

  checkAdd(member: LoggedMember): void {
    if (!this.#deps.strict) return;
    const voters = this.#voters();
    if (!member.isLearner && !this.#mayAddVoter(voters)) {
      throw this.#logRejection('add', errors.memberNotEnoughStarted, {
        why: 'not enough healthy members',
        'requested-member-add': formatMember(member),
      });
    }
    // Allow the addition only if the cluster would have a quorum while the new member is still
    // down. So the healthy voters must be a majority of `voters.length + 1`. This member counts as
    // healthy, and so does each voter that has been connected to it for `HEALTHY_MS`. A cluster
    // with one voter is exempt, because it could otherwise never grow.
    if (voters.length === 1 || this.#healthy(voters) >= quorum(voters.length + 1)) return;
    throw this.#logRejection('add', errors.unhealthy, {
      why: `local member has not been connected to majority peers, ${BREAKS_QUORUM}`,
      'requested-member-add': formatMember(member),
    });
  }

  checkRemove(id: MemberId): void {
    const { strict, replica } = this.#deps;
    if (!strict || replica.view().members.get(id)?.isLearner === true) return;
    const voters = this.#voters();
    const rest = voters.filter((voter) => voter.id !== id);
    if (!this.#hasQuorum('remove', started(rest), rest.length)) {
      throw this.#logRejection('remove', errors.memberNotEnoughStarted, {
        why: 'not enough healthy members',
        'requested-member-remove-id': hexId(id),
      });
    }
    // Allow the removal of a member that is not connected. It does not contribute to the quorum
    // now, so the cluster cannot lose its quorum by removing it.
    if (id !== replica.memberId && activeSince(replica, id) === null) return;
    const active = this.#healthy(voters);
    if (active - 1 >= 1 + Math.floor((voters.length - 1) / 2)) return;
    throw this.#logRejection('remove', errors.unhealthy, {
      why: `local member has not been connected to all peers, ${BREAKS_QUORUM}`,
      'requested-member-remove': hexId(id),
      'active-peers': active,
    });
  }

  async checkPromote(id: MemberId): Promise<void> {
    const { replica, strict, log } = this.#deps;
    await replica.whenApplied(replica.commit);
    const { state, progress } = replica.raftStatus();
    if (state !== 'leader') throw errors.notLeader;
    const match = (member: MemberId): number | null =>
      progress.find((one) => one.id === member)?.match ?? null;
    const learner = match(id);
    if (learner === null) throw errors.memberNotFound;
    const part = learner / (match(replica.memberId) ?? 0);
    if (part < READY_FRACTION) {
      log.error('rejecting promote learner: learner is not ready', {
        'learner-ready-percent': part,
        'ready-percent-threshold': READY_FRACTION,
      });
      throw errors.learnerNotReady;
    }
    if (!strict) return;
    const voters = this.#voters();
    if (this.#hasQuorum('promote', started(voters) + 1, voters.length + 1)) return;
    throw this.#logRejection('promote', errors.memberNotEnoughStarted, {
      why: 'not enough healthy members',
      'requested-member-remove-id': hexId(id),
    });
  }

  /**
   * The strict reconfiguration check for a joint change, which changes several members at once and
   * which etcd does not have. A quorum of the voters that result from the change must already be
   * started and connected. A learner that is being promoted counts as started and connected.
   */
  checkVoters(planned: readonly MemberChange[]): void {
    if (!this.#deps.strict) return;
    const gone = new Set(
      planned.filter(({ member }) => member === null).map(({ nodeId }) => nodeId),
    );
    const stay = this.#voters().filter(({ id }) => !gone.has(id));
    const promoted = planned.filter(({ promote }) => promote === true).length;
    const added = planned.filter(({ type, promote }) => type === 'add-node' && promote !== true);
    const total = stay.length + promoted + added.length;
    if (!this.#hasQuorum('change', started(stay) + promoted, total)) {
      throw errors.memberNotEnoughStarted;
    }
    if (this.#healthy(stay) + promoted >= quorum(total)) return;
    throw this.#logRejection('change', errors.unhealthy, {
      why: `local member has not been connected to majority peers, ${BREAKS_QUORUM}`,
    });
  }

  async #propose(change: ProposedChange, caller: Cancellable | undefined): Promise<void> {
    const { replica, log } = this.#deps;
    // Refuse ID 0 here, because in a Raft configuration change that ID means "no member".
    if (change.nodeId === 0n) throw errors.memberNotFound;
    await replica.changeMembership(change, caller);
    log.info('applied a configuration change through raft', {
      'local-member-id': hexId(replica.memberId),
      'raft-conf-change': TYPE_NAMES[change.type],
      'raft-conf-change-node-id': hexId(change.nodeId ?? 0n),
    });
  }

  #voters(): readonly Member[] {
    return this.#deps.replica
      .view()
      .members.list()
      .filter(({ isLearner }) => !isLearner);
  }

  /**
   * Whether the started voters would still be a quorum after one more voter is added. As in etcd, a
   * sole voter that has started may always add a second one. Otherwise a single-member cluster,
   * such as one that was restored from a backup, could not grow.
   */
  #mayAddVoter(voters: readonly Member[]): boolean {
    const count = started(voters);
    if (count === 1 && voters.length === 1) return true;
    return this.#hasQuorum('add', count, voters.length + 1);
  }

  #hasQuorum(change: string, startedMembers: number, members: number): boolean {
    const needed = quorum(members);
    if (startedMembers >= needed) return true;
    const { replica, log } = this.#deps;
    log.warn(`rejecting member ${change}; started member will be less than quorum`, {
      'number-of-started-member': startedMembers,
      quorum: needed,
      'cluster-id': hexId(replica.clusterId),
      'local-member-id': hexId(replica.memberId),
    });
    return false;
  }

  /** Counts the voters that have been connected for `HEALTHY_MS`, including this member. */
  #healthy(voters: readonly Member[]): number {
    const { replica, clock } = this.#deps;
    const since = clock.monotonic() - HEALTHY_MS;
    return voters.filter(({ id }) => {
      if (id === replica.memberId) return true;
      const active = activeSince(replica, id);
      return active !== null && active < since;
    }).length;
  }

  #logRejection(
    change: string,
    error: EtcdError,
    { why, ...fields }: { readonly why: string } & Readonly<Record<string, string | number>>,
  ): EtcdError {
    const { replica, log } = this.#deps;
    log.warn(`rejecting member ${change} request; ${why}`, {
      'local-member-id': hexId(replica.memberId),
      ...fields,
      error: error.message,
    });
    return error;
  }
}

export function addition(member: Member, learnersMax?: number): ProposedChange {
  const type = member.isLearner ? 'add-learner-node' : 'add-node';
  return { type, nodeId: member.id, context: Buffer.from(memberJson(member, { learnersMax })) };
}

function removal(id: MemberId): ProposedChange {
  return { type: 'remove-node', nodeId: id, context: EMPTY_BYTES };
}

function promotion(id: MemberId): ProposedChange {
  // etcd leaves the peer URLs of a promotion unset, and Go encodes that nil slice as `null`.
  const context = `{"id":${id},"peerURLs":null,"isPromote":true}`;
  return { type: 'add-node', nodeId: id, context: Buffer.from(context) };
}

/**
 * Normalizes and sorts peer URLs as etcd does. Duplicates are kept, because a member's ID is a hash
 * of this list and must come out the same as in etcd.
 */
export function normalUrls(peerUrls: readonly string[]): readonly string[] {
  if (!areValid(peerUrls)) throw errors.memberBadUrls;
  return peerUrls.map((url) => checkUrl(url.trim())).sort();
}

function areValid(peerUrls: readonly string[]): boolean {
  try {
    for (const url of peerUrls) checkUrl(url.trim());
  } catch (error) {
    if (error instanceof ValueError) return false;
    throw error;
  }
  return peerUrls.length > 0;
}

function quorum(members: number): number {
  return Math.floor(members / 2) + 1;
}

/** Counts the started members. A member has started once it has published its name. */
function started(members: readonly Member[]): number {
  return members.filter(({ name }) => name !== '').length;
}

function activeSince({ peers }: ChangingReplica, id: MemberId): number | null {
  return peers === null ? null : peers.activeSinceMs(id);
}

function formatMember({ id, peerUrls, isLearner }: LoggedMember): string {
  const raft = `RaftAttributes:{PeerURLs:[${peerUrls.join(' ')}] IsLearner:${isLearner}}`;
  return `{ID:${hexId(id)} ${raft} Attributes:{Name: ClientURLs:[]}}`;
}

// Joint changes: several members are changed at once by Raft's joint consensus, so that the cluster
// never runs with an intermediate set of voters, as it would in a series of single changes. etcd
// has no such request, and crashes when it applies the log entry. Every member must therefore
// report that it supports joint changes before one is proposed. A Go member that joins later gets a
// snapshot in place of the entry (`replica/snapshot/snapshot-dispatcher.ts`).

/**
 * One addition, removal or promotion within a joint change. A change that includes a promotion must
 * be requested on the leader, which alone knows whether the learner has caught up.
 */
export type MemberStep =
  | { readonly add: readonly string[]; readonly isLearner?: boolean }
  | { readonly remove: MemberId }
  | { readonly promote: MemberId };

interface JointChangesDeps {
  readonly replica: Pick<ReplicaWrites, 'memberId' | 'proposeEncoded' | 'whenMembersSettled'> &
    Pick<ChangingReplica, 'view'>;
  readonly changes: Pick<MemberChanges, 'newMember' | 'checkPromote' | 'checkVoters'>;
  readonly peers: Pick<PeerRequests, 'version'>;
  readonly requestTimeoutMs: number;
  readonly log: Log;
}

/**
 * Changes several members atomically. Resolves with the new member list once the change is
 * complete, after which the removed members may be switched off. If the change cannot complete
 * until the members that it adds have been started, this resolves as soon as its first log entry
 * has been applied, so that the caller can start them.
 *
 * Rejects with the same errors as a change of a single member, except that the checks consider the
 * set of voters that results from the whole change. It also rejects with `notCapable` unless every
 * member supports joint consensus.
 */
export type ChangeMembers = (steps: readonly MemberStep[]) => Promise<readonly Member[]>;

/** Returns the members that `changes` remove, and the resulting member list. */
function outcomeOf(before: readonly Member[], changes: readonly MemberChange[]) {
  const kept = before.filter(({ id }) => !changes.some(({ nodeId }) => nodeId === id));
  const changed = changes.flatMap(({ type, member }) =>
    member === null ? [] : { ...member, isLearner: type === 'add-learner-node' },
  );
  const after = [...kept, ...changed];
  return { after, removed: before.filter(({ id }) => !after.some((member) => member.id === id)) };
}

export function createJointChanges(deps: JointChangesDeps): ChangeMembers {
  const { replica, changes, peers, log } = deps;

  async function changeOf(step: MemberStep): Promise<MemberChange> {
    if ('add' in step) {
      const member = changes.newMember(step.add, step.isLearner === true);
      const type = member.isLearner ? 'add-learner-node' : 'add-node';
      return { type, nodeId: member.id, member, learnersMax: replica.view().members.learnersMax };
    }
    if ('remove' in step) return { type: 'remove-node', nodeId: step.remove, member: null };
    await changes.checkPromote(step.promote);
    const member = replica.view().members.get(step.promote);
    if (member === null) throw errors.memberNotFound;
    return { type: 'add-node', nodeId: member.id, member, promote: true };
  }

  async function supportsJointChanges(member: Member): Promise<boolean> {
    if (member.id === replica.memberId) return true;
    const response = await fetchVersions(peers, member, deps.requestTimeoutMs);
    if (typeof response !== 'string') return response.jointChanges === true;
    log.warn('failed to check whether a member supports joint membership changes', {
      'remote-member-id': hexId(member.id),
      error: response,
    });
    return false;
  }

  return async (steps) => {
    const proposed: MemberChange[] = [];
    for (const step of steps) proposed.push(await changeOf(step));
    if (proposed.length === 0) return replica.view().members.list();
    changes.checkVoters(proposed);
    const before = replica.view().members.list();
    const { removed, after } = outcomeOf(before, proposed);
    const running = after.filter(({ id }) => before.some((member) => member.id === id));
    const needsNewMembers = !isQuorum(running, after);
    // Refuse a change that could leave the cluster without a leader for good. Here the new voters
    // have no quorum until an added member has started, and that member can join only through a
    // remaining member that knows of the change. If the removed voters are a quorum of the old
    // configuration, they can commit the change without any remaining member having received it.
    // The added members then cannot join, and without them no leader can be elected to replicate
    // the change.
    if (needsNewMembers && isQuorum(removed, before)) throw errors.memberNotEnoughStarted;
    const responses = await Promise.all(before.map(supportsJointChanges));
    if (responses.includes(false)) throw errors.notCapable;
    await replica.proposeEncoded('conf-change-v2', (id) => encodeJointChange(id, proposed));
    if (!needsNewMembers) await replica.whenMembersSettled();
    log.info('applied a joint configuration change through raft', {
      'local-member-id': hexId(replica.memberId),
      'raft-conf-change-node-ids': proposed.map(({ nodeId }) => hexId(nodeId)),
    });
    return replica.view().members.list();
  };
}
