/**
 * Replaces a voter with a learner in one joint change. All checks come before the first effect, so
 * a refusal changes nothing.
 */

import { Code, EtcdError, errors } from '../base/errors.ts';
import { type Cancellable, type Clock, isAbandoned, pause } from '../base/ports.ts';
import { hexId, type MemberId } from '../base/types.ts';
import type { PeerRequests } from '../peer/client.ts';
import type { Member } from '../replica/apply/members.ts';
import type {
  ReplicaDiagnostics,
  ReplicaPeers,
  ReplicaReads,
  ReplicaWrites,
} from '../replica/roles.ts';
import type { LeaderTransfer } from './leader.ts';
import type { ChangeMembers, MemberChanges } from './member-changes.ts';
import { fetchVersions } from './peer-versions.ts';

/** A member must respond or catch up this soon, so that a refusal precedes etcdctl's timeout. */
const CHECK_MS_MAX = 2000;
const POLL_MS = 10;

export interface ReplacementDeps {
  readonly replica: ReplicaReads & ReplicaWrites & ReplicaDiagnostics & ReplicaPeers;
  readonly clock: Pick<Clock, 'monotonic' | 'every'>;
  readonly peers: Pick<PeerRequests, 'version'>;
  readonly changes: Pick<MemberChanges, 'checkVoters'>;
  readonly changeMembers: ChangeMembers;
  readonly leaderTransfer: Pick<LeaderTransfer, 'transferBeforeStop'>;
}

/**
 * Resolves once the voter may be switched off, also if it has been replaced before. Rejects with
 * `notLeader` if the request has to be repeated at the leader.
 */
export async function replaceMember(
  deps: ReplacementDeps,
  { voterId, learnerId }: Record<'voterId' | 'learnerId', MemberId>,
  caller?: Cancellable,
): Promise<void> {
  const { replica, changes, changeMembers, leaderTransfer } = deps;
  await replica.readBarrier(caller);
  await replica.whenMembersSettled();
  const { members } = replica.view();
  const learner = members.get(learnerId);
  if (learner === null) throw unknown(learnerId);
  if (members.isRemoved(voterId) && !learner.isLearner) return replica.whenMembersSettled();
  const voter = members.get(voterId);
  if (voter === null) throw unknown(voterId);
  if (voter.isLearner)
    throw refusal(voter, 'is not a voter; give the voter first, and then the learner');
  if (!learner.isLearner)
    throw refusal(
      learner,
      'is not a learner; add one with member add --learner, or use member remove',
    );
  if (!replica.isLeader) throw errors.notLeader;

  await Promise.all(members.list().map((member) => checkSupport(deps, member)));
  await whenCaughtUp(deps, learner);
  changes.checkVoters([
    { type: 'add-node', nodeId: learnerId, member: learner, promote: true },
    { type: 'remove-node', nodeId: voterId, member: null },
  ]);
  if (isAbandoned(caller)) throw errors.contextCanceled;
  if (voterId === replica.memberId) await leaderTransfer.transferBeforeStop();
  // After a transfer, this rejects with `notLeader`.
  await changeMembers([{ promote: learnerId }, { remove: voterId }]);
}

async function checkSupport({ replica, peers }: ReplacementDeps, member: Member): Promise<void> {
  if (member.id === replica.memberId) return;
  const versions = await fetchVersions(peers, member, CHECK_MS_MAX / member.peerUrls.length);
  if (typeof versions === 'string' || replica.peers.activeSinceMs(member.id) === null) {
    throw refusal(member, 'does not respond; start it or, if it is lost, use member remove first');
  }
  if (versions.jointChanges !== true) {
    throw refusal(
      member,
      "runs Go's etcd, which has no joint changes; use member promote and member remove",
    );
  }
}

/**
 * Waits until the learner has all entries that are committed now. etcd's rule for a promotion asks
 * for only 90 % of the log, which in an old cluster can leave it millions of entries behind.
 */
async function whenCaughtUp({ replica, clock }: ReplacementDeps, learner: Member): Promise<void> {
  const { commit } = replica;
  const endMs = clock.monotonic() + CHECK_MS_MAX;
  for (;;) {
    replica.stopping.throwIfAborted();
    if (!replica.isLeader) throw errors.notLeader;
    const match = replica.raftStatus().progress.find(({ id }) => id === learner.id)?.match ?? 0;
    if (match >= commit) return;
    if (clock.monotonic() >= endMs) {
      throw refusal(
        learner,
        `has only ${match} of ${commit} entries; try again once it has caught up`,
      );
    }
    await pause(clock, POLL_MS, replica.stopping);
  }
}

function unknown(id: MemberId): EtcdError {
  return new EtcdError(
    Code.NOT_FOUND,
    `member ${hexId(id)} is not in the cluster; see member list`,
  );
}

function refusal({ id, name }: Member, problem: string): EtcdError {
  return new EtcdError(
    Code.FAILED_PRECONDITION,
    `member ${hexId(id)} (${name || 'unstarted'}) ${problem}`,
  );
}
