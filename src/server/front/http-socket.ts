/**
 * Wraps a client's socket for `node:http`, and feeds the parser small chunks through the fair queue
 * that all connections share. The chunk size adapts to how long the previous chunk took.
 *
 * Safety: Node's parser cannot be interrupted within a chunk, and a body that `Transfer-Encoding`
 * splits into single bytes takes a thousand times longer to parse than the same body sent whole.
 */

import type { Server as HttpServer, IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { assert } from '../../base/assert.ts';
import {
  CallAccount,
  ConnectionAccount,
  type ResponseMemory,
} from '../../base/flow/response-memory.ts';
import { limits } from '../../base/limits.ts';
import { peerName } from '../../h2/peer-name.ts';
import { fairQueue, systemClock } from '../../platform/clock.ts';
import type { OnConnection } from './listener.ts';

/** If a chunk takes longer than this to process, the chunk size is halved. */
const CHUNK_MS_MAX = 0.25;
const SLICE_BYTES_MAX = 256 * 1024;
const NO_INPUT = Buffer.alloc(0);

/**
 * The corked sockets, whose responses are sent together at the end of this event loop iteration. It
 * is `null` until the iteration's first response. Waking the clients once, instead of after each
 * request, saves a third of the cost of a small read.
 */
let gathered: Socket[] | null = null;

function gather(socket: Socket): void {
  if (gathered === null) {
    // The first response is sent at once, so that batching adds no latency for a single client.
    gathered = [];
    systemClock.defer(sendGathered);
  } else {
    socket.cork();
    gathered.push(socket);
  }
}

function sendGathered(): void {
  const sockets = gathered ?? [];
  gathered = null;
  for (const socket of sockets) socket.uncork();
}

export class HttpSocket extends Duplex {
  /** The client's `host:port`. */
  readonly peer: string;
  readonly isSecure: boolean;
  /** The common name of the client's certificate if it identifies a user, otherwise ''. */
  readonly commonName: string;
  /** Always false, because HTTP/1.1 has no flow-control window of its own. */
  readonly isWindowClosed = false;
  readonly #account: ConnectionAccount;
  readonly #socket: Socket;
  /** Bytes received and not yet passed to the parser. The socket is paused while any remain. */
  #rest: Buffer;
  readonly #flow = fairQueue.createFlow();
  #chunkBytes: number = limits.httpChunkBytesMin;
  #isWaiting = false;
  /** The input is 'ending' from the client's half-close until the parser has read all of it. */
  #input: 'open' | 'ending' | 'ended' = 'open';
  #onHalfClose: (() => void) | null = null;
  /**
   * Called once the client has half-closed and the parser has read all input. The default signals
   * EOF, upon which `node:http` closes the connection, even if a response is still due.
   */
  onInputEnd = (): void => void this.push(null);

  /** `head` holds the bytes already read from the socket. */
  constructor(socket: Socket, head: Buffer, commonName: string, responses: ResponseMemory) {
    super({ decodeStrings: false });
    this.#socket = socket;
    this.#rest = head;
    this.peer = peerName(socket);
    this.isSecure = 'encrypted' in socket;
    this.commonName = commonName;
    this.#account = new ConnectionAccount(responses, this);
    socket.pause();
    socket.on('data', (chunk: Buffer) => {
      this.#rest = chunk;
      this.#isWaiting = true;
      if (!fairQueue.take(this.#flow, this.#pushChunk)) socket.pause();
    });
    socket.allowHalfOpen = true;
    socket.on('end', () => this.#onEnd());
    socket.on('close', () => {
      this.#account.close();
      this.destroy();
    });
  }

  newAccount(path: string): CallAccount {
    return new CallAccount(this.#account, this, path);
  }

  reset(): void {
    this.#socket.destroy();
    this.destroy();
  }

  /** `node:http` expects its sockets to have this `net.Socket` method. */
  setTimeout(ms: number, onTimeout?: () => void): void {
    // Once the client has half-closed, only the listener's timeout closes a socket whose writes
    // never complete. `ws` would clear that timeout when it takes over the connection.
    if (ms === 0 && this.#socket.readableEnded) return;
    this.#socket.setTimeout(ms, onTimeout);
  }

  whenHalfClosed(fn: () => void): void {
    if (this.#input === 'open') this.#onHalfClose = fn;
    else fn();
  }

  /** Runs `work` when this connection next gets time in the queue that all connections share. */
  inTurn(work: () => void): void {
    fairQueue.wait(this.#flow, work);
  }

  destroySoon(): void {
    this.end(() => this.destroy());
  }

  override _read(): void {
    if (this.#rest.length > 0) this.#wait();
    else if (this.#socket.isPaused()) this.#socket.resume();
  }

  override _write(chunk: string | Uint8Array, encoding: BufferEncoding, done: () => void): void {
    if (chunk.length > limits.socketBufferBytes) return this._writev([{ chunk, encoding }], done);
    this.#gather();
    this.#written(this.#socket.write(chunk, encoding), done);
  }

  override _writev(
    chunks: readonly { readonly chunk: string | Uint8Array; readonly encoding: BufferEncoding }[],
    done: () => void,
  ): void {
    const bytes = chunks.reduce((sum, { chunk }) => sum + chunk.length, 0);
    if (bytes > limits.socketBufferBytes) {
      const buffers = chunks.map(({ chunk, encoding }) =>
        typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk,
      );
      return this.#writeInSlices(buffers.reverse(), done);
    }
    let canWrite = true;
    this.#gather();
    this.#socket.cork();
    for (const { chunk, encoding } of chunks) canWrite = this.#socket.write(chunk, encoding);
    this.#socket.uncork();
    this.#written(canWrite, done);
  }

  /**
   * Writes the buffers of `stack`, last element first, a limited number of bytes at a time. The
   * writes are kept small because TLS copies all that it is given, and because only a completed
   * write shows that the client is still reading.
   */
  #writeInSlices(stack: Uint8Array[], done: () => void): void {
    const next = (error?: Error | null): void => {
      this.#account.setBackedUp(false);
      this.#account.noteProgress();
      if (error) this.destroy();
      else if (stack.length === 0) done();
      else this.#writeInSlices(stack, done);
    };
    let left = Math.min(this.#account.memory.socketBytesMax, SLICE_BYTES_MAX);
    this.#socket.cork();
    for (let bytes = stack.pop(); bytes !== undefined; bytes = left > 0 ? stack.pop() : undefined) {
      const slice = bytes.subarray(0, left);
      if (bytes.length > left) stack.push(bytes.subarray(left));
      left -= slice.length;
      this.#socket.write(slice, left === 0 || stack.length === 0 ? next : undefined);
    }
    this.#socket.uncork();
    this.#account.setBackedUp(this.#socket.writableLength > 0);
  }

  override _final(done: () => void): void {
    this.#socket.end(done);
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    // Send any corked response first. `node:http` considers it sent already, and may be closing the
    // connection as idle.
    while (this.#socket.writableCorked > 0) this.#socket.uncork();
    // `node:http` also considers a large response sent while its last bytes wait for space in the
    // kernel's buffer. Let those bytes drain before the socket is closed.
    if (
      this.#socket.writableLength > 0 &&
      this.writableLength === 0 &&
      this.#account.isResponding
    ) {
      this.#socket.setTimeout(limits.halfClosedIdleMsMax, () => this.#socket.destroy());
      this.#socket.destroySoon();
    } else this.#socket.destroy();
    done(error);
  }

  #onEnd(): void {
    this.#input = 'ending';
    this.#onHalfClose?.();
    const check = (): void => {
      const isTaken = this.#rest.length === 0 && this.readableLength === 0 && !this.isPaused();
      if (this.#input === 'ended' || !isTaken || this.destroyed) return;
      this.#input = 'ended';
      this.onInputEnd();
    };
    // This 'data' listener is added after the parser's, so it runs once a chunk has been parsed.
    this.on('data', check).on('resume', check);
    check();
  }

  /**
   * Delays a response so that it is sent together with those of other sockets. This applies only to
   * responses written synchronously while the request is parsed, because asynchronous responses
   * already complete in batches.
   */
  #gather(): void {
    if (this.#flow.asked !== null) gather(this.#socket);
  }

  #written(canWrite: boolean, done: () => void): void {
    if (canWrite || this.#socket.writableLength === 0) done();
    else this.#socket.once('drain', done);
  }

  /** Pushes one chunk to the parser. The stream calls `_read` when it wants the next. */
  readonly #pushChunk = (): void => {
    this.#isWaiting = false;
    if (this.destroyed) return;
    const slice = this.#rest.subarray(0, this.#nextChunkBytes());
    // Use `NO_INPUT`, because an empty subarray would keep the whole chunk in memory for as long as
    // the connection is idle.
    this.#rest = slice.length < this.#rest.length ? this.#rest.subarray(slice.length) : NO_INPUT;
    const wantsMore = this.push(slice);
    if (!wantsMore || this.#rest.length > 0) this.#socket.pause();
  };

  #nextChunkBytes(): number {
    const { httpChunkBytesMin, httpChunkBytesMax } = limits;
    const isLong = this.#flow.lastSliceMs > CHUNK_MS_MAX;
    this.#chunkBytes = isLong
      ? Math.max(this.#chunkBytes / 2, httpChunkBytesMin)
      : Math.min(this.#chunkBytes * 2, httpChunkBytesMax);
    return this.#chunkBytes;
  }

  #wait(): void {
    this.#socket.pause();
    if (this.#isWaiting) return;
    this.#isWaiting = true;
    fairQueue.wait(this.#flow, this.#pushChunk);
  }
}

export function connectionOf({ socket }: Pick<IncomingMessage, 'socket'>): HttpSocket {
  assert(socket instanceof HttpSocket, 'requests of clients come by connections of this kind');
  return socket;
}

export function pacedBy(http: HttpServer, responses: ResponseMemory): OnConnection {
  return (socket, head, commonName) => {
    http.emit('connection', new HttpSocket(socket, head, commonName, responses));
  };
}
