/**
 * Checks whether this member has the same keys as its peers. It uses only peer requests that Go's
 * etcd also serves, so it works in a mixed cluster. `background/data-check.ts` decides when to
 * compare and acts on the results.
 *
 * Comparing HashKV results at one revision is not enough. For example, a member that has applied
 * the Raft log on top of a restored backup has the same revisions as the others, followed by
 * additional ones, so the hashes match at every revision that both sides have. The current
 * revisions are therefore compared as well, after linearizable reads have ruled out that one side
 * is merely lagging.
 *
 * Invariant: the result is `different` only if the committed states of the two members contradict
 * each other. A peer that lags, compacts during the comparison or does not respond gives `unknown`
 * or `unreachable`. A false `different` could stop a healthy member.
 */

import { EtcdError, errors } from '../base/errors.ts';
import { type Clock, isDamage } from '../base/ports.ts';
import type { LeaseId, MemberId, Revision } from '../base/types.ts';
import { compareHash, EMPTY_HASH, groupByHash, type HashResult } from '../mvcc/hash.ts';
import type { PeerClient, PeerHash } from '../peer/client.ts';
import { reasonOf } from '../peer/exchange.ts';
import type { PeerAddress } from '../raft/peers.ts';
import { isQuorum } from '../replica/apply/quorum.ts';
import type { ReplicaReads } from '../replica/roles.ts';

export interface ComparisonDeps {
  readonly replica: Pick<
    ReplicaReads,
    'memberId' | 'clusterId' | 'lead' | 'term' | 'view' | 'hashKv' | 'readBarrier' | 'stopping'
  >;
  readonly peers: Pick<
    PeerClient,
    'members' | 'version' | 'downgradeEnabled' | 'leaseTimeToLive' | 'hashKv'
  >;
  readonly clock: Pick<Clock, 'monotonic'>;
  /**
   * The timeout of the cheap peer requests, which do not read the key-value store: the member list,
   * the version and the downgrade status.
   */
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

/** The timeout of a HashKV request. It is long because the peer reads all its keys and values. */
const HASH_TIMEOUT_MS = 120_000;
const NO_LEASE = 0n as LeaseId;

/**
 * Compares this member's data with that of any number of peers, one peer per call of `with`. The
 * constructor notes this member's current revision, and every peer is compared at that revision if
 * possible, so that the local hash can be computed once and reused.
 */
export class Comparison {
  readonly #deps: ComparisonDeps;
  readonly #caughtUpAt: Revision | null;
  readonly #before: Position;
  readonly #requested: Revision;
  readonly #ownHashes = new Map<Revision, Promise<HashResult | EtcdError>>();

  /**
   * `caughtUpAt` is the revision that this member had when it caught up with the leader after its
   * start, or `null` if it has not caught up yet. With `null`, a comparison can find a difference,
   * but never gives the result `same`.
   */
  constructor(deps: ComparisonDeps, caughtUpAt: Revision | null) {
    const { revision, compactRevision } = deps.replica.view().store;
    this.#deps = deps;
    this.#caughtUpAt = caughtUpAt;
    this.#before = { revision, compactRevision };
    // Normally the hash is requested at the current revision. If the store is compacted at exactly
    // that revision, a member that has not restarted since the compaction would return the hash
    // that it stored then, which covers the history before the compaction, while other members
    // would compute a new one. In that case request revision 0, which means "the current revision"
    // and makes every member compute the hash.
    this.#requested = revision === compactRevision ? 0 : revision;
  }

  /**
   * Compares this member's data with one peer's. Go's etcd applies no writes while it computes a
   * hash, so a peer that runs Go's etcd is skipped unless `mayStall` allows that pause.
   */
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
      const responder = replica
        .view()
        .members.list()
        .find((one) => one.id === list.memberId);
      if (list.memberId === replica.memberId) detail = `${url} leads to this member`;
      // Safety: one peer that responds at two addresses must not count twice towards a quorum.
      else if (responder !== undefined && responder.id !== id)
        detail = `${url} leads to another member`;
      // Check the cluster ID here, because older versions of etcd respond to a hash request even if
      // it comes from a member of another cluster.
      else if (list.clusterId === replica.clusterId) {
        // Only etcd-node reports support for joint membership changes, so a peer that does not
        // report it runs Go's etcd.
        if (!mayStall && !jointChanges) return { id, result: 'skipped', detail: 'it would stall' };
        const knowsThisMember = list.members.some((one) => one.id === replica.memberId);
        const compared = await this.#compare(id, url, server.startsWith('3.4.'));
        return { id, url, server, knowsThisMember, ...compared };
      }
    }
    return { id, result: 'unreachable', detail };
  }

  /** Compares revisions and hashes with the peer at `url`. `isOld` is true if it runs etcd 3.4. */
  async #compare(id: MemberId, url: string, isOld: boolean) {
    const { replica } = this.#deps;
    const { term } = replica;
    const before = this.#before;
    const hasRead = await catchUp(this.#deps, url);
    const hasApplied = isOld && id === replica.lead && (await this.#catchUpOldLeader(url));
    // Start the local hash and the peer's hash at the same time. If a compaction happened between
    // the two, they would cover different histories and could not be compared.
    let [own, theirs] = await Promise.all([
      this.#ownHash(this.#requested),
      // Ask etcd 3.4 for its current revision (0). With its default logger, it sends no response at
      // all when it is asked for a revision that it does not have.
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
    // Equal hashes at an old revision do not prove that the data is the same, because two different
    // histories can begin with the same revisions. So equal hashes count only in two cases. Either
    // they cover this member's current revision, or they cover a write that was made after this
    // member caught up with the leader (`#caughtUpAt`). If the histories differed, the two members
    // would have stored that write at different revisions.
    const coversAll = isCurrent && (at === revision || at > (this.#caughtUpAt ?? at));
    if (result === 'same' && !coversAll) return { result: 'unknown', detail: revisions } as const;
    const detail =
      `at revision ${at}, it has hash ${theirs.hash}${compacted(theirs)}, ` +
      `and this member ${own.hash}${compacted(own)}`;
    return { result, detail };
  }

  /**
   * Makes a leader that runs etcd 3.4 apply all its committed entries, and returns whether that
   * succeeded. The peer port of etcd 3.4 offers no linearizable read. However, its leader applies
   * the committed entries before it looks up a lease, so this asks for the TTL of a lease that does
   * not exist. The effect equals that of a linearizable read only if the term does not change and
   * nothing is written during the comparison, which the caller checks.
   */
  #catchUpOldLeader(url: string): Promise<boolean> {
    const { replica, peers } = this.#deps;
    return peers.leaseTimeToLive(url, NO_LEASE, false, replica.stopping).then(
      () => true,
      (error: unknown) => error === errors.leaseNotFound,
    );
  }

  /**
   * Returns the peer's hash at `revision`. If the peer has not reached that revision or has
   * compacted it, returns the hash at the peer's current revision instead. If the request fails,
   * returns a string with the reason.
   */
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
        // The local backend is damaged. The backend has already reported that itself, which starts
        // a repair, so the comparison only needs to end without a result.
        if (isDamage(error)) return errors.storageDamaged;
        throw error;
      });
    this.#ownHashes.set(revision, hash);
    return hash;
  }
}

/**
 * Whether the peers in `group` could prove that this member's data is the wrong one: they are a
 * quorum of the voters, and at least one of them was found to differ from this member. For a proof
 * they must also agree with each other, which the caller still has to check.
 */
export function mayOppose({ replica }: ComparisonDeps, group: readonly Finding[]): boolean {
  const members = replica.view().members.list();
  const among = members.filter((member) => group.some(({ id }) => id === member.id));
  // A single peer is a quorum only if it is the sole voter and this member is a learner. If that
  // voter does not have this member in its member list, then the voter is the one that has lost its
  // data. Its different keys then do not show that this member's data is wrong.
  const isWitness = (one: Finding): boolean =>
    one.result === 'different' && (one.knowsThisMember || among.length > 1);
  return group.some(isWitness) && isQuorum(among, members);
}

/**
 * Looks for a quorum of peers whose data agrees with each other's but differs from this member's.
 * Returns their IDs, or `null` if no such quorum is found.
 */
export async function opposingQuorum(
  deps: ComparisonDeps,
  findings: readonly Finding[],
): Promise<readonly MemberId[] | null> {
  const opposes = (group: readonly Finding[]): boolean => mayOppose(deps, group);
  // Ask the peers one at a time. Go's etcd applies no writes while it computes a hash, so asking
  // all at once would stall every such member together.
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
  // The timeout for the repeated hash requests below, based on how long the first ones took. It is
  // kept short because etcd 3.4 never responds if it does not have the requested revision.
  const timeoutMs = deps.probeTimeoutMs + 2 * (deps.clock.monotonic() - beganMs);
  let quorum = quorumIn(current);
  // While clients are writing, each peer has hashed a different current revision, so the hashes
  // cannot be compared. Take each peer's revision in turn, and ask the peers that were not ahead of
  // it for their hash at that revision. Peers that were ahead are not asked for the older revision,
  // because a match would show only that the histories begin alike, not that they agree now.
  for (const latest of current) {
    const behind = current.filter((one) => one !== latest && one.revision <= latest.revision);
    if (quorum !== undefined || !opposes([latest, ...behind])) continue;
    quorum = quorumIn([latest, ...(await hashAll(behind, latest.revision, timeoutMs))]);
  }
  return quorum ?? null;
}

/**
 * Makes the peer apply all entries that have been committed so far, and returns whether that
 * succeeded. It requests the peer's downgrade status only for the side effect: the peer performs a
 * linearizable read before it responds.
 */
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
  // etcd has a quirk: after a compaction to revision 0, a request for revision 0 returns the hash
  // stored by that compaction, instead of the hash of the current revision. That hash says nothing
  // about the peer's keys. Its compact revision is therefore replaced with NaN, which equals no
  // other number, so that comparing the hash gives the result `unknown`.
  const isStored = revision === 0 && hash.revision > 1 && hash.compactRevision < 0;
  const compactRevision = isStored && hash.hash === EMPTY_HASH ? Number.NaN : hash.compactRevision;
  // Before 3.6, etcd's response does not say which revision was hashed, so derive that here: it is
  // the requested revision or, for a request of 0, the peer's current revision.
  return { ...hash, compactRevision, hashRevision: revision || hash.revision };
}

async function succeeds(request: Promise<unknown>): Promise<boolean> {
  return (await request.then(() => null, reasonOf)) === null;
}

/**
 * Whether `one` has a lower revision or a lower compact revision than `other`. A store that was
 * never compacted has the compact revision -1, which is treated as 0 here, because a compaction to
 * revision 0 removes nothing.
 */
function isBehind(one: Position, other: Position): boolean {
  return one.revision < other.revision || Math.max(one.compactRevision, 0) < other.compactRevision;
}

function compacted({ compactRevision }: Pick<Position, 'compactRevision'>): string {
  return compactRevision > 0 ? ` (compacted at ${compactRevision})` : '';
}
