/**
 * An outbound stream to a peer: a message queue, and the connection that the peer has dialed to
 * read it. Messages queued between two flushes are written in batches.
 *
 * The queue is bounded. If the connection fails or closes with unsent messages, the queue is
 * dropped and the peer is reported unreachable, so that Raft resends what it needs. `node:http`
 * writes the response headers; this class writes the body's chunks directly to the socket.
 */

import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { detached } from '../base/copy-pool.ts';
import { limits } from '../base/limits.ts';
import { hexId, type MemberId } from '../base/types.ts';
import type { Message } from '../raft/messages.ts';
import type { PeerStatus } from './context.ts';
import { type PeerContext, SOCKET_TIMEOUT_MS, writeTimeoutMs } from './context.ts';
import {
  AppendEncoder,
  type FrameEncoder,
  FrameWriter,
  MessageEncoder,
  messageBytesMax,
  type StreamKind,
} from './frames.ts';
import { headerOf, PROPOSAL_TERMS_HEADER } from './headers.ts';

/** The name that etcd's log lines use for each kind of stream. */
export const STREAM_NAMES: Readonly<Record<StreamKind, string>> = {
  message: 'stream Message',
  msgapp: 'stream MsgApp v2',
};

const HEARTBEAT_MS = SOCKET_TIMEOUT_MS / 3;
const HEARTBEAT_BYTES_MAX = 16;
/**
 * A write of up to this size to an idle socket is made without a callback, which saves a
 * `process.nextTick`. The callback would resume sending after backpressure, but so small a write
 * cannot fill the socket's buffer.
 */
const SHORT_WRITE_BYTES_MAX = 4096;
const CLOSED = 'connection closed by the remote';

interface Connection {
  readonly response: ServerResponse;
  readonly socket: Socket;
  readonly encoder: FrameEncoder;
  readonly checksProposalTerms: boolean;
  /** When the socket's unsent bytes began to wait, or last made progress. */
  progressMs: number;
}

function isEmptyAppend(message: Message | undefined): boolean {
  return message?.type === 'app' && message.entries.length === 0;
}

export class StreamWriter {
  readonly kind: StreamKind;
  readonly #context: PeerContext;
  readonly #peer: MemberId;
  readonly #status: PeerStatus;
  #queue: Message[] = [];
  #queuedBytes = 0;
  #connection: Connection | null = null;
  #heartbeatMs = 0;

  constructor(context: PeerContext, peer: MemberId, kind: StreamKind, status: PeerStatus) {
    this.kind = kind;
    this.#context = context;
    this.#peer = peer;
    this.#status = status;
  }

  /** Whether the stream has a writable socket. It turns false before the socket's 'close' event. */
  get isAttached(): boolean {
    return this.#connection?.socket.writable === true;
  }

  /**
   * Whether the peer promised, when it opened this connection, to drop proposals meant for another
   * term (`PROPOSAL_TERMS_HEADER`). If the socket has just closed, this method first reports the
   * failure, so that the caller does not forward a write to a dead leader.
   */
  checksProposalTerms(): boolean {
    if (this.#connection !== null && !this.isAttached) this.#fail('write', CLOSED);
    return this.#connection?.checksProposalTerms === true;
  }

  /** Takes over a stream request whose response headers, and no body, have been sent. */
  attach(response: ServerResponse, socket: Socket): void {
    const { clock, log, memberId } = this.#context;
    const encoder = this.kind === 'msgapp' ? new AppendEncoder() : new MessageEncoder();
    const now = clock.monotonic();
    const checksProposalTerms =
      headerOf(response.req.headers, PROPOSAL_TERMS_HEADER.toLowerCase()) === 'true';
    const connection = { response, socket, encoder, checksProposalTerms, progressMs: now };
    const isReplaced = this.#close();
    socket.setNoDelay(true);
    response.on('close', () => {
      if (connection === this.#connection) this.#fail('write', CLOSED);
    });
    this.#connection = connection;
    this.#heartbeatMs = now;
    log.info('set message encoder', {
      from: hexId(memberId),
      to: hexId(this.#peer),
      'stream-type': STREAM_NAMES[this.kind],
    });
    this.#status.activate();
    if (isReplaced) log.warn('closed TCP streaming connection with remote peer', this.#fields());
    log.info('established TCP streaming connection with remote peer', this.#fields());
  }

  /** Queues a message until `flush`. Returns false, and drops it, if the queue is full. */
  enqueue(message: Message): boolean {
    // A follower that is behind is sent an empty append for every batch of reads. Behind a long
    // transfer they would fill the queue, so each replaces the previous one.
    if (isEmptyAppend(message) && isEmptyAppend(this.#queue.at(-1))) {
      this.#queue[this.#queue.length - 1] = message;
      return true;
    }
    if (this.#queue.length >= limits.peerStreamQueueMax) return false;
    if (this.#queuedBytes >= limits.peerStreamQueueBytesMax) return false;
    this.#queue.push(message);
    this.#queuedBytes += messageBytesMax(message);
    return true;
  }

  tick(nowMs: number): void {
    const connection = this.#connection;
    if (connection === null) return;
    const unsentBytes = connection.socket.writableLength;
    const isWriting = unsentBytes > 0;
    if (isWriting && nowMs - connection.progressMs >= writeTimeoutMs(unsentBytes)) {
      this.#fail('write', 'i/o timeout');
      return;
    }
    if (nowMs - this.#heartbeatMs < HEARTBEAT_MS) return;
    this.#heartbeatMs = nowMs;
    // A write in flight already shows the peer that the connection is alive.
    if (isWriting) return;
    const frames = new FrameWriter(HEARTBEAT_BYTES_MAX);
    connection.encoder.heartbeat(frames);
    this.#write(connection, frames);
  }

  close(): void {
    if (!this.#close()) return;
    this.#context.log.warn('closed TCP streaming connection with remote peer', this.#fields());
  }

  /** Writes queued messages. It catches exceptions, because socket callbacks also call it. */
  flush(): void {
    if (this.#queue.length === 0) return;
    const onError = ({ message }: Error): void => this.#fail('write', message);
    this.#context.boundary.call('peers', () => this.#send(), onError);
  }

  #send(): void {
    const connection = this.#connection;
    if (connection === null) return;
    const queue = this.#queue;
    let taken = 0;
    while (taken < queue.length && connection.socket.writableLength < limits.peerSocketBytesMax) {
      taken = this.#writeBatch(connection, taken);
    }
    if (taken === queue.length) {
      this.#queue = [];
      this.#queuedBytes = 0;
      return;
    }
    for (const message of queue.splice(0, taken)) this.#queuedBytes -= messageBytesMax(message);
  }

  /** Writes one batch, starting at queue index `first`. Returns the index after the batch. */
  #writeBatch(connection: Connection, first: number): number {
    let next = first;
    let bytes = 0;
    while (next < this.#queue.length && bytes < limits.peerWriteBytes) {
      bytes += messageBytesMax(this.#queue[next++] as Message);
    }
    const frames = new FrameWriter(bytes);
    for (let at = first; at < next; at++) {
      connection.encoder.encode(this.#queue[at] as Message, frames);
    }
    this.#write(connection, frames);
    return next;
  }

  #write(connection: Connection, frames: FrameWriter): void {
    const { clock, observer } = this.#context;
    const { socket } = connection;
    observer.sent(this.#peer, frames.bytes);
    const chunk = frames.finish();
    const mustWait = socket.writableLength > 0;
    if (!mustWait) connection.progressMs = clock.monotonic();
    if (!mustWait && chunk.length <= SHORT_WRITE_BYTES_MAX) {
      socket.write(chunk);
      return;
    }
    socket.write(mustWait ? detached(chunk) : chunk, () => {
      connection.progressMs = clock.monotonic();
      if (connection === this.#connection) this.flush();
    });
  }

  #fail(action: string, reason: string): void {
    const { log, observer } = this.#context;
    const source = STREAM_NAMES[this.kind];
    this.#status.deactivate({ action, source, reason });
    observer.sendFailed(this.#peer);
    // Even completed writes may not have arrived, so report the peer as unreachable.
    if (!this.#close()) return;
    this.#context.unreachable(this.#peer);
    log.warn('lost TCP streaming connection with remote peer', this.#fields());
  }

  /** Closes the connection and drops the queue. Returns false if there was no connection. */
  #close(): boolean {
    const connection = this.#connection;
    if (connection === null) return false;
    this.#connection = null;
    const isWriting = connection.socket.writableLength > 0;
    if (this.#queue.length > 0 || isWriting) this.#context.unreachable(this.#peer);
    this.#queue = [];
    this.#queuedBytes = 0;
    // End the body cleanly, unless writes are pending on a possibly stalled socket.
    if (isWriting) connection.socket.destroy();
    else connection.response.end();
    return true;
  }

  #fields() {
    return {
      'stream-writer-type': STREAM_NAMES[this.kind],
      'local-member-id': hexId(this.#context.memberId),
      'remote-peer-id': hexId(this.#peer),
    };
  }
}
