/**
 * Stands between the peers' messages and Raft. It gathers the evidence that a member has lost its
 * WAL or has another history, and carries out the verdicts of `policy.ts` on a running replica.
 *
 * A member whose log has no entry from a leader is *blank*: it is either new or was emptied. Its
 * peers can tell, because a member publishes its client URLs when it first runs. So a blank member
 * gets a peer's member list before it votes for that peer or follows it.
 *
 * Invariant: a blank member proposes nothing, so published URLs are never from its present WAL. And
 * once it knows of a loss, it stays blank until the marker is durable, so a crash forgets nothing.
 */

import { assert } from '../../base/assert.ts';
import { hexId, type MemberId, type Term } from '../../base/types.ts';
import { effective, initialClusterUrls } from '../../config/start.ts';
import type { HardState, Message } from '../../raft/messages.ts';
import type { PeerAddress } from '../../raft/peers.ts';
import type { Raft } from '../../raft/raft.ts';
import { BOOTSTRAP_TERM } from '../../raft/recovery.ts';
import type { Member } from '../apply/members.ts';
import type { View } from '../apply/state-machine.ts';
import type { Bootstrapped } from '../bootstrap/bootstrap.ts';
import type { ReplicaOptions } from '../options.ts';
import { clearMarker, setMarker } from './markers.ts';
import { type StopVerdict, verdictOn } from './policy.ts';

/** How many of a peer's latest messages wait for its member list. Raft sends the others again. */
const HELD_MAX = 8;

interface GuardedReplica {
  readonly view: () => View;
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
  #isUncompared: boolean;
  #isContradicted = false;
  /** Whether the leader's latest append had a lower commit index than this member's. */
  #isAheadOfLeader = false;
  /** Set while a verdict to stop is being carried out. Raft sees no more messages. */
  #isStopping = false;
  #markerWrites: Promise<void> = Promise.resolve();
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
    this.#isUncompared = started.isUncompared;
    this.#updateBlank();
  }

  /**
   * Whether the member has bootstrapped or restored its data, and no quorum has confirmed it yet.
   */
  get isUncompared(): boolean {
    return this.#isUncompared;
  }

  /**
   * Whether a message has contradicted the member's log since a quorum confirmed its data. A new
   * leader's commit index may lag for a moment, so that counts only until the member has caught up.
   */
  get isContradicted(): boolean {
    return this.#isContradicted || (this.#isAheadOfLeader && !this.#isLogComplete);
  }

  /** Callers with this cluster's ID that this member has neither added nor removed. */
  get strangers(): readonly PeerAddress[] {
    const { members } = this.#replica.view();
    for (const id of this.#callers.keys()) {
      if (members.get(id) !== null || members.isRemoved(id)) this.#callers.delete(id);
    }
    return [...this.#callers].map(([id, peerUrls]) => ({ id, peerUrls }));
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
    this.#callers.set(id, peerUrls);
  }

  /** Whether Raft may see the message now. If not, it is queued again later, or dropped. */
  admits(message: Message): boolean {
    if (this.#isStopping) return false;
    if (message.type === 'app') this.#isAheadOfLeader = message.commit < this.#raft.commit;
    if (this.noticeRival(message) || this.#contradictsLog(message)) {
      this.#isContradicted = true;
      return false;
    }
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
        isUnaware ||= message.logTerm <= BOOTSTRAP_TERM;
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
    const peerUrls = this.#addresses().get(from);
    if (peerUrls === undefined) return isUnaware;
    if (isUnaware) this.#unawareIn.set(from, term);
    else if (!this.#held.has(from)) this.#ask({ id: from, peerUrls }, term);
    return isUnaware || this.#hold(message);
  }

  /**
   * Whether the sender leads or campaigns, although this member is the only voter. A leader stops it,
   * also with a message for the ID under which this member has rejoined since it bootstrapped the
   * cluster.
   */
  noticeRival({ type, from }: Message): boolean {
    const leads = type === 'app' || type === 'heartbeat';
    if (!leads && type !== 'vote' && type !== 'pre-vote') return false;
    if (!this.#isAlone || this.#replica.view().members.isRemoved(from)) return false;
    // A candidate has no quorum, so either side may be the wrong one. The comparison reports it.
    if (leads && !this.#isStopping) void this.stop(verdictOn.anotherLeader(from));
    return true;
  }

  /**
   * Whether a leader lacks what this member knows to be committed. Either it has been deposed, and
   * steps down by itself, or it has another history. It gets no response, and the comparison decides.
   */
  #contradictsLog(message: Message): boolean {
    if (message.type !== 'app' && message.type !== 'heartbeat') return false;
    if (this.#options.config.extSkipDataCheck) return false;
    // A response would let the directory of an earlier cluster depose the leader of the present one.
    if (!this.#isLogComplete && message.term < this.#replica.view().appliedTerm) return true;
    // Rejections of a committed entry and acknowledgements of it would alternate without end.
    const raft = this.#raft;
    if (message.type !== 'app' || message.index !== raft.commit) return false;
    return message.term >= raft.term && raft.termAt(raft.commit) !== message.logTerm;
  }

  /** Whether this member is the only voter by its whole log, and is not just replaying the past. */
  get #isAlone(): boolean {
    const raft = this.#raft;
    if (!raft.isSingleVoter || raft.abstains || (raft.lead ?? raft.id) !== raft.id) return false;
    for (let index = raft.appliedIndex + 1; index <= raft.lastIndex; index++) {
      if (raft.entryAt(index)?.type !== 'normal') return false;
    }
    return true;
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
    this.#mustRecover(id).then(settle).catch(this.#replica.fail);
  }

  /** Asks the peer or, if it cannot be dialed, all others. Returns `null` if nobody can tell. */
  async #mustRecover(peer: MemberId): Promise<boolean | null> {
    const { memberId } = this.#started;
    const showsLoss = (list: readonly Member[] | null): boolean =>
      list !== null && verdictOn.listWhileBlank(list, memberId).action === 'recover';
    const first = await this.#listOf(peer);
    if (first !== null) return showsLoss(first);
    const others = [...this.#addresses().keys()].filter((id) => id !== peer);
    const lists = await Promise.all(others.map((id) => this.#listOf(id)));
    const isListed = lists.some((list) => list?.some(({ id }) => id === memberId));
    return isListed ? lists.some(showsLoss) : null;
  }

  async #listOf(peer: MemberId): Promise<readonly Member[] | null> {
    const { membersAt, config } = this.#options;
    for (const url of this.#addresses().get(peer) ?? []) {
      const list = await membersAt?.(url, effective(config).requestTimeoutMs).catch(() => null);
      if (list?.clusterId === this.#started.clusterId) return list.members;
    }
    return null;
  }

  async #beginRecovery(witness: MemberId): Promise<void> {
    if (this.#replica.stopping.aborted) return;
    // Once the member has proposed, the URLs may be its own.
    if (this.#isBlank && !this.#raft.abstains) {
      this.#raft.beginRecovery();
      this.#options.observer.walLost(witness);
      this.#write(async () => {
        await setMarker(this.#options, 'wal-lost');
        this.#hasMarker = true;
      });
    }
    await this.#markerWrites;
  }

  /** Stops the member, because a leader has counted on entries that its log lacks. */
  logFellShort(leader: MemberId): void {
    if (this.#isLogComplete) return;
    this.#isStopping = true;
    const { lastIndex } = this.#raft;
    this.#listOf(leader)
      .then((list) => this.stop(verdictOn.shortLog(this.#options.config, lastIndex, list)))
      .catch(this.#replica.fail);
  }

  /** Resolves once the replica has stopped. The marker comes first, since the process may exit. */
  async stop({ marker, error }: StopVerdict): Promise<void> {
    if (this.#replica.stopping.aborted) return;
    this.#isStopping = true;
    if (marker !== undefined) this.#write(() => setMarker(this.#options, marker));
    await this.#markerWrites;
    this.#replica.fail(error);
  }

  /** A quorum has the same data. */
  compared(): void {
    if (this.#isUncompared) this.#write(() => clearMarker(this.#options, 'uncompared'));
    this.#isUncompared = false;
    this.#isContradicted = false;
  }

  ownProposalApplied(): void {
    assert(!this.#isBlank, 'a member that has applied its own proposal is not blank');
    this.#isLogComplete = true;
    if (!this.#raft.abstains) return;
    // After a crash just before the marker was removed, the vote is durable and is not written again.
    if (this.#raft.vote !== null) this.#clearLostWal();
    this.#raft.resumeVoting();
    this.#options.observer.walRecovered();
  }

  /** Called after each write. The marker stays until the vote of `resumeVoting` is durable. */
  persisted(hardState: HardState | null): void {
    if (this.#isBlank) this.#updateBlank();
    if (this.#isLogComplete && (hardState?.vote ?? null) !== null) this.#clearLostWal();
  }

  #clearLostWal(): void {
    if (!this.#hasMarker) return;
    this.#hasMarker = false;
    this.#write(() => clearMarker(this.#options, 'wal-lost'));
  }

  async close(): Promise<void> {
    await this.#markerWrites;
  }

  #write(change: () => Promise<void>): void {
    this.#markerWrites = this.#markerWrites.then(change).catch(this.#replica.fail);
  }

  /** The peer URLs of all other members and callers. */
  #addresses(): ReadonlyMap<MemberId, readonly string[]> {
    const known = [...this.#replica.view().members.list(), ...this.#started.remotes];
    const others = known.filter(({ id }) => id !== this.#started.memberId);
    return new Map([
      ...others.map(({ id, peerUrls }) => [id, peerUrls] as const),
      ...this.#callers,
    ]);
  }

  #updateBlank(): void {
    const raft = this.#raft;
    this.#isBlank = raft.snapshotPending || (raft.termAt(raft.durableIndex) ?? 0) <= BOOTSTRAP_TERM;
  }

  /** After a restart, a member that has received nothing yet knows the others only by its flags. */
  #others(): readonly string[] {
    const { remotes, memberId } = this.#started;
    const { initialCluster, name } = this.#options.config;
    const known = remotes.length > 0 ? remotes : this.#replica.view().members.list();
    if (known.length > 0) return known.filter(({ id }) => id !== memberId).map(describe);
    const listed = [...initialClusterUrls(initialCluster)].filter(([other]) => other !== name);
    return listed.map(([other, urls]) => `${other}=${urls.join()}`);
  }
}

function describe({ id, peerUrls }: PeerAddress): string {
  return `${hexId(id)}=${peerUrls.join()}`;
}
