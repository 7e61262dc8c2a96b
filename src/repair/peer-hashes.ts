/** Checks a peer's snapshot against the hashes that peers compute over their own data. */

import { EtcdError } from '../base/errors.ts';
import { hexId, type MemberId, type Revision } from '../base/types.ts';
import { compareHash } from '../mvcc/hash.ts';
import type { PeerHash } from '../peer/client.ts';
import type { Rebuilding } from '../replica/apply/replay.ts';
import { hashDatabase } from '../replica/apply/state-hash.ts';
import type { Fetched } from '../replica/snapshot/state-fetch.ts';
import { Mismatch } from './evidence.ts';

interface Agreement {
  readonly evidence: readonly string[];
  /** Whether a member other than the snapshot's sender has the same keys and values. */
  readonly isConfirmedByOther: boolean;
  /**
   * Whether a peer's HashKV differs from the rebuilt state's. Peers whose own snapshot has failed a
   * check do not count.
   */
  readonly isDisputed: boolean;
}

/**
 * Compares the rebuilt state with the peers' hashes, and rejects with a `Mismatch` if they refute
 * it. A match with the snapshot's donor proves only that the transfer changed nothing.
 */
export async function compareHashes(
  { state, engine, yieldToLoop, signal }: Rebuilding,
  { donor, hash }: Fetched,
  peers: { readonly all: readonly MemberId[]; readonly distrusted: ReadonlySet<MemberId> },
  fetchHashKv: (peer: MemberId, revision: Revision) => Promise<PeerHash>,
): Promise<Agreement> {
  const evidence: string[] = [];
  // Only an etcd-node donor sends a hash of its whole backend. Go's etcd offers only HashKV.
  if (hash !== null) {
    const name = `the hash of the whole backend of member ${hexId(donor)}`;
    if ((await hashDatabase(engine, yieldToLoop)) !== hash)
      throw new Mismatch(`it differs from ${name}`);
    evidence.push(name);
  }
  const queried = peers.all.filter((id) => hash === null || id !== donor);
  if (queried.length === 0) return { evidence, isConfirmedByOther: false, isDisputed: false };
  const own = await state.store.hashKv(0, signal);
  if (own instanceof EtcdError) throw own;
  const agreeing: MemberId[] = [];
  const differing: MemberId[] = [];
  // Ask one peer at a time, because Go's etcd applies no writes while it hashes. Ask the snapshot's
  // sender last, to stall the leader last: in Go's etcd, only the leader sends snapshots.
  for (const id of queried.toSorted((a, b) => Number(a === donor) - Number(b === donor))) {
    const theirs = await fetchHashKv(id, own.hashRevision).catch(() => null);
    signal.throwIfAborted();
    const result = theirs ? compareHash(own, theirs) : 'unknown';
    if (result === 'same') agreeing.push(id);
    // Ignore a different hash from a distrusted peer, whose own snapshot has already failed a
    // check.
    else if (result === 'different' && !peers.distrusted.has(id)) differing.push(id);
  }
  const nameOf = (ids: readonly MemberId[]): string =>
    `HashKV of ${ids.map(hexId).join(' and ')} at revision ${own.hashRevision}`;
  if (differing.length > agreeing.length + (hash === null ? 0 : 1))
    throw new Mismatch(`it differs from ${nameOf(differing)}`);
  if (agreeing.length > 0) evidence.push(`${nameOf(agreeing)} (keys only)`);
  if (differing.length > 0) evidence.push(`but it differs from ${nameOf(differing)}`);
  return {
    evidence,
    isConfirmedByOther: agreeing.some((id) => id !== donor),
    isDisputed: differing.length > 0,
  };
}
