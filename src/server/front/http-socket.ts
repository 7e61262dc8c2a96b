/**
 * A client's connection as `node:http` gets it. What was received is handed on in small pieces,
 * each of them within the time that one turn of the event loop has for all connections, and as long
 * as the last one shows that it may be.
 *
 * Safety: Node's parser does not stop before the end of what it was given, and a body in chunks of
 * one byte takes it a thousand times as long as the same body at once.
 */

import type { Server as HttpServer, IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { assert } from '../../base/assert.ts';
import { limits } from '../../base/limits.ts';
import { peerName } from '../../h2/peer-name.ts';
import { receiving } from '../../platform/clock.ts';
import type { OnConnection } from './listener.ts';

/** Milliseconds that one piece may take; the next one is half as long then. */
const PIECE_MS_MAX = 0.25;

export class HttpSocket extends Duplex {
  /** `host:port` of the other end. */
  readonly peer: string;
  readonly isSecure: boolean;
  /** Of the client's certificate, where that makes it a user; otherwise ''. */
  readonly commonName: string;
  readonly #socket: Socket;
  /** Received and not handed on; the socket is paused while there is some. */
  #rest: Buffer;
  readonly #hearing = receiving.newcomer();
  #pieceBytes: number = limits.httpPieceBytesMin;
  #isWaiting = false;

  /** `head` is what was read of the connection already. */
  constructor(socket: Socket, head: Buffer, commonName: string) {
    super({ decodeStrings: false });
    this.#socket = socket;
    this.#rest = head;
    this.peer = peerName(socket);
    this.isSecure = 'encrypted' in socket;
    this.commonName = commonName;
    socket.pause();
    socket.on('data', (chunk: Buffer) => {
      this.#rest = chunk;
      this.#isWaiting = true;
      if (!receiving.take(this.#hearing, this.#handOn)) socket.pause();
    });
    socket.on('end', () => this.push(null));
    socket.on('close', () => this.destroy());
  }

  /** As sockets have them, for `node:http`. */
  setTimeout(ms: number, onTimeout: () => void): void {
    this.#socket.setTimeout(ms, onTimeout);
  }

  /** Does work for this connection when it is its turn. */
  inTurn(work: () => void): void {
    receiving.wait(this.#hearing, work);
  }

  destroySoon(): void {
    this.end(() => this.destroy());
  }

  override _read(): void {
    if (this.#rest.length > 0) this.#wait();
    else if (this.#socket.isPaused()) this.#socket.resume();
  }

  override _write(chunk: string | Uint8Array, encoding: BufferEncoding, done: () => void): void {
    this.#written(this.#socket.write(chunk, encoding), done);
  }

  override _writev(
    chunks: readonly { readonly chunk: string | Uint8Array; readonly encoding: BufferEncoding }[],
    done: () => void,
  ): void {
    let hasRoom = true;
    this.#socket.cork();
    for (const { chunk, encoding } of chunks) hasRoom = this.#socket.write(chunk, encoding);
    this.#socket.uncork();
    this.#written(hasRoom, done);
  }

  override _final(done: () => void): void {
    this.#socket.end(done);
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#socket.destroy();
    done(error);
  }

  #written(hasRoom: boolean, done: () => void): void {
    if (hasRoom || this.#socket.writableLength === 0) done();
    else this.#socket.once('drain', done);
  }

  /** One piece. `_read` is called when the next one is wanted. */
  readonly #handOn = (): void => {
    this.#isWaiting = false;
    if (this.destroyed) return;
    const piece = this.#rest.subarray(0, this.#nextPieceBytes());
    this.#rest = this.#rest.subarray(piece.length);
    const wantsMore = this.push(piece);
    if (!wantsMore || this.#rest.length > 0) this.#socket.pause();
  };

  #nextPieceBytes(): number {
    const { httpPieceBytesMin, httpPieceBytesMax } = limits;
    const isLong = this.#hearing.tookMs > PIECE_MS_MAX;
    this.#pieceBytes = isLong
      ? Math.max(this.#pieceBytes / 2, httpPieceBytesMin)
      : Math.min(this.#pieceBytes * 2, httpPieceBytesMax);
    return this.#pieceBytes;
  }

  #wait(): void {
    this.#socket.pause();
    if (this.#isWaiting) return;
    this.#isWaiting = true;
    receiving.wait(this.#hearing, this.#handOn);
  }
}

/** The connection that `node:http` was given for a request. */
export function connectionOf({ socket }: Pick<IncomingMessage, 'socket'>): HttpSocket {
  assert(socket instanceof HttpSocket, 'requests of clients come by connections of this kind');
  return socket;
}

/** Hands connections of clients to `node:http`. */
export function pacedBy(http: HttpServer): OnConnection {
  return (socket, head, commonName) => {
    http.emit('connection', new HttpSocket(socket, head, commonName));
  };
}
