/**
 * Compares this member's keys with its peers', through requests that Go's etcd serves too.
 *
 * Equal hashes are not enough: a member that has applied the log on top of a backup has the others'
 * history, and then more. So the revisions are compared as well, after linearizable reads.
 *
 * Invariant: `different` is a contradiction between two committed states. A member that lags,
 * compacts or does not respond gives `unknown` or `unreachable`.
 */

import { EtcdError, errors } from '../base/errors.ts';
import { type Clock, isDamage } from '../base/ports.ts';
import type { LeaseId, MemberId, Revision } from '../base/types.ts';
import { compareHash, EMPTY_HASH, groupByHash, type HashResult } from '../mvcc/hash.ts';
import type { PeerClient, PeerHash } from '../peer/client.ts';
import { reasonOf } from '../peer/exchange.ts';
import type { PeerAddress } from '../raft/peers.ts';
import type { Replica } from '../replica/replica.ts';
import { isQuorum } from './quorum.ts';

export interface ComparisonDeps {
  readonly replica: Pick<
    Replica,
    'memberId' | 'clusterId' | 'lead' | 'term' | 'view' | 'hashKv' | 'readBarrier' | 'stopping'
  >;
  readonly peers: Pick<
    PeerClient,
    'members' | 'version' | 'downgradeEnabled' | 'leaseTimeToLive' | 'hashKv'
  >;
  readonly clock: Pick<Clock, 'monotonic'>;
  /** The timeout of the requests that read no keys. */
  readonly probeTimeoutMs: number;
}

export type Finding = { readonly id: MemberId; readonly detail: string } & (
  | {
      readonly result: 'same' | 'different' | 'unknown';
      readonly url: string;
      /** The peer's version of etcd. */
      readonly server: string;
      readonly knowsThisMember: boolean;
    }
  | { readonly result: 'unreachable' | 'skipped' }
);

type Position = Pick<PeerHash, 'revision' | 'compactRevision'>;

/** A peer reads all of its keys and values for a hash. */
const HASH_TIMEOUT_MS = 120_000;
const NO_LEASE = 0n as LeaseId;

/** One comparison, of the state at the time of its construction, with any number of peers. */
export class Comparison {
  readonly #deps: ComparisonDeps;
  readonly #caughtUpAt: Revision | null;
  readonly #before: Position;
  readonly #requested: Revision;
  readonly #ownHashes = new Map<Revision, Promise<HashResult | EtcdError>>();

  /** `caughtUpAt` is the revision at which the member caught up. Before that, none is `same`. */
  constructor(deps: ComparisonDeps, caughtUpAt: Revision | null) {
    const { revision, compactRevision } = deps.replica.view().store;
    this.#deps = deps;
    this.#caughtUpAt = caughtUpAt;
    this.#before = { revision, compactRevision };
    // For the compacted revision, members that have not restarted since return a stored hash of the
    // history before the compaction. All hash it afresh as 0, the current revision.
    this.#requested = revision === compactRevision ? 0 : revision;
  }

  /** Unless `mayStall`, a peer that runs Go's etcd is skipped, because a hash stops its writes. */
  async with({ id, peerUrls }: PeerAddress, mayStall: boolean): Promise<Finding> {
    const { replica, peers, probeTimeoutMs } = this.#deps;
    let detail = 'it is in another cluster';
    for (const url of peerUrls) {
      const requests = [
        peers.members(url, probeTimeoutMs),
        peers.version(url, probeTimeoutMs),
      ] as const;
      const responses = await Promise.all(requests).catch(reasonOf);
      if (typeof responses === 'string') {
        detail = responses;
        continue;
      }
      const [list, { server, jointChanges }] = responses;
      if (list.memberId === replica.memberId) detail = `${url} leads to this member`;
      // Older versions of etcd hash for a member of any cluster.
      else if (list.clusterId === replica.clusterId) {
        // Only etcd-node supports joint changes.
        if (!mayStall && !jointChanges) return { id, result: 'skipped', detail: 'it would stall' };
        const knowsThisMember = list.members.some((one) => one.id === replica.memberId);
        const compared = await this.#compare(id, url, server.startsWith('3.4.'));
        return { id, url, server, knowsThisMember, ...compared };
      }
    }
    return { id, result: 'unreachable', detail };
  }

  /** `isOld` is set for a peer that runs etcd 3.4. */
  async #compare(id: MemberId, url: string, isOld: boolean) {
    const { replica } = this.#deps;
    const { term } = replica;
    const before = this.#before;
    const hasRead = await catchUp(this.#deps, url);
    const hasApplied = isOld && id === replica.lead && (await this.#catchUpOldLeader(url));
    // Both begin together, so that a compaction rarely falls between them.
    let [own, theirs] = await Promise.all([
      this.#ownHash(this.#requested),
      // With its default logger, etcd 3.4 does not respond if it lacks the revision.
      this.#theirHash(url, isOld ? 0 : this.#requested),
    ]);
    if (typeof theirs === 'string') return { result: 'unknown', detail: theirs } as const;
    const isCurrent =
      this.#caughtUpAt !== null && replica.lead !== null && (await succeeds(replica.readBarrier()));
    const { revision, compactRevision } = replica.view().store;
    const after = { revision, compactRevision };
    const isIdle = isCurrent && !isBehind(before, after) && replica.term === term;

    const lacks = isBehind(theirs, before) && (hasRead || (hasApplied && isIdle));
    const revisions =
      `it is at revision ${theirs.revision}${compacted(theirs)}, ` +
      `and this member at ${revision}${compacted(after)}`;
    if (lacks || (isCurrent && isBehind(after, theirs))) {
      return { result: 'different', detail: revisions } as const;
    }
    const { hashRevision: at } = theirs;
    if (own instanceof EtcdError || own.hashRevision !== at) own = await this.#ownHash(at);
    if (own instanceof EtcdError) return { result: 'unknown', detail: own.message } as const;
    const result = compareHash(own, theirs);
    // Two histories may have the same beginning. They part at the first write after the catch-up.
    const coversAll = isCurrent && (at === revision || at > (this.#caughtUpAt ?? at));
    if (result === 'same' && !coversAll) return { result: 'unknown', detail: revisions } as const;
    const detail =
      `at revision ${at}, it has hash ${theirs.hash}${compacted(theirs)}, ` +
      `and this member ${own.hash}${compacted(own)}`;
    return { result, detail };
  }

  /**
   * The peer port of etcd 3.4 has no linearizable read. But its leader applies the committed entries
   * before it looks up a lease, which is as good while the term stays and nothing is written.
   */
  #catchUpOldLeader(url: string): Promise<boolean> {
    const { replica, peers } = this.#deps;
    return peers.leaseTimeToLive(url, NO_LEASE, false, replica.stopping).then(
      () => true,
      (error: unknown) => error === errors.leaseNotFound,
    );
  }

  /** A peer that does not have the revision hashes its current one. A text says why that failed. */
  #theirHash(url: string, revision: Revision): Promise<PeerHash | string> {
    return hashAt(this.#deps, url, revision)
      .catch((error: unknown) => {
        if (error !== errors.futureRev && error !== errors.compacted) throw error;
        return hashAt(this.#deps, url, 0);
      })
      .catch(reasonOf);
  }

  #ownHash(revision: Revision): Promise<HashResult | EtcdError> {
    const { replica } = this.#deps;
    const hash =
      this.#ownHashes.get(revision) ??
      replica.hashKv(revision).catch((error: unknown) => {
        if (replica.stopping.aborted) return errors.stopped;
        // The backend has told the supervisor, which repairs it.
        if (isDamage(error)) return errors.storageDamaged;
        throw error;
      });
    this.#ownHashes.set(revision, hash);
    return hash;
  }
}

/** Whether these peers would be a quorum against this member, if they had the same data. */
export function mayOppose({ replica }: ComparisonDeps, group: readonly Finding[]): boolean {
  const members = replica.view().members.list();
  const among = members.filter((member) => group.some(({ id }) => id === member.id));
  // A sole voter that does not know its learner has lost its own data.
  const isWitness = (one: Finding): boolean =>
    one.result === 'different' && (one.knowsThisMember || among.length > 1);
  return group.some(isWitness) && isQuorum(among, members);
}

/** Returns a quorum of peers that have the same data, which is not this member's, or `null`. */
export async function opposingQuorum(
  deps: ComparisonDeps,
  findings: readonly Finding[],
): Promise<readonly MemberId[] | null> {
  const opposes = (group: readonly Finding[]): boolean => mayOppose(deps, group);
  // One at a time, since a Go member applies no write while it hashes.
  const hashAll = async (group: readonly Finding[], revision: Revision, ms?: number) => {
    const hashed: (Finding & PeerHash)[] = [];
    for (const one of group) {
      if (!('url' in one)) continue;
      await catchUp(deps, one.url);
      const hash = await hashAt(deps, one.url, revision, ms).catch(reasonOf);
      if (typeof hash !== 'string') hashed.push({ ...one, ...hash });
    }
    return hashed;
  };
  const quorumIn = (hashed: readonly (Finding & PeerHash)[]): readonly MemberId[] | undefined =>
    groupByHash(hashed)
      .find(opposes)
      ?.map(({ id }) => id);

  const candidates = findings.filter(
    ({ result }) => result === 'different' || result === 'unknown',
  );
  if (!opposes(candidates)) return null;
  const beganMs = deps.clock.monotonic();
  const current = await hashAll(candidates, 0);
  // Short, for an etcd 3.4 that lacks the revision and stays silent.
  const timeoutMs = deps.probeTimeoutMs + 2 * (deps.clock.monotonic() - beganMs);
  let quorum = quorumIn(current);
  // Under writes, each has hashed another revision. Only those that were behind are asked again,
  // because a common beginning is no agreement.
  for (const latest of current) {
    const behind = current.filter((one) => one !== latest && one.revision <= latest.revision);
    if (quorum !== undefined || !opposes([latest, ...behind])) continue;
    quorum = quorumIn([latest, ...(await hashAll(behind, latest.revision, timeoutMs))]);
  }
  return quorum ?? null;
}

/** Whether the peer has applied all that was committed: this status is a linearizable read. */
function catchUp({ peers, probeTimeoutMs }: ComparisonDeps, url: string): Promise<boolean> {
  return succeeds(peers.downgradeEnabled(url, probeTimeoutMs));
}

async function hashAt(
  { replica, peers }: ComparisonDeps,
  url: string,
  revision: Revision,
  timeoutMs = HASH_TIMEOUT_MS,
) {
  const { clusterId, stopping } = replica;
  const hash = await peers.hashKv(url, revision, clusterId, timeoutMs, stopping);
  // etcd: after a compaction to 0, revision 0 gets that compaction's hash. It equals no other.
  const isStored = revision === 0 && hash.revision > 1 && hash.compactRevision < 0;
  const compactRevision = isStored && hash.hash === EMPTY_HASH ? Number.NaN : hash.compactRevision;
  // Before 3.6, etcd does not say which revision it has hashed.
  return { ...hash, compactRevision, hashRevision: revision || hash.revision };
}

async function succeeds(request: Promise<unknown>): Promise<boolean> {
  return (await request.then(() => null, reasonOf)) === null;
}

/** A compaction to 0 removes nothing, so it counts as none. */
function isBehind(one: Position, other: Position): boolean {
  return one.revision < other.revision || Math.max(one.compactRevision, 0) < other.compactRevision;
}

function compacted({ compactRevision }: Pick<Position, 'compactRevision'>): string {
  return compactRevision > 0 ? ` (compacted at ${compactRevision})` : '';
}
