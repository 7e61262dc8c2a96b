/**
 * The bytes that one stream has yet to send. Each piece is charged to the call until it is sent.
 */

import { must } from '../base/assert.ts';
import { detached } from '../base/copy-pool.ts';
import type { CallAccount, Held } from '../base/flow/response-memory.ts';
import { limits } from '../base/limits.ts';
import { type Message, Pieces, partsOf } from '../base/message.ts';
import { GRPC_PREFIX_BYTES, type Output } from './output.ts';

/**
 * A message up to this size is copied into one buffer with its gRPC prefix, which is cheaper than
 * queuing the two separately.
 */
const JOINED_BYTES_MAX = 1024;
/** A message with more parts than this is queued in groups, to keep the event loop turn short. */
const PIECES_MAX = 1024;

export class SendQueue {
  readonly #account: CallAccount;
  /** The unsent pieces start at index `#head`. */
  #pieces: (Held<Message> | null)[] = [];
  #head = 0;
  /** The index of the first unsent part of that piece, of which `#sent` bytes are already sent. */
  #part = 0;
  #sent = 0;
  bytes = 0;

  constructor(account: CallAccount) {
    this.#account = account;
  }

  add(message: Message, hasPrefix: boolean): void {
    const parts = partsOf(message);
    if (hasPrefix) {
      const prefix = Buffer.allocUnsafe(GRPC_PREFIX_BYTES);
      prefix.writeUIntBE(message.length, 0, GRPC_PREFIX_BYTES);
      if (message.length <= JOINED_BYTES_MAX) {
        return this.#push(detached(Buffer.concat([prefix, ...parts])));
      }
      this.#push(detached(prefix));
    }
    if (parts.length > PIECES_MAX) return this.#pushInGroups(parts);
    for (const part of parts) {
      // A long part of a message is queued without a copy, because other calls may be sending the
      // same bytes, and it keeps no memory alive beyond its own message.
      const isShared = parts.length > 1 && part.length >= limits.sharedPieceBytesMin;
      if (part.length > 0) this.#push(isShared ? part : detached(part));
    }
  }

  /** Queues `parts` without copies. The short ones were encoded in runs, so they pin few slabs. */
  #pushInGroups(parts: readonly Uint8Array[]): void {
    const size = Math.ceil(parts.length / PIECES_MAX);
    for (let from = 0; from < parts.length; from += size) {
      this.#push(new Pieces(parts.slice(from, from + size)));
    }
  }

  #push(piece: Message): void {
    this.#pieces.push(this.#account.hold(piece));
    this.bytes += piece.length;
  }

  /** Writes the next `bytes` as one DATA frame. */
  sendFrame(output: Output, streamId: number, bytes: number): void {
    let pos = output.openData(streamId, bytes);
    for (const end = pos + bytes; pos < end;) {
      const held = must(this.#pieces[this.#head], 'a frame is no longer than the queue');
      const parts = partsOf(held.piece);
      const part = must(parts[this.#part], 'a queued piece has an unsent part');
      const taken = Math.min(part.length - this.#sent, end - pos);
      output.fill(pos, part, this.#sent, this.#sent + taken);
      pos += taken;
      this.#sent += taken;
      if (this.#sent < part.length) break;
      this.#sent = 0;
      if (++this.#part < parts.length) continue;
      this.#part = 0;
      this.#pieces[this.#head++] = null;
      this.#account.drop(held);
    }
    this.bytes -= bytes;
    if (2 * this.#head < this.#pieces.length) return;
    this.#pieces = this.#pieces.slice(this.#head);
    this.#head = 0;
  }
}
