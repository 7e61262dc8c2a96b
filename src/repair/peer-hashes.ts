/** Compares a state that came from a peer with the hashes that peers compute of their own. */

import { EtcdError } from '../base/errors.ts';
import { hexId, type MemberId, type Revision } from '../base/types.ts';
import type { PeerHash } from '../peer/client.ts';
import type { Rebuilding } from '../replica/replay.ts';
import type { Fetched } from '../replica/state-fetch.ts';
import { hashDatabase } from '../replica/state-hash.ts';
import { Mismatch } from './evidence.ts';

export interface Agreement {
  readonly evidence: readonly string[];
  /** A member other than the donor has the same keys and values. */
  readonly isSeconded: boolean;
  /** Some member has different ones. */
  readonly isDisputed: boolean;
}

/** The donor's own hash shows only that the transfer changed nothing. Rejects with a `Mismatch`. */
export async function compareHashes(
  { state, engine, breathe, signal }: Rebuilding,
  { donor, hash }: Fetched,
  peers: { readonly all: readonly MemberId[]; readonly distrusted: ReadonlySet<MemberId> },
  askHashKv: (peer: MemberId, revision: Revision) => Promise<PeerHash>,
): Promise<Agreement> {
  const evidence: string[] = [];
  // Go's etcd tells other members only a hash of its keys.
  if (hash !== null) {
    const name = `the hash of the whole backend of member ${hexId(donor)}`;
    if ((await hashDatabase(engine, breathe)) !== hash)
      throw new Mismatch(`it differs from ${name}`);
    evidence.push(name);
  }
  const asked = peers.all.filter((id) => hash === null || id !== donor);
  if (asked.length === 0) return { evidence, isSeconded: false, isDisputed: false };
  const own = await state.store.hashKv(0, signal);
  if (own instanceof EtcdError) throw own;
  const hashes = await Promise.all(
    asked.map((id) => askHashKv(id, own.hashRevision).catch(() => null)),
  );
  signal.throwIfAborted();
  const agreeing: MemberId[] = [];
  const differing: MemberId[] = [];
  for (const [at, id] of asked.entries()) {
    const theirs = hashes[at];
    if (theirs?.compactRevision !== own.compactRevision) continue;
    if (theirs.hash === own.hash) agreeing.push(id);
    // A member whose own snapshot was wrong is expected to differ.
    else if (!peers.distrusted.has(id)) differing.push(id);
  }
  const nameOf = (ids: readonly MemberId[]): string =>
    `HashKV of ${ids.map(hexId).join(' and ')} at revision ${own.hashRevision}`;
  if (differing.length > agreeing.length + (hash === null ? 0 : 1))
    throw new Mismatch(`it differs from ${nameOf(differing)}`);
  if (agreeing.length > 0) evidence.push(`${nameOf(agreeing)} (keys only)`);
  if (differing.length > 0) evidence.push(`but it differs from ${nameOf(differing)}`);
  return {
    evidence,
    isSeconded: agreeing.some((id) => id !== donor),
    isDisputed: differing.length > 0,
  };
}
