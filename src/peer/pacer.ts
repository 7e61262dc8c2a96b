/**
 * Delays messages that no client is waiting for by a few milliseconds, so that they can be merged.
 * Each message costs a system call and a wake-up on both sides, and entries cost an fsync.
 *
 * - During back-to-back writes, an append with only a commit index waits for the next entries.
 * - A round is an append with entries, or a heartbeat that confirms reads. While rounds are
 *   frequent and a quorum responds quickly, only that quorum gets each round at once. The other
 *   (spare) followers get merged rounds, which complete the round if the quorum stalls.
 * - The response to an append with only a commit index repeats the last acknowledgement. It is
 *   dropped if that has just been sent.
 *
 * Nothing is held for a follower whose own proposal is in flight. A message that is not held
 * releases those held for the same peer. Safety: to Raft, this is a network that delays messages or
 * drops superseded ones.
 */

import type { Index, MemberId } from '../base/types.ts';
import type { Message } from '../raft/messages.ts';
import { stampOf } from '../raft/stamps.ts';
import type { PeerContext } from './context.ts';
import { HeldMessages, type Outlet } from './held-messages.ts';

/**
 * How long an append that carries only a new commit index waits to be merged with the next entries.
 * This adds to the latency of watches on a follower.
 */
export const HOLD_MS = 2;
/**
 * For this long after an acknowledgement, its duplicates are dropped. If the first was lost, the
 * leader asks again after its next heartbeat.
 */
export const DUPLICATE_MS = 20;
/**
 * How long messages are delayed for a spare follower, which is one that the quorum does not need.
 * If a follower in the quorum stalls, a write or read takes this much longer.
 */
export const SPARE_HOLD_MS = 5;
/**
 * A round (an append, or a heartbeat that confirms reads) is fast if both the time since the
 * previous round and the quorum's latency are below this. Slower rounds are not worth delaying,
 * because the next one would rarely come within `SPARE_HOLD_MS` to be merged.
 */
export const FAST_MS = 2;
/**
 * Messages are delayed only under sustained load: commit indexes after this many back-to-back
 * writes, and messages to followers outside the quorum after this many fast rounds.
 */
export const STREAK_MIN = 8;
/**
 * The upper bound of `#roundStreak`, which a fast round raises by one. A slow round, as in a GC
 * pause, lowers it by only one, so this limits how many slow rounds a streak survives.
 */
const STREAK_MAX = 4 * STREAK_MIN;
/** A gap of this length between two rounds resets the count of fast rounds to 0. */
const STREAK_GAP_MS = 10 * HOLD_MS;

type Context = Pick<PeerContext, 'clock' | 'boundary' | 'holdsCommits'>;
type Append = Extract<Message, { readonly type: 'app' }>;
type Round = Extract<Message, { readonly type: 'app' | 'heartbeat' }>;
type Acknowledgement = Extract<Message, { readonly type: 'app-resp' }>;

class PeerState {
  readonly outlet: Outlet;
  readonly held: HeldMessages;
  isVoter = false;
  isSpare = false;
  /** The unanswered message used to measure the follower's latency, and when the pacer got it. */
  timed: Round | null = null;
  timedSinceMs = 0;
  latencyMs = Number.POSITIVE_INFINITY;
  /**
   * When the pacer got the first append without entries after one with entries; null until then.
   */
  commitSinceMs: number | null = null;
  /**
   * The number of back-to-back writes: how many times in a row new entries came within `HOLD_MS` of
   * an append that carried only a commit index.
   */
  writeStreak = 0;
  /** The follower has forwarded a proposal, which the next entries should contain. */
  hasProposed = false;
  /**
   * The index that a write or read on the follower is waiting for. Appends and heartbeats go out at
   * once until the follower has been sent a commit index at least this high.
   */
  awaitedIndex: Index = 0;
  /** The highest commit index that was sent or is held. */
  commit: Index = 0;
  /** The last acknowledgement that was sent, and when. */
  acknowledged: Acknowledgement | null = null;
  acknowledgedMs = 0;
  /** Whether a deferred flush, not a timer, sends the delayed messages, after client responses. */
  isFlushDue = false;

  constructor(context: Context, outlet: Outlet) {
    this.outlet = outlet;
    this.held = new HeldMessages(context, outlet);
  }

  get isAwaited(): boolean {
    return this.hasProposed || this.awaitedIndex > this.commit;
  }

  hasJustSent({ index, term, reject }: Acknowledgement, nowMs: number): boolean {
    if (reject || nowMs - this.acknowledgedMs >= DUPLICATE_MS) return false;
    return this.acknowledged?.index === index && this.acknowledged.term === term;
  }

  isFast(nowMs: number): boolean {
    if (!this.isVoter || this.latencyMs >= FAST_MS) return false;
    return this.timed === null || nowMs - this.timedSinceMs < FAST_MS;
  }
}

export class Pacer {
  readonly #context: Context;
  readonly #lanes = new Map<MemberId, PeerState>();
  #roundMs = Number.NEGATIVE_INFINITY;
  #roundStreak = 0;

  constructor(context: Context) {
    this.#context = context;
  }

  set(id: MemberId, outlet: Outlet, isVoter: boolean): void {
    const lane = this.#lanes.get(id) ?? new PeerState(this.#context, outlet);
    lane.isVoter = isVoter;
    this.#lanes.set(id, lane);
  }

  remove(id: MemberId): void {
    this.#lanes.get(id)?.held.flush();
    this.#lanes.delete(id);
  }

  /** Sends or holds each message. Ignores messages whose recipient is not a known peer. */
  send(messages: readonly Message[]): void {
    const { clock, boundary, holdsCommits } = this.#context;
    const nowMs = clock.monotonic();
    if (holdsCommits && messages.some(isRound)) this.#chooseSpares(nowMs);
    for (const message of messages) {
      const lane = this.#lanes.get(message.to);
      if (lane !== undefined) this.#route(lane, message, nowMs);
    }
    let isFlushDue = false;
    for (const lane of this.#lanes.values()) {
      lane.outlet.flush();
      if (lane.isFlushDue) isFlushDue = true;
      else if (holdsCommits) lane.held.startTimer(lane.isSpare ? SPARE_HOLD_MS : HOLD_MS);
    }
    if (isFlushDue) clock.defer(() => boundary.run('peers', () => this.#flushDue()));
  }

  #flushDue(): void {
    for (const lane of this.#lanes.values()) {
      if (!lane.isFlushDue) continue;
      lane.isFlushDue = false;
      lane.held.flush();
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

  /**
   * Counts fast rounds. After `STREAK_MIN` of them, picks just enough fast followers for a quorum,
   * and marks the others as spare, so that their messages are delayed. Besides the leader, a quorum
   * needs half of the other voters, rounded up.
   */
  #chooseSpares(nowMs: number): void {
    let voters = 0;
    const prompt: PeerState[] = [];
    for (const lane of this.#lanes.values()) {
      if (lane.isVoter) voters++;
      if (lane.isFast(nowMs)) prompt.push(lane);
    }
    const needed = Math.ceil(voters / 2);
    const gapMs = nowMs - this.#roundMs;
    const qualifies = gapMs < FAST_MS && prompt.length >= needed;
    this.#roundMs = nowMs;
    if (qualifies) this.#roundStreak = Math.min(this.#roundStreak + 1, STREAK_MAX);
    else this.#roundStreak = gapMs < STREAK_GAP_MS ? Math.max(0, this.#roundStreak - 1) : 0;
    if (prompt.length > needed) prompt.sort(byPreference).length = needed;
    for (const lane of this.#lanes.values()) {
      lane.isSpare = qualifies && this.#roundStreak >= STREAK_MIN && !prompt.includes(lane);
    }
  }

  #route(lane: PeerState, message: Message, nowMs: number): void {
    const isTimed = isRound(message);
    if (isTimed) startTiming(lane, message, nowMs);
    if (message.type === 'read-index-resp')
      lane.awaitedIndex = Math.max(lane.awaitedIndex, message.index);
    if (message.type === 'app-resp' && this.#context.holdsCommits) {
      if (lane.hasJustSent(message, nowMs)) return;
      lane.acknowledged = message.reject ? null : message;
      lane.acknowledgedMs = nowMs;
    }
    if (message.type === 'app') this.#routeAppend(lane, message, nowMs);
    else if (isTimed && lane.isSpare && !lane.isAwaited) lane.held.add(message);
    else {
      lane.held.release();
      lane.outlet.send(message);
    }
    if (message.type === 'app' || message.type === 'heartbeat')
      lane.commit = Math.max(lane.commit, message.commit);
  }

  #routeAppend(lane: PeerState, message: Append, nowMs: number): void {
    const { isAwaited } = lane;
    const last = message.entries.at(-1);
    lane.held.add(message);
    if (last === undefined) lane.commitSinceMs ??= nowMs;
    else {
      if (lane.hasProposed) lane.awaitedIndex = last.index;
      lane.hasProposed = false;
      if (lane.commitSinceMs !== null) {
        lane.writeStreak = nowMs - lane.commitSinceMs < HOLD_MS ? lane.writeStreak + 1 : 0;
      }
      lane.commitSinceMs = null;
    }
    const isBurst = this.#context.holdsCommits && lane.writeStreak >= STREAK_MIN;
    if (isAwaited || (last !== undefined && !lane.isSpare)) lane.held.release();
    else if (!lane.isSpare && !isBurst) lane.isFlushDue = true;
  }
}

function isRound(message: Message): message is Round {
  if (message.type === 'app') return message.entries.length > 0;
  // A heartbeat with a timestamp (`raft/stamps.ts`) does not count. A round may be delayed and
  // replaced by a later one, and the follower would then never echo the timestamp.
  return (
    message.type === 'heartbeat' && message.context.length > 0 && stampOf(message.context) === null
  );
}

/**
 * Starts to measure the follower's latency with `round`, unless a measurement is running. One that
 * has run for `FAST_MS` is abandoned, since its message may have been lost or merged, and the
 * follower then counts as slow.
 */
function startTiming(lane: PeerState, round: Round, nowMs: number): void {
  if (lane.timed !== null) {
    if (nowMs - lane.timedSinceMs < FAST_MS) return;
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

/**
 * Ranks followers for the quorum that gets messages without delay: first those on which a client
 * request is waiting, then those already in that quorum, then those with the lowest latency.
 */
function byPreference(a: PeerState, b: PeerState): number {
  return +b.isAwaited - +a.isAwaited || +a.isSpare - +b.isSpare || a.latencyMs - b.latencyMs;
}
