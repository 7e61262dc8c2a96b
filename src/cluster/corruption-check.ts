/**
 * etcd's three corruption checks (initial, periodic and compaction), with the same decisions and
 * log lines. The leader raises the CORRUPT alarm for a member whose hash differs. A member that
 * fails the initial check does not start.
 *
 * Invariant: hashes are compared only at the same compact revision, so that they cover the same
 * history. A member is never reported as corrupt merely for lagging or not responding.
 *
 * The caller schedules the checks and provides the requests to peers.
 */

import { EtcdError, errors } from '../base/errors.ts';
import { hexId, type MemberId, type Revision } from '../base/types.ts';
import type { Log, LogFields } from '../log/log.ts';
import type { CompactionHash, HashResult } from '../mvcc/hash.ts';
import { reasonOf } from '../peer/exchange.ts';
import type { PeerAddress } from '../raft/peers.ts';
import { BootstrapError } from '../replica/bootstrap.ts';

export interface PeerHash {
  /** The peer's current revision. */
  readonly revision: Revision;
  readonly hash: number;
  readonly compactRevision: Revision;
}

interface CorruptionCheckDeps {
  readonly memberId: MemberId;
  readonly others: () => readonly PeerAddress[];
  /** Hashes the local store at a revision; 0 means the current revision. */
  readonly hash: (revision: Revision) => Promise<HashResult | EtcdError>;
  /** Returns the hashes of recent compactions, oldest first. */
  readonly compactionHashes: () => readonly CompactionHash[];
  /** Requests the hash from one peer URL. Resolves or rejects within the request timeout. */
  readonly fetchHash: (url: string, revision: Revision) => Promise<PeerHash>;
  /** Waits until a local read would be linearizable. Rejects as a linearizable read does. */
  readonly readBarrier: () => Promise<void>;
  /** Raises the CORRUPT alarm for a member, or the whole cluster (ID 0), without waiting. */
  readonly raiseAlarm: (member: MemberId) => void;
  /** The request timeout as a Go duration string, for log lines. */
  readonly requestTimeout: string;
  readonly log: Log;
}

interface PeerHashResult {
  readonly peer: PeerAddress;
  readonly hash: PeerHash | null;
  /** Why there is no hash. */
  readonly error: unknown;
}

/** The member ID of an alarm when the corrupt member cannot be identified. */
const WHOLE_CLUSTER = 0n as MemberId;

export class CorruptionCheck {
  readonly #deps: CorruptionCheckDeps;
  readonly #self: string;
  /** The newest compaction that all members have been found to agree on. */
  #checkedRevision: Revision = 0;

  constructor(deps: CorruptionCheckDeps) {
    this.#deps = deps;
    this.#self = hexId(deps.memberId);
  }

  /** Runs before a restarted member serves requests. Rejects with `BootstrapError`. */
  async initial(): Promise<void> {
    const { log, requestTimeout } = this.#deps;
    const local = { 'local-member-id': this.#self };
    log.info('starting initial corruption check', { ...local, timeout: requestTimeout });
    const own = await this.#deps.hash(0);
    if (own instanceof EtcdError) {
      throw new BootstrapError(`${this.#self} failed to fetch hash (${own.message})`);
    }
    let differ = 0;
    for (const response of await this.#fetchPeerHashes(own.hashRevision)) {
      if (this.#isDifferent(own, response)) differ++;
    }
    if (differ > 0) throw new BootstrapError(`${this.#self} found data inconsistency with peers`);
    log.info('initial corruption checking passed; no corruption', local);
  }

  /** Compares hashes at the leader's current revision. Rejects if `readBarrier` or `hash` fails. */
  async periodic(): Promise<void> {
    const { log, memberId, readBarrier } = this.#deps;
    const before = await this.#ownHash();
    const responses = await this.#fetchPeerHashes(before.hashRevision);
    await readBarrier();
    const after = await this.#ownHash();
    const corruptIds: MemberId[] = [];
    if (
      after.hash !== before.hash &&
      after.hashRevision === before.hashRevision &&
      after.compactRevision === before.compactRevision
    ) {
      log.warn('found hash mismatch', {
        ...numbered(before, 1),
        ...numbered(after, 2),
      });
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

  /** Compares the leader's unchecked compaction hashes, newest first, until one is conclusive. */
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

  async #fetchPeerHashes(revision: Revision): Promise<readonly PeerHashResult[]> {
    const peers = this.#deps.others().filter(({ peerUrls }) => peerUrls.length > 0);
    return Promise.all(peers.map((peer) => this.#fetchHash(peer, revision)));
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
    const isSame = hash.compactRevision === own.compactRevision;
    log.warn(`found different ${isSame ? 'hash' : 'compact revision'} values from remote peer`, {
      ...local,
      // etcd logs the member ID of the response header, which is never set.
      'remote-peer-id': '0',
      'remote-peer-endpoints': peer.peerUrls,
      'remote-peer-revision': hash.revision,
      'remote-peer-compact-revision': hash.compactRevision,
      'remote-peer-hash': hash.hash,
    });
    return isSame;
  }

  /** `before` and `after` are the local hashes from before and after the request to the peer. */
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
    if (peer.compactRevision === before.compactRevision && peer.hash !== before.hash) {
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
   * Raises alarms if the hashes differ. Returns false if the check is inconclusive, because no hash
   * differs but a peer was skipped. The caller then tries an older compaction.
   */
  #compareCompactionHash(own: CompactionHash, responses: readonly PeerHashResult[]): boolean {
    const byHash = new Map<number, MemberId[]>([[own.hash, [this.#deps.memberId]]]);
    let compared = 0;
    for (const { peer, hash } of responses) {
      const reason = skipReason(own, hash);
      if (hash === null || reason !== null) {
        this.#deps.log.warn("Skipped peer's hash", {
          'number-of-peers': responses.length,
          'leader-id': this.#self,
          'peer-id': hexId(peer.id),
          reason: reason ?? '',
        });
        continue;
      }
      compared++;
      const ids = byHash.get(hash.hash);
      if (ids === undefined) byHash.set(hash.hash, [peer.id]);
      else ids.push(peer.id);
    }
    if (byHash.size === 1) return this.#consistent(own, compared, responses.length);
    this.#inconsistent(own, byHash, responses.length + 1);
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
    byHash: ReadonlyMap<number, readonly MemberId[]>,
    members: number,
  ): void {
    const { log, raiseAlarm } = this.#deps;
    const quorum = Math.floor(members / 2) + 1;
    const majority = [...byHash].find(([, ids]) => ids.length >= quorum) ?? null;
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
    for (const [hash, ids] of byHash) {
      if (hash === majority?.[0]) continue;
      if (majority !== null) for (const id of ids) raiseAlarm(id);
      log.error('Detected compaction hash mismatch', {
        ...leader,
        'peer-hash': hash,
        'peer-ids': ids.map(hexId).join(','),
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

function skipReason(own: CompactionHash, hash: PeerHash | null): string | null {
  if (hash === null) return 'no response';
  if (hash.compactRevision === own.compactRevision) return null;
  return (
    `the peer's CompactRevision ${hash.compactRevision} ` +
    `doesn't match leader's CompactRevision ${own.compactRevision}`
  );
}

/** Returns etcd's log message for a peer that responded with a known error, or `null`. */
function hashErrorMessage(error: unknown): string | null {
  if (error === errors.futureRev) return 'cannot fetch hash from slow remote peer';
  if (error === errors.compacted) {
    return 'cannot fetch hash from remote peer; local member is behind';
  }
  return error === errors.clusterIdMismatch ? 'cluster ID mismatch' : null;
}
