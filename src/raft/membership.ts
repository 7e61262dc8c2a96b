/**
 * Configuration changes (thesis chapter 4), as in the `confchange` package of etcd-io/raft. A
 * simple change adds or removes at most one voter, and a larger change needs joint consensus. The
 * functions are pure. A configuration is an immutable `ConfState` with sorted lists, and a change
 * returns either a new configuration or the reason why the change was rejected.
 *
 * Invariants: a learner is neither an incoming nor an outgoing voter. A member in `learnersNext`,
 * which becomes a learner when the joint configuration is left, is an outgoing voter. A
 * configuration that is not joint has no outgoing voters, no `learnersNext` and no `autoLeave`.
 */

import { assert } from '../base/assert.ts';
import type { MemberId } from '../base/types.ts';
import type { ConfChange, ConfChangeType, ConfChangeV2, ConfState } from './messages.ts';

export interface MemberChange {
  readonly type: ConfChangeType;
  /** `null` makes the change a no-op. */
  readonly nodeId: MemberId | null;
}

export type ChangeResult =
  | { readonly ok: true; readonly config: ConfState }
  | { readonly ok: false; readonly reason: string };

export const EMPTY_CONF_STATE: ConfState = {
  voters: [],
  learners: [],
  votersOutgoing: [],
  learnersNext: [],
  autoLeave: false,
};

export function isJoint(config: ConfState): boolean {
  return config.votersOutgoing.length > 0;
}

export function isVoter(config: ConfState, id: MemberId): boolean {
  return config.voters.includes(id) || config.votersOutgoing.includes(id);
}

export function memberIds(config: ConfState): readonly MemberId[] {
  return ascending(new Set([...config.voters, ...config.votersOutgoing, ...config.learners]));
}

export function normalize(config: ConfState): ConfState {
  const result: ConfState = {
    voters: ascending(new Set(config.voters)),
    learners: ascending(new Set(config.learners)),
    votersOutgoing: ascending(new Set(config.votersOutgoing)),
    learnersNext: ascending(new Set(config.learnersNext)),
    autoLeave: config.autoLeave,
  };
  assert(isConsistent(result), 'a configuration keeps its invariants');
  return result;
}

export function isConsistent(config: ConfState): boolean {
  const voters = new Set([...config.voters, ...config.votersOutgoing]);
  if (config.learners.some((id) => voters.has(id))) return false;
  if (config.learnersNext.some((id) => !config.votersOutgoing.includes(id))) return false;
  return isJoint(config) || (config.learnersNext.length === 0 && !config.autoLeave);
}

/** Whether the change is an empty `ConfChangeV2`, which requests leaving a joint configuration. */
export function wantsLeaveJoint(change: ConfChange | ConfChangeV2): boolean {
  return 'changes' in change && change.changes.length === 0;
}

export function changeMembership(
  config: ConfState,
  change: ConfChange | ConfChangeV2,
): ChangeResult {
  if (!('changes' in change)) return simpleChange(config, [change]);
  const { transition, changes } = change;
  if (changes.length === 0 && transition === 'auto') return leaveJoint(config);
  if (transition === 'auto' && changes.length === 1) return simpleChange(config, changes);
  return enterJoint(config, changes, transition !== 'joint-explicit');
}

export function simpleChange(config: ConfState, changes: readonly MemberChange[]): ChangeResult {
  if (isJoint(config)) return refused("can't apply simple config change in joint config");
  const draft = mutableCopy(config);
  applyChanges(draft, changes);
  if (draft.voters.size === 0) return refused('removed all voters');
  if (symmetricDifferenceSize(config.voters, draft.voters) > 1) {
    return refused('more than one voter changed without entering joint config');
  }
  return accepted(draft, false);
}

export function enterJoint(
  config: ConfState,
  changes: readonly MemberChange[],
  autoLeave: boolean,
): ChangeResult {
  if (isJoint(config)) return refused('config is already joint');
  // The current voters become the outgoing voters, and a configuration without outgoing voters does
  // not count as joint. So the first voter of a cluster must be added with a simple change.
  if (config.voters.length === 0) return refused("can't make a zero-voter config joint");
  const draft = mutableCopy(config);
  draft.outgoing = new Set(config.voters);
  applyChanges(draft, changes);
  if (draft.voters.size === 0) return refused('removed all voters');
  return accepted(draft, autoLeave);
}

export function leaveJoint(config: ConfState): ChangeResult {
  if (!isJoint(config)) return refused("can't leave a non-joint config");
  const draft = mutableCopy(config);
  for (const id of draft.learnersNext) draft.learners.add(id);
  draft.learnersNext.clear();
  draft.outgoing.clear();
  return accepted(draft, false);
}

interface MutableConfig {
  readonly voters: Set<MemberId>;
  outgoing: Set<MemberId>;
  readonly learners: Set<MemberId>;
  readonly learnersNext: Set<MemberId>;
}

function mutableCopy(config: ConfState): MutableConfig {
  return {
    voters: new Set(config.voters),
    outgoing: new Set(config.votersOutgoing),
    learners: new Set(config.learners),
    learnersNext: new Set(config.learnersNext),
  };
}

function applyChanges(draft: MutableConfig, changes: readonly MemberChange[]): void {
  for (const { type, nodeId } of changes) {
    // etcd cancels a change that fails validation at apply by setting its node ID to 0.
    if (nodeId === null) continue;
    switch (type) {
      case 'add-node':
        removeId(draft, nodeId);
        draft.voters.add(nodeId);
        break;
      case 'add-learner-node':
        addLearner(draft, nodeId);
        break;
      case 'remove-node':
        removeId(draft, nodeId);
        break;
      case 'update-node':
        break;
    }
  }
}

function removeId(draft: MutableConfig, id: MemberId): void {
  draft.voters.delete(id);
  draft.learners.delete(id);
  draft.learnersNext.delete(id);
}

/**
 * An outgoing voter cannot also be a learner, so it is staged in `learnersNext` and becomes a
 * learner when the joint configuration is left.
 */
function addLearner(draft: MutableConfig, id: MemberId): void {
  if (draft.learners.has(id)) return;
  removeId(draft, id);
  if (draft.outgoing.has(id)) draft.learnersNext.add(id);
  else draft.learners.add(id);
}

function accepted(draft: MutableConfig, autoLeave: boolean): ChangeResult {
  const config = normalize({
    voters: [...draft.voters],
    learners: [...draft.learners],
    votersOutgoing: [...draft.outgoing],
    learnersNext: [...draft.learnersNext],
    autoLeave,
  });
  return { ok: true, config };
}

function refused(reason: string): ChangeResult {
  return { ok: false, reason };
}

function symmetricDifferenceSize(
  before: readonly MemberId[],
  after: ReadonlySet<MemberId>,
): number {
  const kept = before.filter((id) => after.has(id)).length;
  return before.length - kept + (after.size - kept);
}

function ascending(ids: ReadonlySet<MemberId>): readonly MemberId[] {
  return [...ids].sort((a, b) => (a < b ? -1 : a > b ? 1 : 0));
}
