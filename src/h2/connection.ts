/**
 * The server side of an HTTP/2 connection: preface, settings, streams, flow control and shutdown.
 * Frames are handled as they are parsed, and the resulting output is batched into one write.
 *
 * Invariants: a stream is in `#streams` from its HEADERS frame until both sides have closed it or
 * one has reset it. A connection error sends GOAWAY with the matching code and closes the
 * connection. `limits.h2*` and the memory budgets bound all memory that a peer can make us hold.
 *
 * The connection has no timers, so its owner must call `tick`. It is independent of the services.
 */

import type { Flow } from '../base/flow/fair-queue.ts';
import { ConnectionAccount } from '../base/flow/response-memory.ts';
import { streamCount } from '../base/flow/stream-count.ts';
import { afterPromises } from '../base/host.ts';
import { limits } from '../base/limits.ts';
import { BandwidthPings } from './bandwidth-pings.ts';
import { FrameReader, type FrameSink } from './frame-reader.ts';
import {
  CLIENT_PREFACE,
  ConnectionError,
  ErrorCode,
  Flag,
  FRAME_BYTES_DEFAULT,
  FrameType,
  frameSizeError,
  protocolError,
  Setting,
  STREAM_ID_MAX,
  WINDOW_BYTES_DEFAULT,
  WINDOW_BYTES_MAX,
} from './frames.ts';
import { HeadDecoder } from './head-decoder.ts';
import { HeaderBlock } from './header-block.ts';
import { ResponseEncoder } from './hpack-encoder.ts';
import { IdleMonitor, PingPolicy } from './keepalive.ts';
import type { Http2Connection, Http2Options, Http2Socket } from './options.ts';
import { Output } from './output.ts';
import { peerName } from './peer-name.ts';
import type { CallHead, PlainHead, RefusedHead } from './request-head.ts';
import { parseSettings } from './settings.ts';
import { percentEncode } from './status-text.ts';
import { Stream, type StreamHost } from './stream.ts';
import { TokenBucket } from './token-bucket.ts';

export type { Http2Connection, Http2Options } from './options.ts';

/**
 * Starts serving a connection. `head` holds the bytes already read from the socket. `commonName`
 * comes from the client's certificate, and is '' if there is none or it is not used for auth.
 */
export function serveHttp2(
  socket: Http2Socket,
  options: Http2Options,
  head: Uint8Array,
  commonName = '',
): Http2Connection {
  return new Connection(socket, options, head, commonName);
}

/** The payload of the PING sent between the two GOAWAY frames of a graceful shutdown. */
const DRAIN_PING = Buffer.from('drained?', 'latin1');
const ALIVE_PING = Buffer.from('alive???', 'latin1');
/** The most frames parsed in one `fairQueue` time slice. One socket chunk may hold 2 000 calls. */
const FRAMES_PER_TURN = 1000;
/** The most frames parsed in one time slice while other connections wait to parse their input. */
const FRAMES_WHEN_CONTENDED = 64;
/** A time slice ends after decompressing this much, since gzip can expand 1 KiB to 1 MiB. */
const DECOMPRESSED_BYTES_PER_TURN = 1024 * 1024;
/**
 * How many reset streams are remembered, so that their late DATA frames can be ignored. DATA on an
 * older reset stream gets another RST_STREAM.
 */
const RESET_IDS_MAX = 256;
const STREAMS_UNLIMITED = 0xffffffff;

/**
 * A stream with at most this much to send keeps its place until it is done. If all took turns, the
 * client would need memory for a part of each message at once.
 */
const WHOLE_BYTES_MAX = 2 * 1024 * 1024;

class Connection implements Http2Connection, StreamHost, FrameSink {
  readonly peer: string;
  readonly commonName: string;
  readonly output: Output;
  readonly account: ConnectionAccount;
  readonly encoder = new ResponseEncoder();
  readonly messageBytesMax: number;
  readonly callBufferedBytesMax: number;
  sendWindow: number = WINDOW_BYTES_DEFAULT;
  streamWindow: number = WINDOW_BYTES_DEFAULT;
  turnBytes: number = limits.h2SendBufferBytesMax;
  peerFrameBytesMax: number = FRAME_BYTES_DEFAULT;
  decompressedBytes = 0;

  /** The streams that this side has reset most recently. */
  readonly #resetIds = new Set<number>();
  readonly #socket: Http2Socket;
  readonly #options: Http2Options;
  readonly #reader = new FrameReader(this);
  readonly #heads: HeadDecoder;
  readonly #pings: PingPolicy;
  readonly #bandwidthPings: BandwidthPings;
  readonly #idle: IdleMonitor;
  readonly #flow: Flow;
  readonly #resetLimit: TokenBucket;
  readonly #streamsMax: number;
  readonly #streams = new Map<number, Stream>();
  /**
   * Streams that wait for the connection's flow-control window, for room in its send buffer, or for
   * the next event loop iteration, oldest first.
   */
  readonly #connectionBlocked = new Set<Stream>();
  /**
   * Blocked streams with little to send. They are served before `#connectionBlocked`, so that a
   * large range response does not delay a lease renewal.
   */
  readonly #short = new Set<Stream>();
  /**
   * Streams that have run out of their own window. A WINDOW_UPDATE does not remove a stream from
   * this set. All are retried when SETTINGS raises the initial window size.
   */
  readonly #windowBlocked = new Set<Stream>();
  /** Streams whose response finished before the request did. The next flush closes them. */
  #finishedEarly: Stream[] = [];
  #prefaceBytes = 0;
  #established = false;
  #block: HeaderBlock | null = null;
  #lastStreamId = 0;
  #receiveWindow: number = limits.h2ConnectionWindowBytes;
  #uncredited = 0;
  #deadlines = 0;
  /** 'draining' follows the first GOAWAY and 'refusing' the final one. 'closing' only flushes. */
  #phase: 'open' | 'draining' | 'refusing' | 'closing' | 'closed' = 'open';
  /** The deadline of the 'draining' or 'closing' phase, or in 'open' that of the first SETTINGS. */
  #phaseEndsMs: number;
  #readingPaused = false;
  /** True while received data waits in `fairQueue` to be parsed. */
  #hasQueuedInput = false;
  #awaitsTurn = false;

  constructor(socket: Http2Socket, options: Http2Options, head: Uint8Array, commonName: string) {
    const nowMs = options.monotonic();
    this.#socket = socket;
    this.#options = options;
    this.messageBytesMax = options.messageBytesMax;
    this.callBufferedBytesMax = options.callBufferedBytesMax;
    this.peer = peerName(socket);
    this.commonName = commonName;
    this.account = new ConnectionAccount(options.responses, this);
    // Flush after pending promise callbacks, so that their responses share the write.
    this.output = new Output(socket, this.account, () => afterPromises(this.#flush));
    this.#pings = new PingPolicy(options.keepalive.minTimeMs);
    this.#bandwidthPings = new BandwidthPings(this.output);
    this.#idle = new IdleMonitor(options.keepalive, nowMs);
    this.#streamsMax = Math.min(options.maxConcurrentStreams, limits.h2StreamsMax);
    this.#heads = new HeadDecoder(options.headerBytesMax);
    this.#resetLimit = new TokenBucket(limits.h2ResetsBurstMax, limits.h2ResetsPerSecondMax, nowMs);
    this.#phaseEndsMs = nowMs + limits.h2EstablishTimeoutMs;
    this.#flow = options.fairQueue.createFlow();
    this.#sendServerPreface();
    socket.on('data', (chunk: Buffer) => this.#onData(chunk));
    socket.on('drain', () => this.#onDrain());
    // Thousands of peers may disconnect at once. Keep Node from closing the socket on EOF, so that
    // `#onEnd` can close it through the fair queue.
    socket.allowHalfOpen = true;
    socket.on('end', () => this.#onEnd());
    socket.on('error', () => this.destroy());
    socket.on('close', () => this.#onClosed());
    socket.resume();
    if (head.length > 0) {
      this.#onData(Buffer.from(head.buffer, head.byteOffset, head.byteLength));
    }
  }

  get streamCount(): number {
    return this.#streams.size;
  }

  goaway(): void {
    if (this.#phase !== 'open') return;
    this.#enter('draining', limits.h2DrainTimeoutMs);
    this.output.goaway(STREAM_ID_MAX, ErrorCode.NO_ERROR, 'server_stop');
    this.output.ping(0, DRAIN_PING);
  }

  destroy(): void {
    if (this.#phase === 'closed') return;
    this.#socket.destroy();
    this.#onClosed();
  }

  tick(nowMs: number): void {
    if (this.#phase === 'closing' || (this.#phase === 'open' && !this.#established)) {
      // Wait for responses in flight: closing the socket would discard the kernel's unsent bytes.
      if (nowMs >= this.#phaseEndsMs && !this.account.isResponding) this.destroy();
      return;
    }
    if (this.#phase === 'closed') return;
    this.#bandwidthPings.release();
    if (this.#deadlines > 0) this.#expire(nowMs);
    if (this.#phase === 'draining' && nowMs >= this.#phaseEndsMs) this.#sendFinalGoaway();
    const action = this.#idle.tick(nowMs);
    if (action === 'ping') this.output.ping(0, ALIVE_PING);
    else if (action === 'dead') this.destroy();
  }

  // --- StreamHost ---

  get congested(): boolean {
    return this.output.exceeds(this.account.memory.socketBytesMax);
  }

  callWeight(path: string): number {
    return this.#options.callWeight?.(path) ?? 1;
  }

  onResponseFrame(): void {
    this.#pings.noteResponse();
  }

  awaitConnection(stream: Stream): void {
    this.#connectionBlocked.add(stream);
    if (stream.bufferedBytes <= limits.smallResponseBytesMax) this.#short.add(stream);
    this.#awaitTurn();
  }

  awaitStreamWindow(stream: Stream): void {
    this.#connectionBlocked.delete(stream);
    this.#windowBlocked.add(stream);
  }

  onDrained(stream: Stream): void {
    this.#connectionBlocked.delete(stream);
  }

  onFinished(stream: Stream): void {
    if (stream.remoteClosed) this.#remove(stream);
    else this.#finishedEarly.push(stream);
  }

  onReset(stream: Stream, code: ErrorCode): void {
    this.#sendReset(stream.id, code);
    this.#abandon(stream);
    this.#chargeResetBudget();
  }

  // --- frames ---

  get closed(): boolean {
    return this.#phase === 'closing' || this.#phase === 'closed';
  }

  get mustYield(): boolean {
    return this.decompressedBytes >= DECOMPRESSED_BYTES_PER_TURN;
  }

  onFrame(
    type: number,
    flags: number,
    streamId: number,
    chunk: Buffer,
    start: number,
    end: number,
  ): void {
    if (this.#block !== null && type !== FrameType.CONTINUATION) {
      throw protocolError('a header block must not be interrupted');
    }
    if (!this.#established && type !== FrameType.SETTINGS) {
      throw protocolError('settings must come first');
    }
    switch (type) {
      case FrameType.DATA:
        return this.#onDataFrame(flags, streamId, chunk, start, end);
      case FrameType.HEADERS:
        return this.#onHeaders(flags, streamId, chunk, start, end);
      case FrameType.PRIORITY:
        return this.#onPriority(streamId, chunk, start, end);
      case FrameType.RST_STREAM:
        return this.#onResetFrame(streamId, end - start);
      case FrameType.SETTINGS:
        return this.#onSettings(flags, streamId, chunk, start, end);
      case FrameType.PUSH_PROMISE:
        throw protocolError('a client must not push');
      case FrameType.PING:
        return this.#onPing(flags, streamId, chunk, start, end);
      case FrameType.GOAWAY:
        if (streamId !== 0) throw protocolError('GOAWAY on a stream');
        if (end - start < 8) throw frameSizeError('GOAWAY');
        return;
      case FrameType.WINDOW_UPDATE:
        return this.#onWindowUpdate(streamId, chunk, start, end);
      case FrameType.CONTINUATION:
        return this.#onContinuation(flags, streamId, chunk.subarray(start, end));
      default:
    }
  }

  #onDataFrame(flags: number, streamId: number, chunk: Buffer, start: number, end: number): void {
    if (streamId === 0) throw protocolError('DATA without a stream');
    const bytes = end - start;
    this.#receiveWindow -= bytes;
    if (this.#receiveWindow < 0) {
      throw new ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, 'connection window exceeded');
    }
    // Replenish the connection window on receipt, so that a slow call cannot block the others.
    this.#uncredited += bytes;
    if (this.#uncredited >= limits.h2ConnectionWindowBytes / 2) this.#replenishWindow();
    const padding = (flags & Flag.PADDED) === 0 ? -1 : paddingBytes(chunk, start, end);
    const stream = this.#streams.get(streamId);
    if (stream === undefined) {
      if (isIdle(streamId, this.#lastStreamId)) throw protocolError('DATA on an idle stream');
      // The peer may have sent this frame before it saw our reset (RFC 9113, 5.1).
      if (!this.#resetIds.has(streamId)) this.#sendReset(streamId, ErrorCode.STREAM_CLOSED);
      return;
    }
    const last = (flags & Flag.END_STREAM) !== 0;
    if (padding < 0) stream.receive(chunk, start, end, bytes, last);
    else stream.receive(chunk, start + 1, end - padding, bytes, last);
  }

  #sendReset(streamId: number, code: ErrorCode): void {
    this.output.reset(streamId, code);
    this.#resetIds.add(streamId);
    if (this.#resetIds.size <= RESET_IDS_MAX) return;
    const [oldest = 0] = this.#resetIds;
    this.#resetIds.delete(oldest);
  }

  #replenishWindow(): void {
    this.output.windowUpdate(0, this.#uncredited);
    this.#receiveWindow += this.#uncredited;
    this.#uncredited = 0;
  }

  #onHeaders(flags: number, streamId: number, chunk: Buffer, start: number, end: number): void {
    if (streamId === 0) throw protocolError('HEADERS without a stream');
    let from = start;
    let to = end;
    if ((flags & Flag.PADDED) !== 0) {
      to -= paddingBytes(chunk, start, end);
      from += 1;
    }
    if ((flags & Flag.PRIORITY) !== 0) {
      from += 5;
      if (from <= to) checkDependency(streamId, chunk, from - 5);
    }
    if (from > to) throw protocolError('malformed HEADERS');
    const endStream = (flags & Flag.END_STREAM) !== 0;
    if ((flags & Flag.END_HEADERS) !== 0) {
      this.#onHeaderBlock(streamId, endStream, chunk, from, to);
    } else {
      this.#block = new HeaderBlock(streamId, endStream);
      this.#block.add(chunk.subarray(from, to));
    }
  }

  #onContinuation(flags: number, streamId: number, part: Buffer): void {
    const block = this.#block;
    if (block === null || block.streamId !== streamId) {
      throw protocolError('CONTINUATION without HEADERS');
    }
    block.add(part);
    if ((flags & Flag.END_HEADERS) === 0) return;
    this.#block = null;
    const joined = block.joined();
    this.#onHeaderBlock(streamId, block.endStream, joined, 0, joined.length);
  }

  #onHeaderBlock(
    streamId: number,
    endStream: boolean,
    chunk: Buffer,
    start: number,
    end: number,
  ): void {
    const head = this.#heads.decode(chunk, start, end);
    const open = this.#streams.get(streamId);
    if (open !== undefined && endStream && !open.remoteClosed) return open.halfClose();
    if (streamId % 2 === 0 || streamId <= this.#lastStreamId) {
      throw protocolError(`received an illegal stream id: ${streamId}`);
    }
    this.#lastStreamId = streamId;
    if (this.#phase === 'refusing') return;
    const { size } = this.#streams;
    const isCrowded = streamCount.isFull && size >= limits.h2StreamsMin;
    if (size >= this.#streamsMax || isCrowded) {
      this.#refuseStream(streamId, ErrorCode.REFUSED_STREAM);
    } else if (head.kind === 'call') {
      this.#open(streamId, head, endStream);
    } else if (head.kind === 'refused') {
      this.#refuse(streamId, head, endStream);
    } else if (head.kind === 'plain') {
      if (this.#options.onPlain === undefined) this.#refuse(streamId, head.refusal, endStream);
      else this.#open(streamId, head, endStream);
    } else {
      this.#refuseStream(streamId, head.error);
    }
  }

  /** Resets a stream that is not in `#streams`. */
  #refuseStream(streamId: number, code: ErrorCode): void {
    this.#sendReset(streamId, code);
    this.#chargeResetBudget();
  }

  #open(streamId: number, head: CallHead | PlainHead, endStream: boolean): void {
    const stream = new Stream(this, streamId, head, endStream);
    this.#streams.set(streamId, stream);
    streamCount.weight += stream.weight;
    if (stream.timeoutMs !== null) {
      stream.deadlineMs = this.#options.monotonic() + stream.timeoutMs;
      this.#deadlines++;
    }
    if (head.kind === 'call') this.#options.onCall(stream);
    else this.#options.onPlain?.(stream);
    if (endStream) stream.halfClose();
  }

  #refuse(streamId: number, head: RefusedHead, endStream: boolean): void {
    const block = this.encoder.fields([
      [':status', String(head.httpStatus)],
      ['content-type', head.responseType],
      ['grpc-status', String(head.code)],
      ['grpc-message', percentEncode(head.message)],
    ]);
    this.onResponseFrame();
    this.output.headers(streamId, block, true);
    if (!endStream) this.#sendReset(streamId, ErrorCode.NO_ERROR);
  }

  #onPriority(streamId: number, chunk: Buffer, start: number, end: number): void {
    if (streamId === 0) throw protocolError('PRIORITY without a stream');
    if (end - start !== 5) throw frameSizeError('PRIORITY');
    checkDependency(streamId, chunk, start);
  }

  #onResetFrame(streamId: number, bytes: number): void {
    if (bytes !== 4) throw frameSizeError('RST_STREAM');
    if (isIdle(streamId, this.#lastStreamId)) throw protocolError('RST_STREAM on an idle stream');
    const stream = this.#streams.get(streamId);
    if (stream === undefined) return;
    this.#abandon(stream);
    this.#chargeResetBudget();
  }

  #onSettings(flags: number, streamId: number, chunk: Buffer, start: number, end: number): void {
    if (streamId !== 0) throw protocolError('SETTINGS on a stream');
    if ((flags & Flag.ACK) !== 0) {
      if (end > start) throw frameSizeError('SETTINGS acknowledgement');
      if (!this.#established) throw protocolError('settings must come first');
      return;
    }
    const settings = parseSettings(chunk, start, end);
    this.#established = true;
    this.#chargeResetBudget();
    if (settings.headerTableBytes !== null) {
      this.encoder.setTableBytesMax(settings.headerTableBytes);
    }
    if (settings.frameBytesMax !== null) {
      // Never exceed the default frame size: larger frames only add head-of-line blocking.
      this.peerFrameBytesMax = Math.min(settings.frameBytesMax, FRAME_BYTES_DEFAULT);
    }
    this.output.settingsAck();
    if (settings.initialWindow !== null) this.#setStreamWindow(settings.initialWindow);
  }

  /**
   * Applies SETTINGS_INITIAL_WINDOW_SIZE. The windows of open streams shift by the difference and
   * may become negative (RFC 9113, 6.9.2). They are stored relative to `streamWindow`, so that a
   * change need not visit up to 200 000 streams.
   *
   * As in etcd, a stream window that overflows this way is not a connection error.
   */
  #setStreamWindow(bytes: number): void {
    const hasGrown = bytes > this.streamWindow;
    this.streamWindow = bytes;
    if (!hasGrown || this.#windowBlocked.size === 0) return;
    for (const stream of this.#windowBlocked) this.#connectionBlocked.add(stream);
    this.#windowBlocked.clear();
    this.#pumpNextTurn();
  }

  #onPing(flags: number, streamId: number, chunk: Buffer, start: number, end: number): void {
    if (streamId !== 0) throw protocolError('PING on a stream');
    if (end - start !== 8) throw frameSizeError('PING');
    const data = chunk.subarray(start, end);
    if ((flags & Flag.ACK) !== 0) {
      if (this.#phase === 'draining' && DRAIN_PING.equals(data)) this.#sendFinalGoaway();
      return;
    }
    this.#bandwidthPings.acknowledge(data);
    if (!this.#pings.admit(this.#options.monotonic(), this.#streams.size)) {
      throw new ConnectionError(ErrorCode.ENHANCE_YOUR_CALM, 'too_many_pings');
    }
  }

  #onWindowUpdate(streamId: number, chunk: Buffer, start: number, end: number): void {
    if (end - start !== 4) throw frameSizeError('WINDOW_UPDATE');
    const increment = chunk.readUInt32BE(start) & WINDOW_BYTES_MAX;
    if (streamId === 0) {
      this.sendWindow += increment;
      if (increment === 0) throw protocolError('WINDOW_UPDATE of 0');
      if (this.sendWindow > WINDOW_BYTES_MAX) {
        throw new ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, 'connection window overflow');
      }
      this.account.noteProgress();
      this.#pumpWaiting();
      return;
    }
    if (isIdle(streamId, this.#lastStreamId)) {
      throw protocolError('WINDOW_UPDATE on an idle stream');
    }
    const stream = this.#streams.get(streamId);
    if (stream === undefined) {
      // As in etcd, a zero increment is an error even on a closed stream.
      if (increment === 0) this.#refuseStream(streamId, ErrorCode.PROTOCOL_ERROR);
      return;
    }
    stream.credit += increment;
    if (increment === 0) this.onReset(stream, ErrorCode.PROTOCOL_ERROR);
    else if (stream.sendWindow > WINDOW_BYTES_MAX) {
      this.onReset(stream, ErrorCode.FLOW_CONTROL_ERROR);
    } else stream.pump();
  }

  // --- streams ---

  #remove(stream: Stream): void {
    if (!this.#streams.delete(stream.id)) return;
    streamCount.weight -= stream.weight;
    this.#connectionBlocked.delete(stream);
    this.#short.delete(stream);
    this.#windowBlocked.delete(stream);
    if (stream.timeoutMs !== null) this.#deadlines--;
    if (this.#phase === 'refusing' && this.#streams.size === 0) this.#close();
  }

  #abandon(stream: Stream): void {
    this.#remove(stream);
    stream.abandon();
  }

  #expire(nowMs: number): void {
    for (const stream of [...this.#streams.values()]) {
      if (nowMs < stream.deadlineMs) continue;
      this.#sendReset(stream.id, ErrorCode.CANCEL);
      this.#abandon(stream);
    }
  }

  /** Lets the blocked streams send, in order, until the connection is blocked again. */
  #pumpWaiting(): void {
    for (const streams of [this.#short, this.#connectionBlocked]) {
      for (const stream of streams) {
        if (this.sendWindow <= 0 || this.congested || this.#awaitTurn()) return;
        this.#short.delete(stream);
        if (stream.bufferedBytes > WHOLE_BYTES_MAX) this.#connectionBlocked.delete(stream);
        stream.pump();
      }
    }
  }

  /**
   * If `turnBytes` is spent, defers sending to the next event loop iteration and returns true.
   * Without this budget, a large response to a fast reader would block the event loop.
   */
  #awaitTurn(): boolean {
    if (this.turnBytes > 0) return false;
    this.#pumpNextTurn();
    return true;
  }

  #pumpNextTurn(): void {
    if (this.#awaitsTurn) return;
    this.#awaitsTurn = true;
    this.#options.defer(() => {
      this.#awaitsTurn = false;
      this.turnBytes = limits.h2SendBufferBytesMax;
      this.#pumpWaiting();
    });
  }

  /** Rate-limits resets and SETTINGS, which are cheap to send but costly to handle. */
  #chargeResetBudget(): void {
    if (this.closed || this.#resetLimit.take(this.#options.monotonic())) return;
    this.#fail(ErrorCode.ENHANCE_YOUR_CALM, 'too many resets');
  }

  // --- socket ---

  #sendServerPreface(): void {
    const { maxConcurrentStreams, headerBytesMax } = this.#options;
    const settings: [number, number][] = [
      [Setting.INITIAL_WINDOW_SIZE, limits.h2InitialWindowBytes],
      [Setting.MAX_HEADER_LIST_SIZE, headerBytesMax],
    ];
    if (maxConcurrentStreams < STREAMS_UNLIMITED) {
      settings.push([Setting.MAX_CONCURRENT_STREAMS, maxConcurrentStreams]);
    }
    this.output.settings(settings);
    this.output.windowUpdate(0, limits.h2ConnectionWindowBytes - WINDOW_BYTES_DEFAULT);
  }

  #onData(chunk: Buffer): void {
    if (this.closed) return;
    const { fairQueue } = this.#options;
    if (!fairQueue.take(this.#flow, () => this.#processChunk(chunk))) this.#pauseForQueue();
  }

  #processChunk(chunk: Buffer): void {
    const rest = this.closed ? null : this.#read(chunk);
    if (rest !== null) {
      this.#pauseForQueue();
      this.#options.fairQueue.wait(this.#flow, () => this.#processChunk(rest));
    } else if (this.#hasQueuedInput) {
      this.#hasQueuedInput = false;
      if (!this.#readingPaused) this.#socket.resume();
    }
  }

  /** Pauses the socket, so that later data and EOF wait until the current chunk is parsed. */
  #pauseForQueue(): void {
    this.#hasQueuedInput = true;
    this.#socket.pause();
  }

  /** Parses frames for one time slice. Returns the rest of the chunk, or `null` if it is done. */
  #read(chunk: Buffer): Buffer | null {
    this.#idle.noteActivity();
    this.account.noteInput();
    this.decompressedBytes = 0;
    let left: Buffer | null = null;
    try {
      const rest = this.#prefaceBytes < CLIENT_PREFACE.length ? this.#readPreface(chunk) : chunk;
      const isAlone = this.#options.fairQueue.waiting === 0;
      const framesMax = isAlone ? FRAMES_PER_TURN : FRAMES_WHEN_CONTENDED;
      if (rest.length > 0) left = this.#reader.read(rest, framesMax);
    } catch (error) {
      if (error instanceof ConnectionError) this.#fail(error.code, error.message);
      else {
        this.#options.boundary.report('http2', error);
        this.#fail(ErrorCode.INTERNAL_ERROR, 'internal error');
      }
    }
    if (this.#isUnread) this.#pauseReading();
    return left;
  }

  #onEnd(): void {
    this.#options.fairQueue.take(this.#flow, () => this.destroy());
  }

  #readPreface(chunk: Buffer): Buffer {
    const bytes = Math.min(chunk.length, CLIENT_PREFACE.length - this.#prefaceBytes);
    const from = this.#prefaceBytes;
    this.#prefaceBytes += bytes;
    if (chunk.compare(CLIENT_PREFACE, from, this.#prefaceBytes, 0, bytes) !== 0) {
      throw protocolError('bad preface');
    }
    return chunk.subarray(bytes);
  }

  get #isUnread(): boolean {
    const { pendingBytes, pendingControlBytes } = this.output;
    if (pendingBytes > limits.h2UnreadBytesMax) return true;
    return pendingControlBytes > 4 * this.account.memory.socketBytesMax;
  }

  /** Stops reading from a peer that does not read its responses, which would otherwise pile up. */
  #pauseReading(): void {
    this.#flush();
    if (this.#readingPaused || !this.#isUnread) return;
    this.#readingPaused = true;
    this.#socket.pause();
  }

  #onDrain(): void {
    this.output.drained();
    if (this.#readingPaused) {
      this.#readingPaused = false;
      if (!this.#hasQueuedInput) this.#socket.resume();
    }
    this.#pumpWaiting();
  }

  readonly #flush = (): void => {
    if (this.#finishedEarly.length > 0) this.#resetFinished();
    this.#bandwidthPings.releaseIfBusy();
    this.output.flush();
  };

  /** As in etcd, sends RST_STREAM(NO_ERROR) on finished calls whose client is still sending. */
  #resetFinished(): void {
    const streams = this.#finishedEarly;
    this.#finishedEarly = [];
    for (const stream of streams) {
      if (this.#streams.get(stream.id) !== stream) continue;
      if (!stream.remoteClosed) this.#sendReset(stream.id, ErrorCode.NO_ERROR);
      this.#remove(stream);
    }
  }

  // --- shutdown ---

  #sendFinalGoaway(): void {
    this.#phase = 'refusing';
    this.output.goaway(this.#lastStreamId, ErrorCode.NO_ERROR, 'server_stop');
    if (this.#streams.size === 0) this.#close();
  }

  #fail(code: ErrorCode, text: string): void {
    if (this.closed) return;
    this.output.goaway(this.#lastStreamId, code, text);
    this.#close();
  }

  /** Cancels all streams, flushes the output and ends the socket. Further input is discarded. */
  #close(): void {
    this.#enter('closing', limits.h2LingerMs);
    this.#abandonAll();
    this.#flush();
    this.#socket.end();
    if (this.#readingPaused) this.#socket.resume();
  }

  #abandonAll(): void {
    const streams = [...this.#streams.values()];
    for (const { weight } of streams) streamCount.weight -= weight;
    this.#streams.clear();
    this.#connectionBlocked.clear();
    this.#short.clear();
    this.#windowBlocked.clear();
    this.#finishedEarly = [];
    this.#deadlines = 0;
    for (const stream of streams) stream.abandon();
  }

  #enter(phase: 'draining' | 'closing', lastsMs: number): void {
    this.#phase = phase;
    this.#phaseEndsMs = this.#options.monotonic() + lastsMs;
  }

  #onClosed(): void {
    if (this.#phase === 'closed') return;
    this.#phase = 'closed';
    this.account.close();
    this.#abandonAll();
    this.#options.onClose(this);
  }
}

/** Whether the client has not opened this stream ID. A client's IDs are odd and ascending. */
function isIdle(streamId: number, lastStreamId: number): boolean {
  return streamId === 0 || streamId % 2 === 0 || streamId > lastStreamId;
}

/** Priorities are ignored, but a stream that depends on itself is still a protocol error. */
function checkDependency(streamId: number, chunk: Buffer, start: number): void {
  const dependsOn = chunk.readUInt32BE(start) & STREAM_ID_MAX;
  if (dependsOn === streamId) throw protocolError('a stream that depends on itself');
}

/** Returns the Pad Length of a padded frame, which excludes the length byte itself. */
function paddingBytes(chunk: Buffer, start: number, end: number): number {
  const padding = chunk[start] ?? 0;
  if (start + 1 + padding > end) throw protocolError('padding beyond the frame');
  return padding;
}
