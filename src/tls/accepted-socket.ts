/**
 * The server's end of a TLS connection, which keeps its buffers within the memory limit.
 *
 * Node encrypts each write whole, into a buffer that the connection keeps until it closes. One large
 * event for a thousand watchers would therefore stay in memory a thousand times. So the more
 * connections there are, the smaller the pieces in which they write. Each piece costs a turn of the
 * event loop, and without a memory limit nothing is split.
 */

import type { Socket } from 'node:net';
import { TLSSocket, type TLSSocketOptions } from 'node:tls';
import { withinMemory } from '../base/memory-limit.ts';

/** The memory budget for the write buffers of all connections together. */
const PIECES_BYTES_MAX = withinMemory(Number.POSITIVE_INFINITY, 1 / 16);
/** The smallest size to which writes are split, which is that of one full TLS record. */
const PIECE_BYTES_MIN = 16 * 1024;

type Done = (error?: Error | null) => void;
type Chunk = { chunk: Buffer | string; encoding: BufferEncoding };

let openCount = 0;

export class AcceptedSocket extends TLSSocket {
  constructor(raw: Socket, options: TLSSocketOptions) {
    const own = { ...options, isServer: true, highWaterMark: raw.writableHighWaterMark };
    super(raw, own);
    openCount++;
    this.once('close', () => openCount--);
  }

  override _write(chunk: Buffer | string, encoding: BufferEncoding, done: Done): void {
    if (chunk.length <= pieceBytes()) super._write(chunk, encoding, done);
    else this.#writePieces([{ chunk, encoding }], done);
  }

  override _writev(chunks: Chunk[], done: Done): void {
    if (this.writableLength <= pieceBytes()) super._writev?.(chunks, done);
    else this.#writePieces(chunks, done);
  }

  #writePieces(chunks: readonly Chunk[], done: Done): void {
    // The unsent chunks, reversed so that `pop` returns the next one.
    const left = chunks
      .map(({ chunk, encoding }) =>
        typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk,
      )
      .reverse();
    const next: Done = (error) => {
      if (error || left.length === 0 || this.destroyed) return done(error);
      const piece: Chunk[] = [];
      for (let room = pieceBytes(); room > 0;) {
        const chunk = left.pop();
        if (chunk === undefined) break;
        piece.push({ chunk: chunk.subarray(0, room), encoding: 'binary' });
        if (chunk.length > room) left.push(chunk.subarray(room));
        room -= chunk.length;
      }
      super._writev?.(piece, next);
    };
    next();
  }
}

function pieceBytes(): number {
  return Math.max(PIECE_BYTES_MIN, Math.floor(PIECES_BYTES_MAX / Math.max(1, openCount)));
}
