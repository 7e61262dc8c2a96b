/** `--force-new-cluster`: rewrites the end of the log so that this member is the only one. */

import { assert } from '../base/assert.ts';
import { EMPTY_BYTES, type Index, type MemberId } from '../base/types.ts';
import { decodeConfChange, decodeConfChangeV2, encodeConfChange } from '../codec/raftpb.ts';
import { changeMembership, isJoint, memberIds } from '../raft/membership.ts';
import type { ConfChange, ConfState, Entry, HardState } from '../raft/messages.ts';
import type { Recovered } from '../wal/wal.ts';
import { BootstrapError } from './bootstrap-error.ts';
import { memberJson } from './members.ts';
import type { StateMachine } from './state-machine.ts';

/** As in etcd, the peer URL given to this member if it is missing from its own configuration. */
const DEFAULT_PEER_URL = 'http://localhost:2380';

export interface ForcedLog {
  /** The committed entries, followed by `added`. */
  readonly entries: Entry[];
  /** The new conf changes, which the caller appends to the WAL with `hardState`. */
  readonly added: readonly Entry[];
  readonly hardState: HardState;
  /** The WAL's commit index before the rewrite. */
  readonly foundCommit: Index;
  readonly discarded: number;
}

/**
 * Computes the log for `--force-new-cluster`, used when the other members are permanently lost. It
 * drops uncommitted entries and adds committed conf changes that remove all other members. Applying
 * them updates the member table and Raft as usual. `confState` is the configuration at `applied`.
 *
 * Invariants: the member and cluster IDs are kept. This member becomes a voter before the others
 * are removed, because a configuration needs a voter. Every entry is kept that the local WAL
 * records as committed or the backend has applied.
 */
export function forcedLogOf(
  log: Pick<Recovered, 'metadata' | 'entries' | 'hardState'>,
  applied: Index,
  confState: ConfState,
): ForcedLog {
  const { hardState } = log;
  // As in etcd, the commit index is written lazily, so the applied index may be ahead of it.
  const commit = Math.max(hardState.commit, applied);
  const kept = log.entries.filter(({ index }) => index <= commit);
  const config = kept.filter(({ index }) => index > applied).reduce(confStateAfter, confState);
  const added = singleMemberChanges(config, log.metadata.memberId).map(
    ({ type, data }, position): Entry => ({
      type,
      term: hardState.term,
      index: commit + 1 + position,
      data,
    }),
  );
  return {
    entries: [...kept, ...added],
    added,
    hardState: { ...hardState, commit: commit + added.length },
    foundCommit: hardState.commit,
    discarded: log.entries.length - kept.length,
  };
}

/**
 * Returns the configuration after `entry`, even if the member table will reject the change at
 * apply. Counting a rejected addition is harmless: it only adds a removal that is rejected too.
 */
export function confStateAfter(config: ConfState, entry: Entry): ConfState {
  if (entry.type === 'normal') return config;
  const change =
    entry.type === 'conf-change' ? decodeConfChange(entry.data) : decodeConfChangeV2(entry.data);
  const result = changeMembership(config, change);
  return result.ok ? result.config : config;
}

function singleMemberChanges(joint: ConfState, self: MemberId): Pick<Entry, 'type' | 'data'>[] {
  const steps: Pick<Entry, 'type' | 'data'>[] = [];
  let config = joint;
  if (isJoint(config)) {
    const leave = { type: 'conf-change-v2', data: EMPTY_BYTES } as const;
    steps.push(leave);
    const left = changeMembership(config, decodeConfChangeV2(leave.data));
    assert(left.ok, 'a joint configuration can be left');
    config = left.config;
  }
  if (!config.voters.includes(self)) steps.push(voterEntry(config, self));
  for (const id of memberIds(config)) {
    if (id !== self) steps.push(entryOf({ type: 'remove-node', nodeId: id, context: EMPTY_BYTES }));
  }
  return steps;
}

function voterEntry(config: ConfState, self: MemberId): Pick<Entry, 'type' | 'data'> {
  const promote = config.learners.includes(self);
  const peerUrls = promote ? [] : [DEFAULT_PEER_URL];
  const member = { id: self, name: '', peerUrls, clientUrls: [], isLearner: false };
  const context = Buffer.from(memberJson(member, { promote }));
  return entryOf({ type: 'add-node', nodeId: self, context });
}

function entryOf(change: Omit<ConfChange, 'id'>): Pick<Entry, 'type' | 'data'> {
  return { type: 'conf-change', data: encodeConfChange({ id: 0n, ...change }) };
}

export async function forceSingleMember(
  { members, appliedIndex }: StateMachine,
  recovered: Recovered,
  confState: ConfState,
): Promise<ForcedLog> {
  if (members.isRemoved(recovered.metadata.memberId)) {
    throw new BootstrapError('the member has been permanently removed from the cluster');
  }
  if (recovered.hardState.term === 0) {
    throw new BootstrapError('the member has not received anything from its cluster yet');
  }
  const forced = forcedLogOf(recovered, appliedIndex, confState);
  const { added, hardState } = forced;
  await recovered.wal.append({ entries: added, hardState, mustSync: true });
  return forced;
}
