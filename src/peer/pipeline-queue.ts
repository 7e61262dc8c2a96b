/**
 * The messages that wait to be posted to one peer. A POST takes a round trip and only four run at
 * once, so a message joins or replaces a waiting one of its type where possible. The queue then
 * stays short at any request rate. etcd posts each message separately, and drops the excess.
 *
 * Safety: to Raft, this is a network that reorders messages or drops superseded ones. Each proposed
 * entry leaves the queue at most once.
 */

import { limits } from '../base/limits.ts';
import type { Message } from '../raft/messages.ts';
import { REQUEST_TERM } from '../replica/snapshot/snapshot-request.ts';
import { messageBytesMax } from './frames.ts';
import { merge } from './held-messages.ts';

/** Messages with entries are merged up to this size, which is that of etcd's largest append. */
const JOINED_BYTES_MAX = 1024 * 1024;
/**
 * A new proposal is merged into a queued one only if that has waited less than this. The merged
 * message expires when the older one would, which shortens the new proposal's time in the queue.
 */
const JOIN_MS_MAX = 1000;

interface Queued {
  message: Message;
  /** An upper bound on the encoded size of `message`, including what was merged into it. */
  bytes: number;
  readonly sinceMs: number;
}

interface Capacity {
  readonly countMax: number;
  readonly bytesMax: number;
}

export class PipelineQueue {
  readonly #capacity: Capacity;
  readonly #proposalMsMax: number;
  readonly #onExpired: () => void;
  #queue: Queued[] = [];
  #bytes = 0;

  /** A proposal that has waited for `proposalMsMax` is dropped, and `onExpired` is called. */
  constructor(
    proposalMsMax: number,
    onExpired: () => void,
    capacity: Capacity = {
      countMax: limits.peerPipelineQueueMax,
      bytesMax: limits.peerPipelineQueueBytesMax,
    },
  ) {
    this.#capacity = capacity;
    this.#proposalMsMax = proposalMsMax;
    this.#onExpired = onExpired;
  }

  /** Queues or merges a message. Returns false, and drops it, if the queue is full. */
  add(message: Message, nowMs: number): boolean {
    if (this.#bytes >= this.#capacity.bytesMax) return false;
    const bytes = messageBytesMax(message);
    if (this.#merge(message, bytes, nowMs)) return true;
    if (this.#queue.length >= this.#capacity.countMax) return false;
    this.#queue.push({ message, bytes, sinceMs: nowMs });
    this.#bytes += bytes;
    return true;
  }

  /** Removes and returns the oldest message, or `null` if there is none. */
  take(nowMs: number): Message | null {
    for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) {
      this.#bytes -= next.bytes;
      const isExpired = next.message.type === 'prop' && nowMs - next.sinceMs >= this.#proposalMsMax;
      if (!isExpired) return next.message;
      this.#onExpired();
    }
    return null;
  }

  takeAll(nowMs: number): readonly Message[] {
    const messages: Message[] = [];
    for (let next = this.take(nowMs); next !== null; next = this.take(nowMs)) messages.push(next);
    return messages;
  }

  clear(): void {
    this.#queue = [];
    this.#bytes = 0;
  }

  #merge(message: Message, bytes: number, nowMs: number): boolean {
    const { type, from } = message;
    // Match the sender too: a follower forwards other members' proposals and reads under their IDs.
    const last = this.#queue.findLast(
      (one) => one.message.type === type && one.message.from === from,
    );
    if (last === undefined) return false;
    const isJoined = 'entries' in message;
    if (isJoined && last.bytes + bytes > JOINED_BYTES_MAX) return false;
    if (type === 'prop' && nowMs - last.sinceMs >= JOIN_MS_MAX) return false;
    const both = merged(last.message, message);
    if (both === null) return false;
    const added = isJoined ? bytes : bytes - last.bytes;
    last.message = both;
    last.bytes += added;
    this.#bytes += added;
    return true;
  }
}

/** Merges two messages of the same type and sender. Returns `null` if both must be sent. */
function merged(earlier: Message, later: Message): Message | null {
  if ('term' in earlier && 'term' in later) {
    // A heartbeat response with `REQUEST_TERM` is really a message of a backend repair, such as a
    // snapshot request, so a later one must not replace it.
    if (earlier.term !== later.term || later.term === REQUEST_TERM) return null;
  }
  if (earlier.type === 'prop' && later.type === 'prop') {
    return { ...earlier, entries: earlier.entries.concat(later.entries) };
  }
  if (earlier.type === 'app' && later.type === 'app') return merge(earlier, later);
  if (earlier.type === 'app-resp' && later.type === 'app-resp') {
    if (earlier.reject || later.reject) return null;
    return earlier.index > later.index ? earlier : later;
  }
  switch (later.type) {
    // For these types, the later message makes the earlier one redundant: confirming the latest
    // read also confirms all earlier reads (`raft/reads.ts`, `replica/read-barriers.ts`).
    case 'heartbeat':
    case 'heartbeat-resp':
    case 'read-index':
    case 'read-index-resp':
      return later;
    default:
      return null;
  }
}
