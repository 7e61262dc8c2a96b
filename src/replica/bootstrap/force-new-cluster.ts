/**
 * `--force-new-cluster`: makes this member the only one, after the others are permanently lost.
 *
 * The commit index is written lazily, so any entry in the WAL may have been acknowledged. All are
 * therefore applied, whereas etcd discards those beyond the stored index. Only then is it known
 * which membership changes took effect, and which members are left to remove.
 *
 * Invariants: the member and cluster IDs are kept. No entry is overwritten, because a crash during
 * that would lose the later ones. After a crash at any point, another forced start completes it.
 */

import { reached } from '../../base/rare-states.ts';
import { finish } from '../../base/steps.ts';
import { EMPTY_BYTES, type Index, type MemberId } from '../../base/types.ts';
import { encodeConfChange } from '../../codec/raftpb.ts';
import { EMPTY_CONF_STATE, isJoint, memberIds } from '../../raft/membership.ts';
import type { ConfChange, Entry } from '../../raft/messages.ts';
import type { Recovered } from '../../wal/wal.ts';
import { entryProblem } from '../apply/entry.ts';
import { type Member, memberJson } from '../apply/members.ts';
import { receivedRow } from '../apply/position.ts';
import { flushState, type Replaying, replay } from '../apply/replay.ts';
import type { StateMachine } from '../apply/state-machine.ts';
import { BootstrapError } from './bootstrap-error.ts';

/** What a forced start found and did, for the log. */
export interface Forced {
  /** The WAL's commit index before the forced start. */
  readonly foundCommit: Index;
  /** The number of entries that were applied although they are not known to be committed. */
  readonly uncertain: number;
  /** The indexes of entries that were skipped because they cannot be read. */
  readonly skipped: readonly Index[];
  readonly removed: readonly MemberId[];
  /** The log had removed this member, or had not added it yet. */
  readonly wasMissing: boolean;
}

type Change = Pick<Entry, 'type' | 'data'>;

const NO_OP: Change = { type: 'normal', data: EMPTY_BYTES };

/**
 * Applies the whole log to `target.state`, and leaves the state flushed with this member as its
 * only one. `peerUrls` are for this member if the member table lacks it.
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
  // This member never got past such an entry. A committed request must still stop it, because
  // another release may have applied that.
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
  // The other members are lost, so none of them is waited for.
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
  // New members get a snapshot in place of entries that would mislead them, or that Go cannot read.
  if (needsReset || entries.some(({ type }) => type === 'conf-change-v2')) {
    await wal.saveSnapshot(state.position, result.hardState);
    return { log: { ...result, snapshot: state.position, entries: [] }, forced };
  }
  return { log: result, forced };
}

/** `self` becomes a voter before the others are removed, because a configuration needs a voter. */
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
 * Sets the membership directly, which no entry can do: a removed ID is rejected for ever.
 *
 * Safety: the log does not lead to this state, so it is stored as a received snapshot beyond the
 * last entry. A repair then does not take the log for its history, and startup writes the snapshot
 * record if a crash came first.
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
