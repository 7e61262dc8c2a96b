/** Counts Raft's append messages for `/v2/stats`. It wraps the transport only with --enable-v2. */

import type { Clock } from '../base/ports.ts';
import type { MemberId, Term } from '../base/types.ts';
import type { Message } from '../raft/messages.ts';
import type { Peers } from '../raft/peers.ts';

interface Follower {
  success: number;
  fail: number;
  /** When the append that is being timed was sent. */
  sentMs: number | null;
  samples: number;
  sum: number;
  squares: number;
  current: number;
  minimum: number;
  maximum: number;
}

export class Traffic {
  readonly #clock: Clock;
  readonly #followers = new Map<MemberId, Follower>();
  #term: Term = 0;
  readonly startedMs: number;
  /** When the first append of the current leader was sent or received. */
  leaderSinceMs: number;
  received = 0;
  sent = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.startedMs = clock.now();
    this.leaderSinceMs = this.startedMs;
  }

  observe(peers: Peers): Peers {
    return {
      start: (events) =>
        peers.start({
          ...events,
          message: (message) => {
            this.#onReceive(message);
            events.message(message);
          },
          unreachable: (id) => {
            const follower = this.#follower(id);
            follower.fail++;
            follower.sentMs = null;
            events.unreachable(id);
          },
        }),
      send: (messages) => {
        for (const message of messages) if (message.type === 'app') this.#onSend(message);
        peers.send(messages);
      },
      sendSnapshot: (message, image, signal) => peers.sendSnapshot(message, image, signal),
      setMembers: (members, removed) => peers.setMembers(members, removed),
      activeSinceMs: (id) => peers.activeSinceMs(id),
      linkTo: (id) => peers.linkTo(id),
      checksProposalTerms: (id) => peers.checksProposalTerms(id),
      failureOf: (id) => peers.failureOf?.(id) ?? null,
      close: () => peers.close(),
    };
  }

  /**
   * Returns a follower's statistics. Latency is the time in milliseconds from sending entries to the
   * follower's next response.
   */
  followerStats(id: MemberId): object {
    const { success, fail, samples, sum, squares, current, minimum, maximum } = this.#follower(id);
    const average = sum / (samples || 1);
    const standardDeviation = Math.sqrt(Math.max(0, squares / (samples || 1) - average ** 2));
    return {
      latency: { current, average, standardDeviation, minimum, maximum },
      counts: { fail, success },
    };
  }

  #onSend({ to, term, entries }: Extract<Message, { type: 'app' }>): void {
    this.#noteTerm(term);
    this.sent++;
    const follower = this.#follower(to);
    follower.success++;
    // Time only appends with entries, because a follower might not respond to an empty one.
    if (entries.length > 0) follower.sentMs ??= this.#clock.monotonic();
  }

  #onReceive(message: Message): void {
    const { type, from } = message;
    if (message.type === 'app') {
      this.#noteTerm(message.term);
      this.received++;
    }
    const follower = this.#followers.get(from);
    if (type !== 'app-resp' || follower === undefined || follower.sentMs === null) return;
    const ms = this.#clock.monotonic() - follower.sentMs;
    follower.sentMs = null;
    follower.current = ms;
    follower.minimum = follower.samples++ === 0 ? ms : Math.min(follower.minimum, ms);
    follower.maximum = Math.max(follower.maximum, ms);
    follower.sum += ms;
    follower.squares += ms ** 2;
  }

  #noteTerm(term: Term): void {
    if (term <= this.#term) return;
    this.#term = term;
    this.leaderSinceMs = this.#clock.now();
    this.#followers.clear();
  }

  #follower(id: MemberId): Follower {
    const follower = this.#followers.get(id) ?? {
      success: 0,
      fail: 0,
      sentMs: null,
      samples: 0,
      sum: 0,
      squares: 0,
      current: 0,
      minimum: 0,
      maximum: 0,
    };
    this.#followers.set(id, follower);
    return follower;
  }
}
