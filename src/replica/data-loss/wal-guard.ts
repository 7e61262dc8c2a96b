/**
 * Checks each message from a peer before Raft sees it, for evidence that this member has lost its
 * WAL, or that its data has a different history than the cluster's. `policy.ts` decides what
 * follows from the evidence, and this class carries that out on a running replica: it starts the
 * recovery from a lost WAL (`raft/recovery.ts`), or stops the member. It also writes the marker
 * files, by which the next start knows the finding.
 *
 * A member whose log has no entry from any leader is *blank*. It is either new, or its data
 * directory was emptied. Its peers can tell which, because a member publishes its client URLs when
 * it first runs. So a blank member fetches a peer's member list before it votes for that peer or
 * follows it. If the list has its client URLs, it has run before and has lost its WAL.
 *
 * Invariant: a blank member that has other voters proposes nothing (`holdsProposals`). So if its
 * client URLs are published, they were published from an earlier WAL, and not from the present one.
 *
 * Safety: a blank member that knows that it has lost its WAL lets Raft see no further append or
 * vote until the `wal-lost` marker is durable. So if it crashes before that, it is still blank and
 * asks again.
 *
 * Limit: a member that accepts entries from a leader that has no record of it is not protected, and
 * acknowledged writes can then be lost (docs/internals/raft.md, "What remains undetectable"). Once those
 * entries are durable, it is no longer blank, and takes no member list as evidence. If another
 * peer's list reveals the loss while they are still being written, the member does recover. But a
 * crash between that write and the marker's leaves it as if the list had come too late. No order of
 * the two writes can prevent that, because the first began before the loss was known.
 */

import { assert } from '../../base/assert.ts';
import { hexId, type MemberId, type Term } from '../../base/types.ts';
import { effective, initialClusterUrls } from '../../config/start.ts';
import type { HardState, Message } from '../../raft/messages.ts';
import type { PeerAddress } from '../../raft/peers.ts';
import type { Raft } from '../../raft/raft.ts';
import { BOOTSTRAP_TERM } from '../../raft/recovery.ts';
import type { Member } from '../apply/members.ts';
import type { OlderRules } from '../apply/older-rules.ts';
import type { View } from '../apply/state-machine.ts';
import type { Bootstrapped } from '../bootstrap/bootstrap.ts';
import type { ReplicaOptions } from '../options.ts';
import { clearMarker, setMarker } from './markers.ts';
import { type StopVerdict, verdictOn } from './policy.ts';

/**
 * A member with an empty log fetches a peer's member list, to learn whether it has lost its WAL,
 * before it lets Raft see that peer's messages. Meanwhile, this many of the peer's latest messages
 * are kept for later. Older ones are dropped, which is safe because Raft sends them again.
 */
const HELD_MAX = 8;

/** A member doubts its data if a leader repeats an append below its commit index this often. */
const REPEATS_MAX = 20;

const MISSED_RESTORE_ADVICE =
  'a member has missed the restore, and the restore reused the cluster token. Stop all members, ' +
  'and restore the backup on every one of them with a new --initial-cluster-token. If you meant to ' +
  "restore only this member, start the others instead, and then replace it: a backup is not a member's data";

interface GuardedReplica {
  readonly view: () => View;
  /**
   * Puts a peer's message into the replica's queue of incoming messages again. It is for messages
   * that were held back while this member checked whether it has lost its WAL.
   */
  readonly receive: (message: Message) => void;
  readonly fail: (error: unknown) => void;
  readonly stopping: AbortSignal;
}

/**
 * Texts for the log that explain why a member cannot take part in the cluster yet. `reason` says
 * what the member is waiting for. `members` lists the peers that could supply it, each with its
 * peer URLs.
 */
export interface WaitExplanation {
  readonly reason: string;
  readonly members: readonly string[];
  readonly advice?: string;
}

export class WalGuard {
  /** False while every peer is known to check permissions as this server does. */
  mayHaveOlderPeers = true;
  readonly #options: ReplicaOptions;
  readonly #started: Omit<Bootstrapped, 'state'>;
  readonly #raft: Raft;
  readonly #replica: GuardedReplica;
  /** Whether the log has no durable entry from any leader. Once false, it stays false. */
  #isBlank: boolean;
  readonly #hasStartedBlank: boolean;
  /**
   * Whether the log is known to have all entries that were committed before this start. That is so
   * once a new proposal of this member has been applied, or after --force-new-cluster.
   */
  #isLogComplete: boolean;
  /**
   * Whether the empty file `wal-lost`, which tells the next start that this member is still
   * recovering from a lost WAL, is on disk, and its removal has not been started.
   */
  #hasMarker: boolean;
  #isUncompared: boolean;
  #isInDoubt: boolean;
  #doubts = 0;
  #isContradicted = false;
  /** Whether the leader's latest append had a lower commit index than this member's. */
  #isAheadOfLeader = false;
  /** The previous index of the latest append, and how often a leader that is behind has repeated it. */
  #appendIndex = 0;
  #repeats = 0;
  /**
   * Set once it is certain that the member will be stopped. Raft sees no more messages after that.
   */
  #isStopping = false;
  #markerWrites: Promise<void> = Promise.resolve();
  /**
   * The peer URLs of the members that have dialed this one, but are not in its member list. The map
   * stays small, because the transport accepts only a limited number of unknown members.
   */
  readonly #callers = new Map<MemberId, readonly string[]>();
  /**
   * A member with an empty log asks its peers whether it has run before, because it has then lost
   * its WAL. This map has, for each peer, the latest term in which that peer knew of no earlier
   * run. The peer's messages of that term are passed to Raft. In a later term the peer is asked
   * again, because it may have applied more entries by then.
   */
  readonly #unawareIn = new Map<MemberId, Term>();
  /**
   * The messages that are held back from Raft, by sender. They wait while this member fetches the
   * sender's member list, which shows whether this member has run before and lost its WAL.
   */
  readonly #held = new Map<MemberId, Message[]>();
  /**
   * The peer that this member last asked for its member list, in order to learn whether this member
   * has lost its WAL. It is `null` once such a request has succeeded. It is kept so that the log
   * can say which peer this member is waiting for.
   */
  #asked: PeerAddress | null = null;

  constructor(
    options: ReplicaOptions,
    started: Omit<Bootstrapped, 'state'>,
    replica: GuardedReplica,
  ) {
    this.#options = options;
    this.#started = started;
    this.#raft = started.raft;
    this.#replica = replica;
    this.#isLogComplete = started.forced !== null;
    this.#hasMarker = started.raft.abstains;
    this.#isUncompared = started.isUncompared;
    this.#isInDoubt = started.isInDoubt;
    this.#isBlank = isBlank(started.raft);
    this.#hasStartedBlank = this.#isBlank;
  }

  /**
   * Whether the member has created its data itself, by bootstrapping a cluster or restoring a
   * backup, and has not yet confirmed, by comparing hashes of the keys with its peers, that a
   * quorum has the same data.
   */
  get isUncompared(): boolean {
    return this.#isUncompared;
  }

  /**
   * Whether a peer's message has given a reason to doubt this member's log. The doubt lasts until a
   * comparison of key hashes shows that a quorum has the same data. A leader whose commit index is
   * below this member's is also such a reason, but only until this member has caught up after its
   * start, because the same happens briefly after an ordinary election.
   */
  get isContradicted(): boolean {
    return this.#isContradicted || (this.#isAheadOfLeader && !this.#isLogComplete);
  }

  /** See `ReplicaStatus.isInDoubt`. */
  get isInDoubt(): boolean {
    return this.#isInDoubt;
  }

  /** Counts the transactions that have caused doubt. Only a comparison after the latest one counts. */
  get doubts(): number {
    return this.#doubts;
  }

  /** Called when this member has refused a transaction that members with `rules` would apply. */
  doubt(rules: OlderRules): void {
    // The peers' present versions say nothing about entries from before this start.
    const isRuledOut = rules === 'permissions' && !this.mayHaveOlderPeers && this.#isLogComplete;
    const isAlone = this.#replica.view().members.list().length === 1;
    if (isRuledOut || isAlone || this.#options.config.extSkipDataCheck) return;
    if (!this.#isInDoubt) this.#write(() => setMarker(this.#options, 'in-doubt'));
    this.#isInDoubt = true;
    this.#doubts++;
  }

  /**
   * The members that have dialed this one with this cluster's ID, but that its member table lists
   * neither as current nor as removed. They may belong to a different history of the cluster, so
   * this member's keys are compared with theirs too.
   */
  get strangers(): readonly PeerAddress[] {
    if (this.#callers.size === 0) return [];
    const { members } = this.#replica.view();
    for (const id of this.#callers.keys()) {
      if (members.get(id) !== null || members.isRemoved(id)) this.#callers.delete(id);
    }
    return [...this.#callers].map(([id, peerUrls]) => ({ id, peerUrls }));
  }

  /**
   * Whether this member must not propose anything yet, because its log has no entry from any
   * leader. In that state, the member takes its own client URLs in a peer's member list as proof
   * that it has run before and lost its WAL. Proposing those URLs now could make it draw that
   * conclusion wrongly. The only voter of a cluster need not wait, because it asks no peer for a
   * member list.
   */
  get holdsProposals(): boolean {
    return this.#isBlank && !this.#raft.isSingleVoter;
  }

  get awaited(): WaitExplanation | null {
    if (this.#raft.abstains && this.#isBlank && this.#started.isRestored) {
      const reason = 'the other members, because one that was not restored has the same cluster ID';
      return { reason, members: this.#others(), advice: MISSED_RESTORE_ADVICE };
    }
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

  /**
   * Returns whether a peer's message may be given to Raft now. If not, the message is either
   * dropped, or kept and put into the replica's queue again once the sender's member list has been
   * checked for a sign that this member has lost its WAL.
   */
  admits(message: Message): boolean {
    if (this.#isStopping) return false;
    if (message.type === 'app') this.#noteAppend(message);
    if (this.noticeRival(message) || this.#contradictsLog(message)) {
      this.#isContradicted = true;
      return false;
    }
    if (!this.#isBlank || this.#hasMarker || !('term' in message)) return true;
    if (this.#options.membersAt === undefined) return true;
    // The member has just found that it has lost its WAL, and the file `wal-lost`, which records
    // this for the next start, is still being written. Raft must not store or acknowledge anything
    // until that file is durable.
    if (this.#raft.abstains) return this.#hold(message);
    const { from, term } = message;
    let isUnaware = this.#unawareIn.get(from) === term;
    switch (message.type) {
      case 'vote':
      case 'pre-vote':
        // Do not fetch the member list of a peer that cannot know whether this member has run
        // before. That is true of a candidate whose log has only the entries derived from
        // `--initial-cluster`. In the `app` case below, it is true of a leader that has committed
        // no more than this member. So the members of a new cluster need not fetch any member list.
        isUnaware ||= message.logTerm <= BOOTSTRAP_TERM;
        break;
      case 'app':
        isUnaware ||= message.commit <= this.#raft.commit;
        break;
      case 'heartbeat':
        // A leader's heartbeat commits only entries that this member has acknowledged. If it
        // commits more than the log has, that proves the loss of the WAL, and no peer needs to be
        // asked. Let the heartbeat through. Raft refuses it as invalid, and that refusal stops this
        // member.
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
   * Raft responds to an append below its commit index by acknowledging that index. A leader that
   * keeps repeating the append, and has committed less, probably lacks those entries, as when a
   * majority that was reverted to snapshots has elected it. Delayed messages can look the same, so
   * this only causes a comparison of the keys.
   */
  #noteAppend({ index, commit }: Extract<Message, { type: 'app' }>): void {
    this.#isAheadOfLeader = commit < this.#raft.commit;
    const isStale = this.#isAheadOfLeader && index < this.#raft.commit;
    this.#repeats = isStale && index === this.#appendIndex ? this.#repeats + 1 : 0;
    this.#appendIndex = index;
    if (this.#repeats >= REPEATS_MAX) this.#isContradicted = true;
  }

  /**
   * Returns whether the message is from a leader or a candidate, although this member is the only
   * voter and has not removed the sender. The sender then belongs to another cluster with the same
   * ID. If it is a leader, this member is stopped.
   *
   * This is also called for a message that is addressed to a different member ID. The other cluster
   * may know this member by a new ID, if this member bootstrapped that cluster and later rejoined
   * it under that ID.
   */
  noticeRival({ type, from }: Message): boolean {
    const leads = type === 'app' || type === 'heartbeat';
    if (!leads && type !== 'vote' && type !== 'pre-vote') return false;
    if (!this.#isAlone || this.#replica.view().members.isRemoved(from)) return false;
    // Only a message from a leader stops this member. A candidate has not shown that it has a
    // quorum, so either side may be the one with the wrong data. That case is left to the
    // background task that compares the members' keys, which reports any difference.
    if (leads && !this.#isStopping) void this.stop(verdictOn.anotherLeader(from));
    return true;
  }

  /**
   * Whether the message is from a leader that lacks an entry which this member knows to be
   * committed. Either that leader has been deposed, and will step down by itself, or it has a
   * different history than this member. In both cases the message is dropped without a response. A
   * background task then compares the members' keys to decide which side is wrong.
   */
  #contradictsLog(message: Message): boolean {
    if (message.type !== 'app' && message.type !== 'heartbeat') return false;
    if (this.#options.config.extSkipDataCheck) return false;
    // Ignore a leader whose term is below that of the last applied entry, until this member has
    // caught up. The data directory may be left from an earlier cluster with the same IDs. Raft
    // would respond with that cluster's higher term, and so depose the leader of the present
    // cluster.
    if (!this.#isLogComplete && message.term < this.#replica.view().appliedTerm) return true;
    // Ignore an append whose previous entry has the index of this member's last committed entry,
    // but a different term. Raft would reject the append, and the leader would retry at a lower
    // index. Raft would respond to that by acknowledging its commit index, and the leader would
    // send the first append again, without end.
    const raft = this.#raft;
    if (message.type !== 'app' || message.index !== raft.commit) return false;
    return message.term >= raft.term && raft.termAt(raft.commit) !== message.logTerm;
  }

  /**
   * Whether this member is the only voter, follows no other leader, and has no unapplied conf
   * change in its log. A member that is still replaying its log can be the only voter for a moment,
   * although later entries add others.
   */
  get #isAlone(): boolean {
    const raft = this.#raft;
    if (!raft.isSingleVoter || raft.abstains || (raft.lead ?? raft.id) !== raft.id) return false;
    for (let index = raft.appliedIndex + 1; index <= raft.lastIndex; index++) {
      if (raft.entryAt(index)?.type !== 'normal') return false;
    }
    return true;
  }

  /** Keeps the message for later if its sender's member list is being fetched, or else drops it. */
  #hold(message: Message): false {
    const held = this.#held.get(message.from);
    // A snapshot message cannot be kept for later, because the data that came with it is discarded
    // unless Raft accepts the message at once. The leader will send another snapshot.
    if (held !== undefined && message.type !== 'snap' && held.push(message) > HELD_MAX)
      held.shift();
    return false;
  }

  /**
   * Finds out from the peer's member list whether this member has lost its WAL, and starts the
   * recovery if so. The peer's messages are kept meanwhile, and are then queued again. If no member
   * list could be fetched, the messages are dropped, and the peer's next message causes another
   * attempt.
   */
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

  /**
   * Returns whether the member lists show that this member has lost its WAL and must recover. It
   * asks `peer` or, if that gives no list, all other peers. Returns `null` if none of those
   * responds with a list that includes this member.
   */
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
    const timeoutMs = effective(config).requestTimeoutMs;
    for (const url of this.#addresses().get(peer) ?? []) {
      const list = await membersAt?.(url, timeoutMs).catch(() => null);
      if (list?.clusterId === this.#started.clusterId) return list.members;
    }
    return null;
  }

  async #beginRecovery(witness: MemberId): Promise<void> {
    if (this.#replica.stopping.aborted) return;
    // This member's client URLs in a peer's member list prove that it has lost its WAL only while
    // its log has no entry from any leader (`#isBlank`). So check that again: while the list was
    // being fetched, the member may have stored a leader's entries, and then published those URLs
    // itself.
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

  /**
   * Called when a leader's heartbeat commits entries beyond the end of this member's log, so the
   * member has acknowledged entries that it no longer has. Stops the member. This can happen at
   * any time, because a virtual machine can be reverted to a snapshot that includes its memory.
   */
  logFellShort(leader: MemberId): void {
    this.#isStopping = true;
    const { lastIndex } = this.#raft;
    const { config } = this.#options;
    if (this.#isLogComplete || !this.#hasStartedBlank) {
      void this.stop(verdictOn.shortLog(config, lastIndex));
      return;
    }
    this.#listOf(leader)
      .then((list) => this.stop(verdictOn.emptiedLog(config, lastIndex, list)))
      .catch(this.#replica.fail);
  }

  /**
   * Stops the replica with `error`, and resolves once it has stopped. If `marker` is set, an empty
   * file of that name, which tells the next start about the finding, is made durable first, because
   * the process may exit as soon as the error is reported.
   */
  async stop({ marker, error }: StopVerdict): Promise<void> {
    if (this.#replica.stopping.aborted) return;
    this.#isStopping = true;
    if (marker !== undefined) this.#write(() => setMarker(this.#options, marker));
    await this.#markerWrites;
    this.#replica.fail(error);
  }

  /**
   * Called when a comparison has shown that a quorum has the same keys as this member. That clears
   * all doubts about its data.
   */
  compared(): void {
    if (this.#isUncompared) this.#write(() => clearMarker(this.#options, 'uncompared'));
    if (this.#isInDoubt) this.#write(() => clearMarker(this.#options, 'in-doubt'));
    this.#isUncompared = false;
    this.#isInDoubt = false;
    this.#isContradicted = false;
  }

  /**
   * Called when a proposal that this member has made since its start is applied. The log then has
   * every entry that was committed before the start, which ends a recovery from a lost WAL.
   */
  ownProposalApplied(): void {
    assert(!this.#isBlank, 'a member that has applied its own proposal is not blank');
    this.#isLogComplete = true;
    if (!this.#raft.abstains) return;
    // The file `wal-lost` makes a restart continue the recovery from a lost WAL. Normally
    // `resumeVoting` below records a vote, and the file is removed once that vote is durable. If
    // the member crashed between those two steps, the vote exists already and is not written again,
    // so the file has to be removed here.
    if (this.#raft.vote !== null) this.#clearLostWal();
    this.#raft.resumeVoting();
    this.#options.observer.walRecovered();
  }

  /**
   * Called after each WAL write. At the end of the recovery from a lost WAL, Raft records a vote in
   * the current term, so that the member cannot vote a second time in it. The file `wal-lost`,
   * which makes a restart continue the recovery, is removed only here, once that vote is durable.
   */
  persisted(hardState: HardState | null): void {
    this.#isBlank &&= isBlank(this.#raft);
    if (this.#isLogComplete && (hardState?.vote ?? null) !== null) this.#clearLostWal();
  }

  #clearLostWal(): void {
    // Safety: a write that completes while the member stops must not remove the verdict's marker.
    if (!this.#hasMarker || this.#isStopping) return;
    this.#hasMarker = false;
    this.#write(() => clearMarker(this.#options, 'wal-lost'));
  }

  async close(): Promise<void> {
    await this.#markerWrites;
  }

  #write(change: () => Promise<void>): void {
    this.#markerWrites = this.#markerWrites.then(change).catch(this.#replica.fail);
  }

  /**
   * The peer URLs of all other known members, and of the unknown ones that have dialed this one.
   */
  #addresses(): ReadonlyMap<MemberId, readonly string[]> {
    const known = [...this.#replica.view().members.list(), ...this.#started.remotes];
    const others = known.filter(({ id }) => id !== this.#started.memberId);
    return new Map([
      ...others.map(({ id, peerUrls }) => [id, peerUrls] as const),
      ...this.#callers,
    ]);
  }

  /**
   * Lists the other members with their peer URLs, for the log. A member that was restarted before
   * it received any entry has no member list, and knows the others only from --initial-cluster.
   */
  #others(): readonly string[] {
    const { remotes, memberId } = this.#started;
    const { initialCluster, name } = this.#options.config;
    const known = remotes.length > 0 ? remotes : this.#replica.view().members.list();
    if (known.length > 0) return known.filter(({ id }) => id !== memberId).map(describe);
    const listed = [...initialClusterUrls(initialCluster)].filter(([other]) => other !== name);
    return listed.map(([other, urls]) => `${other}=${urls.join()}`);
  }
}

/** Whether the log has no durable entry from any leader. */
export function isBlank(raft: Raft): boolean {
  return raft.snapshotPending || (raft.termAt(raft.durableIndex) ?? 0) <= BOOTSTRAP_TERM;
}

function describe({ id, peerUrls }: PeerAddress): string {
  return `${hexId(id)}=${peerUrls.join()}`;
}
