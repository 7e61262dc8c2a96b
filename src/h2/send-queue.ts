/**
 * The bytes that one stream has yet to send. Each piece is charged to the call until it is sent.
 */

import { must } from '../base/assert.ts';
import { detached } from '../base/copy-pool.ts';
import type { CallAccount, Held } from '../base/flow/response-memory.ts';
import { limits } from '../base/limits.ts';
import { type Message, partsOf } from '../base/message.ts';
import { GRPC_PREFIX_BYTES, type Output } from './output.ts';

/**
 * A message up to this size is copied into one buffer with its gRPC prefix, which is cheaper than
 * queuing the two separately.
 */
const JOINED_BYTES_MAX = 1024;

export class SendQueue {
  readonly #account: CallAccount;
  /** The unsent pieces start at index `#head`. `#sent` bytes of that piece are already sent. */
  #pieces: (Held | null)[] = [];
  #head = 0;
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
      if (message.length <= JOINED_BYTES_MAX) return this.#push(Buffer.concat([prefix, ...parts]));
      this.#push(prefix);
    }
    for (const part of parts) if (part.length > 0) this.#push(part, parts.length > 1);
  }

  #push(piece: Uint8Array, isOneOfMany = false): void {
    // A long part of a message is queued without a copy, because other calls may be sending the
    // same bytes, and it keeps no memory alive beyond its own message.
    const isShared = isOneOfMany && piece.length >= limits.sharedPieceBytesMin;
    this.#pieces.push(this.#account.hold(isShared ? piece : detached(piece)));
    this.bytes += piece.length;
  }

  /** Writes the next `bytes` as one DATA frame. */
  sendFrame(output: Output, streamId: number, bytes: number): void {
    let pos = output.openData(streamId, bytes);
    for (const end = pos + bytes; pos < end; ) {
      const held = must(this.#pieces[this.#head], 'a frame is no longer than the queue');
      const taken = Math.min(held.piece.length - this.#sent, end - pos);
      output.fill(pos, held.piece, this.#sent, this.#sent + taken);
      pos += taken;
      this.#sent += taken;
      if (this.#sent < held.piece.length) break;
      this.#sent = 0;
      this.#pieces[this.#head++] = null;
      this.#account.drop(held);
    }
    this.bytes -= bytes;
    if (2 * this.#head < this.#pieces.length) return;
    this.#pieces = this.#pieces.slice(this.#head);
    this.#head = 0;
  }
}
