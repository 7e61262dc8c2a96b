/**
 * Finds out whether a member has lost its WAL, and keeps the marker (`lost-wal.ts`) in step with
 * its recovery (`raft/recovery.ts`).
 *
 * A member whose log has no entry from a leader is *blank*: it is either new or was emptied. Its
 * peers can tell, because a member publishes its client URLs when it first runs. So a blank member
 * gets a peer's member list before it votes for that peer or follows it.
 *
 * Invariant: a blank member proposes nothing, so published URLs are never from its present WAL. And
 * once it knows of a loss, it stays blank until the marker is durable, so a crash forgets nothing.
 */

import { hexId, type MemberId, type Term } from '../base/types.ts';
import { effective, initialClusterUrls } from '../config/start.ts';
import type { HardState, Message } from '../raft/messages.ts';
import type { PeerAddress } from '../raft/peers.ts';
import type { Raft } from '../raft/raft.ts';
import { FOUNDING_TERM } from '../raft/recovery.ts';
import type { Bootstrapped } from './bootstrap.ts';
import { clearLostWal, lostWalError, markLostWal, needsRecovery } from './lost-wal.ts';
import type { ReplicaOptions } from './options.ts';

/** How many of a peer's latest messages wait for its member list. Raft sends the others again. */
const HELD_MAX = 8;

interface GuardedReplica {
  readonly members: () => readonly PeerAddress[];
  /** Queues a held message again. */
  readonly receive: (message: Message) => void;
  readonly fail: (error: unknown) => void;
  readonly stopping: AbortSignal;
}

/** Why a member takes no part in the cluster, and the members that can change that. */
export interface Awaited {
  readonly reason: string;
  readonly members: readonly string[];
}

export class WalGuard {
  readonly #options: ReplicaOptions;
  readonly #started: Bootstrapped;
  readonly #raft: Raft;
  readonly #replica: GuardedReplica;
  #isBlank = true;
  /** Whether the log is known to have all entries that were committed before this start. */
  #isLogComplete: boolean;
  #hasMarker: boolean;
  #markerWrite: Promise<void> | null = null;
  /** The URLs of callers that the member list lacks. The transport limits their number. */
  readonly #callers = new Map<MemberId, readonly string[]>();
  /** For each peer, the latest term in which it did not know this member. It may learn later. */
  readonly #unawareIn = new Map<MemberId, Term>();
  /** The messages of the peers that are being asked. */
  readonly #held = new Map<MemberId, Message[]>();
  /** The peer that was asked last, until it responds. */
  #asked: PeerAddress | null = null;

  constructor(options: ReplicaOptions, started: Bootstrapped, replica: GuardedReplica) {
    this.#options = options;
    this.#started = started;
    this.#raft = started.raft;
    this.#replica = replica;
    this.#isLogComplete = started.forced !== null;
    this.#hasMarker = started.raft.abstains;
    this.#updateBlank();
  }

  /** A single voter is exempt, because it asks nobody. */
  get holdsProposals(): boolean {
    return this.#isBlank && !this.#raft.isSingleVoter;
  }

  get awaited(): Awaited | null {
    if (this.#raft.abstains) {
      const reason = 'a quorum of the other members, because it has lost its WAL';
      return { reason, members: this.#others() };
    }
    if (!this.#isBlank || this.#asked === null) return null;
    const reason = "a peer's member list, which tells whether it has run before";
    return { reason, members: [describe(this.#asked)] };
  }

  /** Notes the URLs of an unknown member that has dialed this one. */
  calledBy(id: MemberId, peerUrls: readonly string[]): void {
    if (this.#isBlank) this.#callers.set(id, peerUrls);
  }

  /** Whether Raft may see the message now. If not, it is queued again later, or dropped. */
  admits(message: Message): boolean {
    if (!this.#isBlank || this.#hasMarker || !('term' in message)) return true;
    if (this.#options.membersAt === undefined) return true;
    // The marker is being written.
    if (this.#raft.abstains) return this.#hold(message);
    const { from, term } = message;
    let isUnaware = this.#unawareIn.get(from) === term;
    switch (message.type) {
      case 'vote':
      case 'pre-vote':
        // A blank candidate knows nothing, and neither does a leader that has committed nothing
        // more. This spares a new cluster all requests.
        isUnaware ||= message.logTerm <= FOUNDING_TERM;
        break;
      case 'app':
        isUnaware ||= message.commit <= this.#raft.commit;
        break;
      case 'heartbeat':
        // Raft refuses it, which ends in `logFellShort`.
        if (message.commit > this.#raft.lastIndex) return true;
        break;
      case 'snap':
      case 'timeout-now':
        break;
      default:
        return true;
    }
    const known = [...this.#started.remotes, ...this.#replica.members()];
    const peerUrls = this.#callers.get(from) ?? known.find(({ id }) => id === from)?.peerUrls;
    if (peerUrls === undefined) return isUnaware;
    if (isUnaware) this.#unawareIn.set(from, term);
    else if (!this.#held.has(from)) this.#ask({ id: from, peerUrls }, term);
    return isUnaware || this.#hold(message);
  }

  #hold(message: Message): false {
    const held = this.#held.get(message.from);
    // A snapshot's data is discarded unless Raft takes it at once.
    if (held !== undefined && message.type !== 'snap' && held.push(message) > HELD_MAX)
      held.shift();
    return false;
  }

  /** If the request fails, the peer's next message causes another. */
  #ask({ id, peerUrls }: PeerAddress, term: Term): void {
    const held: Message[] = [];
    this.#held.set(id, held);
    this.#asked = { id, peerUrls };
    const settle = async (isKnown: boolean | null): Promise<void> => {
      if (isKnown === true) await this.#beginRecovery(id);
      else if (isKnown === false) this.#unawareIn.set(id, term);
      this.#held.delete(id);
      if (isKnown === null) return;
      this.#asked = null;
      for (const message of held) this.#replica.receive(message);
    };
    this.#isKnownAt(peerUrls).then(settle).catch(this.#replica.fail);
  }

  /** Whether the peer knows that this member has run before. `null` if it does not respond. */
  async #isKnownAt(peerUrls: readonly string[]): Promise<boolean | null> {
    const { membersAt, config } = this.#options;
    const { clusterId, memberId } = this.#started;
    for (const url of peerUrls) {
      const list = await membersAt?.(url, effective(config).requestTimeoutMs).catch(() => null);
      if (list?.clusterId === clusterId) return needsRecovery(list.members, memberId);
    }
    return null;
  }

  async #beginRecovery(witness: MemberId): Promise<void> {
    if (this.#replica.stopping.aborted) return;
    // Once the member has proposed, the URLs may be its own.
    if (this.#isBlank && !this.#raft.abstains) {
      this.#raft.beginRecovery();
      this.#options.observer.walLost(witness);
      this.#markerWrite = markLostWal(this.#options).then(() => {
        this.#hasMarker = true;
      }, this.#replica.fail);
    }
    await this.#markerWrite;
  }

  /** Stops the member, because a leader has counted on entries that its log lacks. */
  logFellShort(): void {
    if (this.#isLogComplete || this.#raft.isSingleMember || this.#replica.stopping.aborted) return;
    this.#markerWrite = markLostWal(this.#options).catch(this.#options.onFatal);
    const evidence = `it ends at entry ${this.#raft.lastIndex}, but more was acknowledged`;
    this.#replica.fail(lostWalError(effective(this.#options.config).walDir, evidence));
  }

  ownProposalApplied(): void {
    this.#isLogComplete = true;
    if (!this.#raft.abstains) return;
    this.#raft.resumeVoting();
    this.#options.observer.walRecovered();
  }

  /** Called after each write. The marker stays until the vote of `resumeVoting` is durable. */
  persisted(hardState: HardState | null): void {
    if (this.#isBlank) this.#updateBlank();
    if (!this.#hasMarker || !this.#isLogComplete || (hardState?.vote ?? null) === null) return;
    this.#hasMarker = false;
    this.#markerWrite = clearLostWal(this.#options).catch(this.#replica.fail);
  }

  async close(): Promise<void> {
    await this.#markerWrite;
  }

  #updateBlank(): void {
    const raft = this.#raft;
    this.#isBlank = raft.snapshotPending || (raft.termAt(raft.durableIndex) ?? 0) <= FOUNDING_TERM;
  }

  /** After a restart, a member that has received nothing yet knows the others only by its flags. */
  #others(): readonly string[] {
    const { remotes, memberId } = this.#started;
    const { initialCluster, name } = this.#options.config;
    const known = remotes.length > 0 ? remotes : this.#replica.members();
    if (known.length > 0) return known.filter(({ id }) => id !== memberId).map(describe);
    const listed = [...initialClusterUrls(initialCluster)].filter(([other]) => other !== name);
    return listed.map(([other, urls]) => `${other}=${urls.join()}`);
  }
}

function describe({ id, peerUrls }: PeerAddress): string {
  return `${hexId(id)}=${peerUrls.join()}`;
}
