/**
 * Implements `--force-new-cluster`, which makes this member the only member of its cluster after
 * the others are permanently lost. A start with that flag is called a *forced start*.
 *
 * This server does not write every new commit index to the WAL, so an entry beyond the stored
 * commit index may have been committed and acknowledged to a client. All entries in the WAL are
 * therefore applied, whereas etcd discards those beyond the stored index. Only after that is it
 * known which membership changes took effect, and which members are left to remove.
 *
 * Invariants: the member and cluster IDs are kept. No entry in the WAL is overwritten, because that
 * discards all later entries, and a crash at that moment would lose them. After a crash at any
 * point, another forced start completes the work.
 */

import { reached } from '../../base/rare-states.ts';
import { finish } from '../../base/steps.ts';
import { EMPTY_BYTES, type Index, type MemberId } from '../../base/types.ts';
import { encodeConfChange } from '../../codec/raftpb.ts';
import { EMPTY_CONF_STATE, isJoint, memberIds } from '../../raft/membership.ts';
import type { ConfChange, Entry } from '../../raft/messages.ts';
import type { Recovered } from '../../wal/wal.ts';
import { decodeCommand, entryProblem } from '../apply/entry.ts';
import { type Member, memberJson } from '../apply/members.ts';
import { receivedRow } from '../apply/position.ts';
import { flushState, type Replaying, replay } from '../apply/replay.ts';
import type { StateMachine } from '../apply/state-machine.ts';
import { hasStarted } from '../data-loss/policy.ts';
import { BootstrapError } from './bootstrap-error.ts';

/**
 * What a start with `--force-new-cluster` found and did, so that it can be logged for the operator.
 */
export interface Forced {
  /** The WAL's commit index before `--force-new-cluster` changed anything. */
  readonly foundCommit: Index;
  /** The number of entries that were applied although they are not known to be committed. */
  readonly uncertain: number;
  /** The indexes of entries that were skipped because they cannot be read. */
  readonly skipped: readonly Index[];
  readonly removed: readonly MemberId[];
  /**
   * True if this member was not in the member table after all entries were applied, because an
   * entry had removed it or no entry had added it yet.
   */
  readonly wasMissing: boolean;
}

type Change = Pick<Entry, 'type' | 'data'>;

const NO_OP: Change = { type: 'normal', data: EMPTY_BYTES };

/**
 * Whether another member has run in this member's cluster, by its state and the entries that it has
 * not applied yet. A member that was added but never started has nothing to lose.
 */
export function hasStartedPeer(state: StateMachine, { entries, metadata }: Recovered): boolean {
  const isOther = (id: MemberId): boolean => id !== metadata.memberId;
  const publishesOther = (entry: Entry): boolean => {
    const isRequest = entry.type === 'normal' && entry.data.length > 0;
    if (entry.index <= state.appliedIndex || !isRequest || entryProblem(entry) !== null)
      return false;
    const { command } = decodeCommand(entry.data);
    return command?.case === 'clusterMemberAttrSet' && isOther(command.value.memberId);
  };
  return (
    state.members.list().some((member) => isOther(member.id) && hasStarted(member)) ||
    entries.some(publishesOther)
  );
}

/**
 * Applies all remaining entries of the WAL to `target.state`, makes this member the cluster's only
 * member, and writes the resulting state to disk. `peerUrls` become this member's peer URLs if the
 * member table does not list it.
 */
export async function forceSingleMember(
  target: Replaying,
  log: Recovered,
  peerUrls: readonly string[],
): Promise<{ readonly log: Recovered; readonly forced: Forced }> {
  const { state } = target;
  const { wal, hardState, metadata } = log;
  const { memberId: id } = metadata;
  const { term } = hardState;
  if (term === 0) {
    throw new BootstrapError('the member has not received anything from its cluster yet');
  }
  const before = state.members.get(id);
  const committed = Math.max(hardState.commit, state.appliedIndex);
  const tail = log.entries.filter(({ index }) => index > state.appliedIndex);
  // Decide which unreadable entries to skip. `tail` holds the entries that this member has not
  // applied yet, and applying an unreadable one would stop the member. Such an entry is skipped if
  // it is not known to be committed. An unreadable conf change is always skipped, since the
  // membership is about to be replaced anyway. An unreadable request that is committed must still
  // stop the member: another release may have applied and acknowledged it, and skipping it would
  // silently lose that write.
  const isSkipped = (entry: Entry): boolean =>
    (entry.type !== 'normal' || entry.index > committed) && entryProblem(entry) !== null;
  await replay(
    target,
    tail.map((entry) => (isSkipped(entry) ? { ...entry, ...NO_OP } : entry)),
  );
  const self = state.members.get(id);
  const forced: Forced = {
    foundCommit: hardState.commit,
    uncertain: tail.filter((entry) => entry.index > committed && !isSkipped(entry)).length,
    skipped: tail.filter(isSkipped).map(({ index }) => index),
    removed: state.members.list().flatMap((member) => (member.id === id ? [] : member.id)),
    wasMissing: self === null,
  };
  if (forced.uncertain > 0) reached('a forced start applies entries beyond its commit index');
  if (isJoint(state.confState)) reached('a forced start finds a joint configuration');

  let { entries } = log;
  const isReplayable = self !== null && entries.every((entry) => entryProblem(entry) === null);
  if (isReplayable) {
    const added = singleMemberChanges(state, self).map(
      (change, i): Entry => ({ ...change, term, index: state.appliedIndex + 1 + i }),
    );
    const commit = state.appliedIndex + added.length;
    await wal.append({ entries: added, hardState: { ...hardState, commit }, mustSync: true });
    await replay(target, added);
    entries = [...entries, ...added];
  }
  // Voters that a joint membership change has removed normally remain peers until the cluster can
  // do without their votes (`leaving-voters.ts`). All other members are lost, so forget them now.
  state.leaving.set([]);
  const needsReset = !isReplayable || !isAlone(state, id);
  if (needsReset) {
    reached('a forced start resets the members');
    const member = self ?? before ?? { id, name: '', peerUrls, clientUrls: [] };
    await resetMembers(state, { ...member, isLearner: false }, term);
  } else {
    await flushState(state);
  }
  const result = { ...log, entries, hardState: { ...hardState, commit: state.appliedIndex } };
  // Write a snapshot record and drop the entries before it, so that members added later receive a
  // snapshot instead of those entries. That is needed in two cases. If the member table was
  // overwritten directly (`needsReset`), applying the entries would give a new member a different
  // membership than this member has. And Go's etcd cannot apply a `ConfChangeV2` entry.
  if (needsReset || entries.some(({ type }) => type === 'conf-change-v2')) {
    await wal.saveSnapshot(state.position, result.hardState);
    return { log: { ...result, snapshot: state.position, entries: [] }, forced };
  }
  return { log: result, forced };
}

/**
 * Returns the conf changes that make `self` the only member: leave a joint configuration, promote
 * `self` if it is a learner, and remove all others. The promotion comes before the removals,
 * because Raft rejects a configuration without a voter.
 */
function singleMemberChanges({ confState }: StateMachine, self: Member): readonly Change[] {
  const changes: Change[] = [];
  if (isJoint(confState)) changes.push({ type: 'conf-change-v2', data: EMPTY_BYTES });
  if (self.isLearner) {
    const context = Buffer.from(memberJson({ ...self, isLearner: false }, { promote: true }));
    changes.push(changeOf({ type: 'add-node', nodeId: self.id, context }));
  }
  for (const nodeId of memberIds(confState)) {
    if (nodeId === self.id) continue;
    changes.push(changeOf({ type: 'remove-node', nodeId, context: EMPTY_BYTES }));
  }
  return changes;
}

function changeOf(change: Omit<ConfChange, 'id'>): Change {
  return { type: 'conf-change', data: encodeConfChange({ id: 0n, ...change }) };
}

/** Whether both the member table and Raft's configuration have `id` as their only member. */
function isAlone({ members, confState }: StateMachine, id: MemberId): boolean {
  const isInTable = members.list().length === 1 && members.get(id)?.isLearner === false;
  const isInRaft = memberIds(confState).length === 1 && confState.voters.includes(id);
  return isInTable && isInRaft && !isJoint(confState);
}

/**
 * Makes `self` the only member by overwriting the member table and Raft's configuration. This is
 * for cases that conf change entries cannot handle. For example, if the log has removed this
 * member, any entry that adds its ID again is rejected.
 *
 * Safety: replaying the log does not produce this state. It is therefore stored as if it were a
 * snapshot received from a peer, at an index beyond the last entry. A later repair of the backend
 * then does not try to rebuild it from the earlier entries. And if the member crashes before the
 * snapshot record is in the WAL, the next start writes that record, as for any received snapshot.
 */
function resetMembers(state: StateMachine, self: Member, term: number): Promise<void> {
  const { members } = state;
  const removed = new Set([...members.removed(), ...members.list().map(({ id }) => id)]);
  removed.delete(self.id);
  finish(state.apply({ ...NO_OP, term, index: state.appliedIndex + 1 }));
  members.replace([self], removed);
  state.confState = { ...EMPTY_CONF_STATE, voters: [self.id] };
  return flushState(state, [receivedRow(state.appliedIndex)]);
}
