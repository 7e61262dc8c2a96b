/**
 * Holds back, for a few milliseconds, the messages that no client waits for, so that they merge.
 * Each message costs a system call and a wake-up on both sides, and entries cost a sync.
 *
 * - A commit index without entries waits for the next entries while writes follow each other.
 * - While rounds (entries, or heartbeats that confirm reads) follow each other and the fastest
 *   quorum responds promptly, only that quorum gets each round at once. The spare followers get
 *   several rounds in one message. If the quorum stalls, the held messages complete the round.
 * - An acknowledgement that repeats the previous one waits for the next message.
 *
 * Nothing waits for a follower whose own proposal is in flight, or behind any other message.
 *
 * Safety: to Raft this is a network that delays messages, or loses one that a later one follows.
 */

import type { Index, MemberId } from '../base/types.ts';
import type { Message } from '../raft/messages.ts';
import type { PeerContext } from './context.ts';
import { HeldMessages, type Outlet } from './held-messages.ts';

/** Limit: by so much a follower's watchers may lag during a run of writes. */
export const HOLD_MS = 2;
/** Limit: the same for a spare follower, and what a stalled quorum adds to one round. */
export const SPARE_HOLD_MS = 5;
/** Rounds that are further apart, or take longer, would hardly merge within `SPARE_HOLD_MS`. */
export const PROMPT_MS = 2;
/** How many rounds must qualify before anything is held. */
export const RUN_MIN = 8;
/** A round that does not qualify only shortens the run, so a garbage collection does not end it. */
const RUN_MAX = 4 * RUN_MIN;
/** A pause that does end it. */
const RUN_GAP_MS = 10 * HOLD_MS;

type Context = Pick<PeerContext, 'clock' | 'boundary' | 'holdsCommits'>;
type Append = Extract<Message, { readonly type: 'app' }>;
type Round = Extract<Message, { readonly type: 'app' | 'heartbeat' }>;
type Acknowledgement = Extract<Message, { readonly type: 'app-resp' }>;

class Lane {
  readonly outlet: Outlet;
  readonly held: HeldMessages;
  isVoter = false;
  isSpare = false;
  /** The round whose response is being timed, and when it was due to leave. */
  timed: Round | null = null;
  timedSinceMs = 0;
  latencyMs = Number.POSITIVE_INFINITY;
  /** When the first commit index without entries came since the last entries. */
  commitSinceMs: number | null = null;
  /** How often in a row entries followed it within `HOLD_MS`. */
  writeRun = 0;
  /** It forwarded a proposal, which the next entries contain. */
  hasProposed = false;
  /** A client of the follower waits until it learns that this index is committed. */
  awaitedIndex: Index = 0;
  /** The highest commit index that was sent or is held. */
  commit: Index = 0;
  acknowledged: Acknowledgement | null = null;

  constructor(context: Context, outlet: Outlet) {
    this.outlet = outlet;
    this.held = new HeldMessages(context, outlet);
  }

  get isAwaited(): boolean {
    return this.hasProposed || this.awaitedIndex > this.commit;
  }

  isPrompt(nowMs: number): boolean {
    if (!this.isVoter || this.latencyMs >= PROMPT_MS) return false;
    return this.timed === null || nowMs - this.timedSinceMs < PROMPT_MS;
  }
}

export class Pacer {
  readonly #context: Context;
  readonly #lanes = new Map<MemberId, Lane>();
  #roundMs = Number.NEGATIVE_INFINITY;
  #roundRun = 0;

  constructor(context: Context) {
    this.#context = context;
  }

  /** Adds a peer, or updates whether it votes. */
  set(id: MemberId, outlet: Outlet, isVoter: boolean): void {
    const lane = this.#lanes.get(id) ?? new Lane(this.#context, outlet);
    lane.isVoter = isVoter;
    this.#lanes.set(id, lane);
  }

  /** Sends what is held for the peer, and forgets it. */
  remove(id: MemberId): void {
    this.#lanes.get(id)?.held.flush();
    this.#lanes.delete(id);
  }

  /** Sends or holds the messages to peers, and ignores the others. */
  send(messages: readonly Message[]): void {
    const { clock, holdsCommits } = this.#context;
    const nowMs = clock.monotonic();
    if (holdsCommits && messages.some(isRound)) this.#chooseSpares(nowMs);
    for (const message of messages) {
      const lane = this.#lanes.get(message.to);
      if (lane !== undefined) this.#route(lane, message, nowMs);
    }
    for (const lane of this.#lanes.values()) {
      lane.outlet.flush();
      if (holdsCommits) lane.held.startTimer(lane.isSpare ? SPARE_HOLD_MS : HOLD_MS);
    }
  }

  received(message: Message): void {
    const lane = this.#lanes.get(message.from);
    if (lane === undefined) return;
    if (message.type === 'prop') lane.hasProposed = true;
    if (lane.timed === null || !respondsTo(lane.timed, message)) return;
    lane.timed = null;
    lane.latencyMs = this.#context.clock.monotonic() - lane.timedSinceMs;
  }

  /** With the leader, half of the other voters, rounded up, are a quorum. */
  #chooseSpares(nowMs: number): void {
    let voters = 0;
    const prompt: Lane[] = [];
    for (const lane of this.#lanes.values()) {
      if (lane.isVoter) voters++;
      if (lane.isPrompt(nowMs)) prompt.push(lane);
    }
    const needed = Math.ceil(voters / 2);
    const gapMs = nowMs - this.#roundMs;
    const qualifies = gapMs < PROMPT_MS && prompt.length >= needed;
    this.#roundMs = nowMs;
    if (qualifies) this.#roundRun = Math.min(this.#roundRun + 1, RUN_MAX);
    else this.#roundRun = gapMs < RUN_GAP_MS ? Math.max(0, this.#roundRun - 1) : 0;
    if (prompt.length > needed) prompt.sort(byPreference).length = needed;
    for (const lane of this.#lanes.values()) {
      lane.isSpare = qualifies && this.#roundRun >= RUN_MIN && !prompt.includes(lane);
    }
  }

  #route(lane: Lane, message: Message, nowMs: number): void {
    if (isRound(message)) time(lane, message, nowMs);
    if (message.type === 'read-index-resp')
      lane.awaitedIndex = Math.max(lane.awaitedIndex, message.index);
    if (message.type === 'app') this.#routeAppend(lane, message, nowMs);
    else if (message.type === 'app-resp' && !message.reject) {
      const { acknowledged } = lane;
      const isRepeat = acknowledged?.index === message.index && acknowledged.term === message.term;
      lane.acknowledged = message;
      lane.held.add(message);
      if (!isRepeat || !this.#context.holdsCommits) lane.held.release();
    } else if (isRound(message) && lane.isSpare && !lane.isAwaited) lane.held.add(message);
    else {
      lane.held.release();
      lane.outlet.send(message);
    }
    if (message.type === 'app' || message.type === 'heartbeat')
      lane.commit = Math.max(lane.commit, message.commit);
  }

  #routeAppend(lane: Lane, message: Append, nowMs: number): void {
    const { clock, boundary, holdsCommits } = this.#context;
    const { isAwaited } = lane;
    const last = message.entries.at(-1);
    lane.held.add(message);
    if (last === undefined) lane.commitSinceMs ??= nowMs;
    else {
      if (lane.hasProposed) lane.awaitedIndex = last.index;
      lane.hasProposed = false;
      if (lane.commitSinceMs !== null) {
        lane.writeRun = nowMs - lane.commitSinceMs < HOLD_MS ? lane.writeRun + 1 : 0;
      }
      lane.commitSinceMs = null;
    }
    if (isAwaited || (last !== undefined && !lane.isSpare)) lane.held.release();
    else if (last === undefined && !lane.isSpare && !(holdsCommits && lane.writeRun >= RUN_MIN)) {
      // The client whose write it was gets its response first.
      clock.defer(() => boundary.run('peers', () => lane.held.flush()));
    }
  }
}

function isRound(message: Message): message is Round {
  if (message.type === 'app') return message.entries.length > 0;
  return message.type === 'heartbeat' && message.context.length > 0;
}

/** A round that was lost, or merged into a later one, may never get a response of its own. */
function time(lane: Lane, round: Round, nowMs: number): void {
  if (lane.timed !== null) {
    if (nowMs - lane.timedSinceMs < PROMPT_MS) return;
    lane.latencyMs = Number.POSITIVE_INFINITY;
  }
  lane.timed = round;
  lane.timedSinceMs = nowMs;
}

function respondsTo(round: Round, response: Message): boolean {
  if (round.type === 'app') {
    return response.type === 'app-resp' && !response.reject && response.index > round.index;
  }
  return (
    response.type === 'heartbeat-resp' && Buffer.compare(response.context, round.context) === 0
  );
}

/** A follower that has to get the round anyway comes first. A quorum that works is kept. */
function byPreference(a: Lane, b: Lane): number {
  return +b.isAwaited - +a.isAwaited || +a.isSpare - +b.isSpare || a.latencyMs - b.latencyMs;
}
