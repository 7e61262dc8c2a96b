/**
 * The messages that wait for one peer, merged into at most one of each type.
 *
 * Safety: a merged message has the effect of its parts in order. Consecutive appends of a term are
 * joined. A heartbeat replaces the earlier one, because commit indexes and read contexts
 * (`raft/reads.ts`) are cumulative within a term.
 */

import type { Stop } from '../base/ports.ts';
import type { Message } from '../raft/messages.ts';
import type { PeerContext } from './context.ts';
import { messageBytesMax } from './frames.ts';

type Holdable = Extract<Message, { readonly type: 'app' | 'heartbeat' }>;

/**
 * Delayed messages are sent at once when their total size exceeds this. Merging more gains little,
 * because the entries then cost far more than the overhead of a message.
 */
export const HELD_BYTES_MAX = 32 * 1024;

export interface Outlet {
  /** Queues the message until the next `flush`. */
  send(message: Message): void;
  flush(): void;
}

type Context = Pick<PeerContext, 'clock' | 'boundary'>;

export class HeldMessages {
  readonly #context: Context;
  readonly #outlet: Outlet;
  #messages: Holdable[] = [];
  #bytes = 0;
  #stopTimer: Stop | null = null;

  constructor(context: Context, outlet: Outlet) {
    this.#context = context;
    this.#outlet = outlet;
  }

  add(message: Holdable): void {
    const at = this.#messages.findIndex(({ type }) => type === message.type);
    const earlier = at < 0 ? undefined : this.#messages[at];
    const merged = earlier === undefined ? null : merge(earlier, message);
    if (earlier !== undefined && merged === null) this.release();
    if (merged === null) this.#messages.push(message);
    else this.#messages[at] = merged;
    this.#bytes += messageBytesMax(message);
    if (this.#bytes > HELD_BYTES_MAX) this.release();
  }

  startTimer(ms: number): void {
    if (this.#messages.length === 0 || this.#stopTimer !== null) return;
    const { clock, boundary } = this.#context;
    this.#stopTimer = clock.every(ms, () => boundary.run('peers', () => this.flush()));
  }

  /**
   * Moves the delayed messages to the peer's send queue (`#outlet`), without flushing that queue.
   */
  release(): void {
    const messages = this.#messages;
    if (messages.length === 0) return;
    this.#messages = [];
    this.#bytes = 0;
    this.#stopTimer?.();
    this.#stopTimer = null;
    for (const message of messages) this.#outlet.send(message);
  }

  flush(): void {
    this.release();
    this.#outlet.flush();
  }
}

/** Merges two messages of the same type. Returns `null` if both must be sent. */
export function merge(earlier: Holdable, later: Holdable): Holdable | null {
  if (earlier.term !== later.term) return null;
  if (earlier.type !== 'app' || later.type !== 'app') return later;
  if (earlier.index + earlier.entries.length !== later.index) return null;
  if (earlier.entries.length === 0) return later;
  const { type, from, to, term, index, logTerm } = earlier;
  const entries = earlier.entries.concat(later.entries);
  return { type, from, to, term, index, logTerm, entries, commit: later.commit };
}
