/**
 * etcd's three corruption checks (the initial check, the periodic check and the compaction hash
 * check), with the same decisions and log lines as in etcd. In the last two, the leader raises the
 * CORRUPT alarm for a member whose hash differs. A member that fails the initial check does not
 * start.
 *
 * Invariant: two hashes are compared only if they have the same compact revision, because otherwise
 * they cover different histories. A member is never reported as corrupt merely because it lags or
 * does not respond.
 *
 * The caller schedules the checks, and provides the functions that send requests to peers.
 */

import { EtcdError, errors } from '../base/errors.ts';
import { hexId, type MemberId, type Revision } from '../base/types.ts';
import type { Log, LogFields } from '../log/log.ts';
import { type CompactionHash, compareHash, groupByHash, type HashResult } from '../mvcc/hash.ts';
import type { PeerHash as ReportedHash } from '../peer/client.ts';
import { reasonOf } from '../peer/exchange.ts';
import type { PeerAddress } from '../raft/peers.ts';
import { BootstrapError } from '../replica/bootstrap/bootstrap.ts';

export type PeerHash = Omit<ReportedHash, 'hashRevision'>;

interface CorruptionCheckDeps {
  readonly memberId: MemberId;
  readonly others: () => readonly PeerAddress[];
  /** Hashes the local store at a revision; 0 means the current revision. */
  readonly hash: (revision: Revision) => Promise<HashResult | EtcdError>;
  /** Returns the hashes of recent compactions, oldest first. */
  readonly compactionHashes: () => readonly CompactionHash[];
  /** Requests the hash from one peer URL. Resolves or rejects within the request timeout. */
  readonly fetchHash: (url: string, revision: Revision) => Promise<PeerHash>;
  /**
   * Waits until this member has applied every entry that was committed before the call, as for a
   * linearizable read. Rejects if that cannot be confirmed in time, for example without a quorum.
   */
  readonly readBarrier: () => Promise<void>;
  /**
   * Raises the CORRUPT alarm for a member, or for the whole cluster if the ID is 0. It does not
   * wait for the alarm to be committed.
   */
  readonly raiseAlarm: (member: MemberId) => void;
  /** The request timeout as a Go duration string, for log lines. */
  readonly requestTimeout: string;
  readonly log: Log;
}

interface PeerHashResult {
  readonly peer: PeerAddress;
  readonly hash: PeerHash | null;
  /** If `hash` is `null`, the error of the last request to the peer. */
  readonly error: unknown;
}

/** The member ID that the CORRUPT alarm carries when the corrupt member cannot be identified. */
const WHOLE_CLUSTER = 0n as MemberId;

export class CorruptionCheck {
  readonly #deps: CorruptionCheckDeps;
  readonly #self: string;
  /**
   * The revision of the newest compaction for which all members reported the same hash. That
   * compaction and older ones are not checked again.
   */
  #checkedRevision: Revision = 0;

  constructor(deps: CorruptionCheckDeps) {
    this.#deps = deps;
    this.#self = hexId(deps.memberId);
  }

  /**
   * The initial corruption check, which runs before a restarted member serves requests. Rejects
   * with `BootstrapError` if a peer's hash differs, or if the local hash cannot be computed.
   */
  async initial(): Promise<void> {
    const { log, requestTimeout } = this.#deps;
    const local = { 'local-member-id': this.#self };
    log.info('starting initial corruption check', { ...local, timeout: requestTimeout });
    const own = await this.#deps.hash(0);
    if (own instanceof EtcdError) {
      throw new BootstrapError(`${this.#self} failed to fetch hash (${own.message})`);
    }
    const responses = await this.#fetchPeerHashes(own.hashRevision);
    const differing = responses.filter((response) => this.#isDifferent(own, response));
    if (differing.length > 0)
      throw new BootstrapError(`${this.#self} found data inconsistency with peers`);
    log.info('initial corruption checking passed; no corruption', local);
  }

  /**
   * The periodic corruption check, in which the leader compares its hash at its current revision
   * with each peer's, and raises the CORRUPT alarm on a mismatch. Rejects if the local hash cannot
   * be computed, or if the linearizable read that the check makes fails.
   */
  async periodic(): Promise<void> {
    const { log, memberId, readBarrier } = this.#deps;
    const before = await this.#ownHash();
    const responses = await this.#fetchPeerHashes(before.hashRevision);
    await readBarrier();
    const after = await this.#ownHash();
    const corruptIds: MemberId[] = [];
    if (after.hashRevision === before.hashRevision && differ(before, after)) {
      log.warn('found hash mismatch', { ...numbered(before, 1), ...numbered(after, 2) });
      corruptIds.push(memberId);
    }
    const responded = responses.filter(({ hash }) => hash !== null);
    for (const { peer, hash } of responded) {
      if (hash !== null && this.#isPeerCorrupt(hash, peer.id, before, after))
        corruptIds.push(peer.id);
    }
    // As in etcd, one check raises at most one alarm.
    const [first] = corruptIds;
    if (first !== undefined) this.#deps.raiseAlarm(first);
    log.info('finished peer corruption check', { 'number-of-peers-checked': responded.length });
  }

  /**
   * The compaction hash check. Each member stores a hash of its keys whenever it compacts. The
   * leader goes through its own unverified hashes, newest first, and compares each with the peers'
   * hashes for the same compaction. It stops at the first compaction for which all members agree or
   * some member differs.
   */
  async compactions(): Promise<void> {
    const { log, compactionHashes, requestTimeout } = this.#deps;
    log.info('starting compact hash check', {
      'local-member-id': this.#self,
      timeout: requestTimeout,
    });
    const unchecked = compactionHashes()
      .filter(({ revision }) => revision > this.#checkedRevision)
      .sort((a, b) => b.revision - a.revision);
    let checked = 0;
    for (const hash of unchecked) {
      checked++;
      const responses = await this.#fetchPeerHashes(hash.revision);
      if (responses.length > 0 && this.#compareCompactionHash(hash, responses)) break;
    }
    log.info('finished compaction hash check', { 'number-of-hashes-checked': checked });
  }

  async #ownHash(): Promise<HashResult> {
    const hash = await this.#deps.hash(0);
    if (hash instanceof EtcdError) throw hash;
    return hash;
  }

  /**
   * Requests the peers' hashes one peer at a time, as etcd does. Go's etcd applies no writes while
   * it computes a hash, so concurrent requests would stall several members at once.
   */
  async #fetchPeerHashes(revision: Revision): Promise<readonly PeerHashResult[]> {
    const responses: PeerHashResult[] = [];
    for (const peer of this.#deps.others()) {
      if (peer.peerUrls.length > 0) responses.push(await this.#fetchHash(peer, revision));
    }
    return responses;
  }

  async #fetchHash(peer: PeerAddress, revision: Revision): Promise<PeerHashResult> {
    const { fetchHash, log } = this.#deps;
    let error: unknown = null;
    for (const url of peer.peerUrls) {
      try {
        return { peer, hash: await fetchHash(url, revision), error: null };
      } catch (reason) {
        error = reason;
        log.warn('failed hash kv request', {
          'local-member-id': this.#self,
          'requested-revision': revision,
          'remote-peer-endpoint': url,
          error: reasonOf(error),
        });
      }
    }
    return { peer, hash: null, error };
  }

  #isDifferent(own: HashResult, { peer, hash, error }: PeerHashResult): boolean {
    const { log } = this.#deps;
    const local = {
      'local-member-id': this.#self,
      'local-member-revision': own.hashRevision,
      'local-member-compact-revision': own.compactRevision,
      'local-member-hash': own.hash,
    };
    if (hash === null) {
      const text = hashErrorMessage(error);
      if (text === null) return false;
      log.warn(text, {
        ...local,
        'remote-peer-id': hexId(peer.id),
        'remote-peer-endpoints': peer.peerUrls,
        error: reasonOf(error),
      });
      return false;
    }
    if (hash.hash === own.hash) return false;
    const isCorrupt = differ(own, hash);
    log.warn(`found different ${isCorrupt ? 'hash' : 'compact revision'} values from remote peer`, {
      ...local,
      // etcd takes this field from the header of the peer's response, where the member ID is never
      // set. etcd therefore always logs 0, and so does this server.
      'remote-peer-id': '0',
      'remote-peer-endpoints': peer.peerUrls,
      'remote-peer-revision': hash.revision,
      'remote-peer-compact-revision': hash.compactRevision,
      'remote-peer-hash': hash.hash,
    });
    return isCorrupt;
  }

  /**
   * Whether the peer's response shows corruption: the peer is ahead of the leader in its revision
   * or compact revision, or has a different hash at the same compact revision. `before` and `after`
   * are the leader's own hashes from before and after the request to the peer.
   */
  #isPeerCorrupt(peer: PeerHash, id: MemberId, before: HashResult, after: HashResult): boolean {
    const { log } = this.#deps;
    const follower = { 'follower-peer-id': hexId(id) };
    let isCorrupt = false;
    if (peer.revision > after.currentRevision) {
      isCorrupt = true;
      log.warn("revision from follower must be less than or equal to leader's", {
        'leader-revision': after.currentRevision,
        'follower-revision': peer.revision,
        ...follower,
      });
    }
    const compact = {
      'leader-compact-revision': after.compactRevision,
      'follower-compact-revision': peer.compactRevision,
    };
    if (peer.compactRevision > after.compactRevision) {
      isCorrupt = true;
      log.warn("compact revision from follower must be less than or equal to leader's", {
        ...compact,
        ...follower,
      });
    }
    if (differ(before, peer)) {
      isCorrupt = true;
      log.warn('same compact revision then hashes must match', {
        'leader-compact-revision': after.compactRevision,
        'leader-hash': before.hash,
        'follower-compact-revision': peer.compactRevision,
        'follower-hash': peer.hash,
        ...follower,
      });
    }
    return isCorrupt;
  }

  /**
   * Compares the hash of one compaction with the peers' hashes, and raises alarms if they differ.
   * Returns false if the check is inconclusive: no hash differs, but some peer was skipped because
   * it did not respond or has another compact revision. The caller then tries an older compaction.
   */
  #compareCompactionHash(own: CompactionHash, responses: readonly PeerHashResult[]): boolean {
    const { log, memberId } = this.#deps;
    const hashes = [{ ...own, id: memberId, hashRevision: own.revision }];
    for (const { peer, hash } of responses) {
      if (hash !== null && compareHash(own, hash) !== 'unknown') {
        hashes.push({ ...hash, id: peer.id, hashRevision: own.revision });
        continue;
      }
      log.warn("Skipped peer's hash", {
        'number-of-peers': responses.length,
        'leader-id': this.#self,
        'peer-id': hexId(peer.id),
        reason:
          hash === null
            ? 'no response'
            : `the peer's CompactRevision ${hash.compactRevision} ` +
              `doesn't match leader's CompactRevision ${own.compactRevision}`,
      });
    }
    const groups = groupByHash(hashes);
    if (groups.length === 1) return this.#consistent(own, hashes.length - 1, responses.length);
    this.#inconsistent(own, groups, responses.length + 1);
    return true;
  }

  #consistent({ revision, compactRevision }: CompactionHash, compared: number, peers: number) {
    const { log } = this.#deps;
    const fields = { 'number-of-peers-checked': compared };
    if (compared === peers) {
      log.info('successfully checked hash on whole cluster', {
        ...fields,
        revision,
        compactRevision,
      });
      this.#checkedRevision = Math.max(this.#checkedRevision, revision);
      return true;
    }
    log.warn('skipped revision in compaction hash check; was not able to check all peers', {
      ...fields,
      'number-of-peers': peers,
      revision,
      compactRevision,
    });
    return false;
  }

  #inconsistent(
    own: CompactionHash,
    groups: readonly (readonly { readonly id: MemberId; readonly hash: number }[])[],
    members: number,
  ): void {
    const { log, raiseAlarm } = this.#deps;
    const majority = groups.find((group) => 2 * group.length > members) ?? null;
    const leader: LogFields = {
      'leader-id': this.#self,
      'leader-revision': own.revision,
      'leader-compact-revision': own.compactRevision,
      'leader-hash': own.hash,
    };
    if (majority === null) {
      log.error(
        'Detected compaction hash mismatch but cannot identify the corrupted members, ' +
          'so intentionally set the memberID as 0',
        leader,
      );
      raiseAlarm(WHOLE_CLUSTER);
    }
    for (const group of groups.filter((one) => one !== majority)) {
      if (majority !== null) for (const { id } of group) raiseAlarm(id);
      log.error('Detected compaction hash mismatch', {
        ...leader,
        'peer-hash': group[0]?.hash,
        'peer-ids': group.map(({ id }) => hexId(id)).join(','),
        'quorum-exist': majority !== null,
      });
    }
  }
}

function numbered({ hashRevision, compactRevision, hash }: HashResult, which: 1 | 2): LogFields {
  return {
    [`revision-${which}`]: hashRevision,
    [`compact-revision-${which}`]: compactRevision,
    [`hash-${which}`]: hash,
  };
}

/**
 * Whether two hashes have the same compact revision and yet differ. This can be a false alarm:
 * while the store has no keys, a hash also covers compacted records that have not been deleted yet,
 * so healthy members can have different hashes. That case is not excluded here, on purpose, because
 * etcd reports it as a difference too.
 */
function differ({ hash, compactRevision }: HashResult, other: HashResult | PeerHash): boolean {
  return compareHash({ hash, compactRevision }, other) === 'different';
}

/** Returns etcd's log message for a peer that responded with a known error, or `null`. */
function hashErrorMessage(error: unknown): string | null {
  if (error === errors.futureRev) return 'cannot fetch hash from slow remote peer';
  if (error === errors.compacted) {
    return 'cannot fetch hash from remote peer; local member is behind';
  }
  return error === errors.clusterIdMismatch ? 'cluster ID mismatch' : null;
}
