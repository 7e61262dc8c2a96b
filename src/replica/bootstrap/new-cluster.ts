/** The member IDs and first log entries of a new cluster. */

import { hexId } from '../../base/types.ts';
import { encodeConfChange } from '../../codec/raftpb.ts';
import type { WalMetadata } from '../../codec/walpb.ts';
import type { Entry, HardState } from '../../raft/messages.ts';
import { clusterIdOf, compareIds, type Member, memberIdOf, memberJson } from '../apply/members.ts';
import { BootstrapError } from './bootstrap-error.ts';

/** A member of a new cluster, as listed in `--initial-cluster`. */
export interface BootstrapMember {
  readonly name: string;
  readonly peerUrls: readonly string[];
}

export interface NewCluster {
  /** The local member's name. */
  readonly name: string;
  readonly clusterToken: string;
  /** All initial members, including the local one, in any order. */
  readonly initialCluster: readonly BootstrapMember[];
}

export interface BootstrapLog {
  readonly metadata: WalMetadata;
  readonly entries: Entry[];
  readonly hardState: HardState;
}

export type NamedMember = BootstrapMember & Pick<Member, 'id'>;

/** Returns the initial members, sorted by ID. Throws `BootstrapError` on a zero or duplicate ID. */
export function bootstrapMembers(newCluster: NewCluster): readonly NamedMember[] {
  const members = newCluster.initialCluster
    .map(({ name, peerUrls }) => ({
      id: memberIdOf(peerUrls, newCluster.clusterToken, null),
      name,
      peerUrls,
    }))
    .sort((a, b) => compareIds(a.id, b.id));
  members.forEach(({ id }, position) => {
    if (id === 0n) throw new BootstrapError('cannot use 0 as member id');
    if (id === members[position - 1]?.id) {
      throw new BootstrapError(`member exists with identical ID ${hexId(id)}`);
    }
  });
  return members;
}

/**
 * Builds the initial log of a new cluster: one committed entry of term 1 per member, sorted by ID.
 * Each member derives it independently from the same flags, so the bytes must be identical on all
 * of them, including Go members.
 */
export function bootstrapLog(newCluster: NewCluster): BootstrapLog {
  const members = bootstrapMembers(newCluster);
  const self = members.find(({ name }) => name === newCluster.name);
  if (self === undefined) {
    throw new BootstrapError(
      `couldn't find local name "${newCluster.name}" in the initial cluster configuration`,
    );
  }
  return {
    metadata: { memberId: self.id, clusterId: clusterIdOf(members.map(({ id }) => id)) },
    entries: members.map(bootstrapEntry),
    hardState: { term: 1, vote: null, commit: members.length },
  };
}

function bootstrapEntry({ id, name, peerUrls }: NamedMember, position: number): Entry {
  const context = memberJson({ id, name, peerUrls, clientUrls: [], isLearner: false });
  const data = encodeConfChange({
    id: 0n,
    type: 'add-node',
    nodeId: id,
    context: Buffer.from(context),
  });
  return { type: 'conf-change', term: 1, index: position + 1, data };
}
