/** Compares a state that came from a peer with the hashes that peers compute of their own. */

import { EtcdError } from '../base/errors.ts';
import { hexId, type MemberId, type Revision } from '../base/types.ts';
import type { PeerHash } from '../peer/client.ts';
import type { Rebuilding } from '../replica/replay.ts';
import type { Fetched } from '../replica/state-fetch.ts';
import { hashDatabase } from '../replica/state-hash.ts';
import { Mismatch, type Proof } from './evidence.ts';

/** Rejects with a `Mismatch`. */
export async function compareHashes(
  { state, engine, breathe, signal }: Rebuilding,
  { donor, hash }: Fetched,
  peerUrls: ReadonlyMap<MemberId, readonly string[]>,
  askHashKv: (url: string, revision: Revision) => Promise<PeerHash>,
): Promise<Proof> {
  if (hash !== null) {
    const name = `the hash of the whole backend of member ${hexId(donor)}`;
    if ((await hashDatabase(engine, breathe)) !== hash)
      throw new Mismatch(`it differs from ${name}`);
    return { evidence: [name], isVerified: true };
  }
  // Go's etcd tells other members only a hash of its keys.
  const own = await state.store.hashKv(0, signal);
  if (own instanceof EtcdError) throw own;
  const agreeing: string[] = [];
  const differing: string[] = [];
  for (const [id, urls] of peerUrls) {
    const asked = urls.map((url) => askHashKv(url, own.hashRevision));
    const theirs = await Promise.any(asked).catch(() => null);
    if (theirs?.compactRevision !== own.compactRevision) continue;
    (theirs.hash === own.hash ? agreeing : differing).push(hexId(id));
  }
  const nameOf = (ids: readonly string[]): string =>
    `HashKV of ${ids.join(' and ')} at revision ${own.hashRevision}`;
  if (differing.length > agreeing.length)
    throw new Mismatch(`it differs from ${nameOf(differing)}`);
  return {
    evidence: agreeing.length === 0 ? [] : [`${nameOf(agreeing)} (keys only)`],
    isVerified: agreeing.length > 0 && differing.length === 0,
  };
}
