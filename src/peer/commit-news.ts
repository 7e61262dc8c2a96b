/**
 * When a leader tells one follower that more is committed, by an append without entries.
 *
 * Never at once: the client whose put it was is answered first. And while put follows put, the news
 * waits a moment for the next entries, which tell it as well. That saves half of all messages, and
 * the follower is not busy with the last put when the next one comes. It does not wait after a few
 * puts, nor when the follower has lately passed on a proposal, nor behind any other message, such
 * as the answer that a linearizable read waits for.
 *
 * Safety: to Raft this is a network that delays an append, or loses one that a later one follows.
 */

import type { Stop } from '../base/ports.ts';
import type { Message } from '../raft/messages.ts';
import type { PeerContext } from './context.ts';

/** Limit: by so much a follower's watchers may hear later of the last put of a run. */
export const HOLD_MS = 2;
/** How often in a row entries must have followed the news so soon, for it to wait for them. */
export const RUN_MIN = 8;

type Context = Pick<PeerContext, 'clock' | 'boundary' | 'holdsCommits'>;

export class CommitNews {
  readonly #context: Context;
  readonly #send: (message: Message) => void;
  #held: Message | null = null;
  #stopTimer: Stop | null = null;
  /** When the first news came since the last entries. */
  #sinceMs: number | null = null;
  #run = 0;

  constructor(context: Context, send: (message: Message) => void) {
    this.#context = context;
    this.#send = send;
  }

  /** Sees all that goes to the follower. True: it is such news, and is sent from here. */
  maybeHold(message: Message): boolean {
    if (message.type !== 'app') this.release();
    else if (message.entries.length > 0) this.#onEntries();
    else this.#hold(message);
    return this.#held !== null;
  }

  /** Somebody at the follower waits for the next news. */
  awaited(): void {
    this.#run = 0;
  }

  release(): void {
    const held = this.#take();
    if (held !== null) this.#send(held);
  }

  #hold(message: Message): void {
    const { clock, boundary, holdsCommits } = this.#context;
    const release = () => boundary.run('peers', () => this.release());
    this.#held = message;
    this.#sinceMs ??= clock.monotonic();
    if (holdsCommits && this.#run >= RUN_MIN) this.#stopTimer ??= clock.every(HOLD_MS, release);
    else clock.defer(release);
  }

  #onEntries(): void {
    if (this.#sinceMs === null) return;
    const wasHeld = this.#take() !== null;
    const isSoon = wasHeld || this.#context.clock.monotonic() - this.#sinceMs < HOLD_MS;
    this.#run = isSoon ? this.#run + 1 : 0;
    this.#sinceMs = null;
  }

  #take(): Message | null {
    const held = this.#held;
    this.#held = null;
    this.#stopTimer?.();
    this.#stopTimer = null;
    return held;
  }
}
