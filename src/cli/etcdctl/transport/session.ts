/** The client's side of one HTTP/2 connection (RFC 9113). Any framing error closes it. */

import type { Socket } from 'node:net';
import type { Stop } from '../../../base/ports.ts';
import type { KeepAlive } from '../../../client/runtime.ts';
import { FrameReader, type FrameSink } from '../../../h2/frame-reader.ts';
import {
  CLIENT_PREFACE,
  ConnectionError,
  ErrorCode,
  Flag,
  FRAME_BYTES_DEFAULT,
  FRAME_HEADER_BYTES,
  FrameType,
  protocolError,
  Setting,
  STREAM_ID_MAX,
  WINDOW_BYTES_DEFAULT,
} from '../../../h2/frames.ts';
import { HeaderBlock } from '../../../h2/header-block.ts';
import { HpackDecoder, HpackError } from '../../../h2/hpack-decoder.ts';
import { ResponseEncoder } from '../../../h2/hpack-encoder.ts';
import { parseSettings } from '../../../h2/settings.ts';
import { systemClock } from '../../../platform/clock.ts';
import {
  type Failure,
  goAwayText,
  lostFailure,
  resetFailure,
  socketErrorText,
  unsentFailure,
  violationText,
} from './failures.ts';
import { checkedWindow, checkFrame, contentOf, GOAWAY_BYTES, PING_BYTES } from './frame-rules.ts';
import { Pinger } from './pinger.ts';
import { type Headers, type Stream, type StreamSession, WINDOW_BYTES } from './stream.ts';

const EMPTY = Buffer.alloc(0);
const SETTING_BYTES = 6;
const FIELD_BYTES_MAX = 1024 * 1024;
/** Limit: unsent PING and SETTINGS acknowledgements, which pile up if the server does not read. */
const UNSENT_ACKS_MAX = 10_000;

/** The connection ended before the server's settings arrived. */
export class PrefaceError extends Error {}

export class Session implements FrameSink, StreamSession {
  /** Resolves when the server's settings have arrived. */
  readonly ready: Promise<void>;
  readonly mustYield = false;
  closed = false;
  readonly #socket: Socket;
  readonly #decoder = new HpackDecoder();
  readonly #encoder = new ResponseEncoder();
  readonly #streams = new Map<number, Stream>();
  /** Streams waiting, in order, for a slot under the server's MAX_CONCURRENT_STREAMS. */
  readonly #queued = new Map<Stream, Headers>();
  #onSettings: Stop | null = null;
  #isDraining = false;
  #nextId = 1;
  #streamsMax = Number.POSITIVE_INFINITY;
  #initialWindow = WINDOW_BYTES_DEFAULT;
  #sendWindow = WINDOW_BYTES_DEFAULT;
  #receivedBytes = 0;
  #block: HeaderBlock | null = null;
  #unsentAcks = 0;
  readonly #pinger: Pinger;
  readonly #onTooManyPings: () => void;
  /** Why the connection was closed. If there are several reasons, the first is kept. */
  #cause: string | null = null;
  #goAway: string | null = null;

  constructor(socket: Socket, keepAlive: KeepAlive, onTooManyPings: () => void) {
    this.#socket = socket;
    this.#onTooManyPings = onTooManyPings;
    this.#encoder.setTableBytesMax(0);
    const reader = new FrameReader(this);
    this.#pinger = new Pinger(systemClock, keepAlive, {
      hasCalls: () => this.#streams.size > 0,
      ping: () => this.#send(FrameType.PING, 0, 0, Buffer.alloc(PING_BYTES)),
      onTimeout: () => this.#destroy('keepalive ping failed to receive ACK within timeout'),
    });
    this.ready = new Promise((resolve, reject) => {
      this.#onSettings = resolve;
      const onClose = (): void => {
        this.closed = true;
        this.#pinger.stop();
        const cause = this.#cause ?? this.#reading('EOF');
        reject(new PrefaceError(cause));
        this.#resetAbove(0, lostFailure(cause, this.#goAway));
      };
      if (socket.destroyed) onClose();
      else socket.once('close', onClose);
    });
    socket.on('error', (error) => this.#destroy(this.#reading(socketErrorText(error))));
    socket.on('end', () => this.#destroy(this.#reading('EOF')));
    socket.on('data', (chunk: Buffer) => {
      this.#pinger.onBytesReceived();
      try {
        if (this.#onSettings !== null && chunk.toString('latin1', 0, 7) === 'HTTP/1.') {
          throw protocolError('the server responded with HTTP/1');
        }
        reader.read(chunk, Number.POSITIVE_INFINITY);
      } catch (error) {
        if (error instanceof ConnectionError) return this.#refuse(error);
        if (!(error instanceof HpackError)) throw error;
        this.#refuse(new ConnectionError(ErrorCode.COMPRESSION_ERROR, error.message));
      }
    });
    // A proxy tunnel leaves the socket paused.
    socket.resume();
    const settings = Buffer.alloc(2 * SETTING_BYTES);
    settings.writeUInt16BE(Setting.ENABLE_PUSH);
    settings.writeUInt16BE(Setting.INITIAL_WINDOW_SIZE, SETTING_BYTES);
    settings.writeUInt32BE(WINDOW_BYTES, SETTING_BYTES + 2);
    this.#write(CLIENT_PREFACE);
    this.#send(FrameType.SETTINGS, 0, 0, settings);
    this.grant(0, WINDOW_BYTES - WINDOW_BYTES_DEFAULT);
  }

  get takesCalls(): boolean {
    return this.#onSettings === null && !this.#isDraining && !this.#socket.destroyed;
  }

  open(stream: Stream, headers: Headers): void {
    stream.carrier = this;
    this.#queued.set(stream, headers);
    this.#openQueued();
  }

  flush(stream: Stream): void {
    const { id, unsent } = stream;
    if (id === 0) return;
    for (let next = unsent[0]; next !== undefined; next = unsent[0]) {
      const { bytes, onSent } = next;
      const size = Math.min(bytes.length, FRAME_BYTES_DEFAULT, stream.sendWindow, this.#sendWindow);
      if (size <= 0) return;
      stream.sendWindow -= size;
      this.#sendWindow -= size;
      const isLast = size === bytes.length;
      this.#send(FrameType.DATA, 0, id, bytes.subarray(0, size), isLast ? onSent : undefined);
      if (isLast) unsent.shift();
      else next.bytes = bytes.subarray(size);
    }
    if (stream.sending !== 'ending') return;
    stream.sending = 'ended';
    this.#send(FrameType.DATA, Flag.END_STREAM, id, EMPTY);
  }

  grant(id: number, bytes: number): void {
    this.#send(FrameType.WINDOW_UPDATE, 0, id, u32(bytes));
  }

  remove(stream: Stream, code: ErrorCode): void {
    this.#queued.delete(stream);
    const isFinished = stream.sending === 'ended' && stream.isRemoteEnded;
    if (this.#streams.delete(stream.id) && !isFinished) {
      this.#send(FrameType.RST_STREAM, 0, stream.id, u32(code));
    }
    this.#openQueued();
  }

  onFrame(type: number, flags: number, id: number, chunk: Buffer, start: number, end: number) {
    const payload = chunk.subarray(start, end);
    if (this.#onSettings !== null && type !== FrameType.SETTINGS)
      throw protocolError('the first frame is not SETTINGS');
    checkFrame(type, flags, id, payload.length, this.#nextId);
    const block = this.#block;
    if (block === null ? type === FrameType.CONTINUATION : !continues(block, type, id)) {
      throw protocolError('broken header block');
    }
    const has = (flag: number): boolean => (flags & flag) !== 0;
    switch (type) {
      case FrameType.DATA:
        return this.#onData(
          id,
          contentOf(type, flags, payload),
          payload.length,
          has(Flag.END_STREAM),
        );
      case FrameType.HEADERS: {
        const part = contentOf(type, flags, payload);
        const begun = new HeaderBlock(id, has(Flag.END_STREAM));
        return this.#onHeaders(begun, part, has(Flag.END_HEADERS));
      }
      case FrameType.CONTINUATION:
        return this.#onHeaders(block as HeaderBlock, payload, has(Flag.END_HEADERS));
      case FrameType.RST_STREAM:
        return this.#reset(this.#streams.get(id), resetFailure(payload.readUInt32BE()));
      case FrameType.SETTINGS:
        return has(Flag.ACK) ? undefined : this.#applySettings(payload);
      case FrameType.PING:
        return has(Flag.ACK) ? undefined : this.#acknowledge(type, payload);
      case FrameType.GOAWAY:
        return this.#onGoAway(payload);
      case FrameType.WINDOW_UPDATE:
        return this.#onWindowUpdate(id, payload.readUInt32BE() & STREAM_ID_MAX);
      default:
    }
  }

  #openQueued(): void {
    for (const [stream, headers] of this.#queued) {
      if (this.#streams.size >= this.#streamsMax || !this.takesCalls) break;
      this.#queued.delete(stream);
      stream.id = this.#nextId;
      stream.sendWindow = this.#initialWindow;
      this.#streams.set(stream.id, stream);
      this.#sendHeaders(stream.id, this.#encoder.fields(headers));
      this.#pinger.callOpened();
      this.flush(stream);
      this.#nextId += 2;
      this.#isDraining = this.#nextId > STREAM_ID_MAX;
    }
    if (this.#isDraining && this.#streams.size === 0) this.#destroy('the connection is drained');
  }

  #sendHeaders(id: number, block: Uint8Array): void {
    for (let at = 0; at < block.length; at += FRAME_BYTES_DEFAULT) {
      const type = at === 0 ? FrameType.HEADERS : FrameType.CONTINUATION;
      const end = at + FRAME_BYTES_DEFAULT;
      this.#send(type, end >= block.length ? Flag.END_HEADERS : 0, id, block.subarray(at, end));
    }
  }

  #onData(id: number, data: Buffer, frameBytes: number, isLast: boolean): void {
    this.#receivedBytes += frameBytes;
    if (this.#receivedBytes >= WINDOW_BYTES / 4) {
      this.grant(0, this.#receivedBytes);
      this.#receivedBytes = 0;
    }
    const stream = this.#streams.get(id);
    if (stream === undefined) return;
    stream.receivedBytes += frameBytes;
    if (stream.receivedBytes > WINDOW_BYTES)
      throw new ConnectionError(ErrorCode.FLOW_CONTROL_ERROR, 'window exceeded');
    if (frameBytes > 0) stream.events.onData(data);
    if (isLast) this.#onEnd(stream);
  }

  #onHeaders(block: HeaderBlock, part: Buffer, isComplete: boolean): void {
    block.add(part);
    this.#block = isComplete ? null : block;
    if (!isComplete) return;
    // Decode even for a cancelled stream, because the block may update the HPACK dynamic table.
    const bytes = block.joined();
    const fields = this.#decoder.decode(bytes, 0, bytes.length, FIELD_BYTES_MAX);
    const stream = this.#streams.get(block.streamId);
    if (stream === undefined) return;
    stream.isRemoteEnded = block.endStream;
    stream.events.onHeaders(fields, block.endStream);
  }

  #onEnd(stream: Stream): void {
    if (stream.carrier === null) return;
    stream.isRemoteEnded = true;
    stream.events.onEnd();
  }

  #applySettings(payload: Buffer): void {
    const { streamsMax, initialWindow } = parseSettings(payload, 0, payload.length);
    this.#streamsMax = streamsMax ?? this.#streamsMax;
    const growth = (initialWindow ?? this.#initialWindow) - this.#initialWindow;
    this.#initialWindow += growth;
    for (const stream of this.#streams.values())
      stream.sendWindow = checkedWindow(stream.sendWindow + growth);
    this.#acknowledge(FrameType.SETTINGS, EMPTY);
    this.#onSettings?.();
    this.#onSettings = null;
    for (const stream of this.#streams.values()) this.flush(stream);
    this.#openQueued();
  }

  #onWindowUpdate(id: number, bytes: number): void {
    if (bytes === 0) throw protocolError('WINDOW_UPDATE of 0 bytes');
    const stream = this.#streams.get(id);
    if (stream !== undefined) {
      stream.sendWindow = checkedWindow(stream.sendWindow + bytes);
      this.flush(stream);
    } else if (id === 0) {
      this.#sendWindow = checkedWindow(this.#sendWindow + bytes);
      for (const each of this.#streams.values()) this.flush(each);
    }
  }

  #onGoAway(payload: Buffer): void {
    const lastId = payload.readUInt32BE() & STREAM_ID_MAX;
    const code = payload.readUInt32BE(4);
    const debug = payload.toString('latin1', GOAWAY_BYTES);
    // Keep the first reason, because a graceful shutdown sends a second GOAWAY without one.
    if (this.#goAway === null || code !== ErrorCode.NO_ERROR)
      this.#goAway = goAwayText(code, debug);
    if (lastId > 0 && lastId % 2 === 0) throw protocolError('GOAWAY with an even stream ID');
    const isForPings = code === ErrorCode.ENHANCE_YOUR_CALM && debug === 'too_many_pings';
    if (isForPings && !this.#isDraining) this.#onTooManyPings();
    this.#isDraining = true;
    this.#resetAbove(lastId, unsentFailure(this.#goAway));
  }

  /** Fails the open streams above `lastId` and all queued streams. Queued ones count as unsent. */
  #resetAbove(lastId: number, failure: Failure): void {
    for (const stream of this.#queued.keys()) this.#reset(stream, { ...failure, isUnsent: true });
    for (const [id, stream] of this.#streams) if (id > lastId) this.#reset(stream, failure);
    this.#openQueued();
  }

  #reset(stream: Stream | undefined, failure: Failure): void {
    if (stream === undefined) return;
    this.#streams.delete(stream.id);
    stream.close();
    stream.events.onReset(failure);
  }

  #acknowledge(type: number, payload: Buffer): void {
    if (++this.#unsentAcks > UNSENT_ACKS_MAX) throw protocolError('too many control frames');
    this.#send(type, Flag.ACK, 0, payload, () => this.#unsentAcks--);
  }

  #send(type: number, flags: number, id: number, payload: Uint8Array, onSent?: Stop): void {
    const frame = Buffer.allocUnsafe(FRAME_HEADER_BYTES + payload.length);
    frame.writeUInt32BE(payload.length * 256 + type);
    frame.set(payload, frame.writeUInt32BE(id, frame.writeUInt8(flags, 4)));
    this.#write(frame, onSent);
  }

  /** Corks the socket so that all frames of one tick are written in one system call. */
  #write(bytes: Buffer, onSent?: Stop): void {
    const socket = this.#socket;
    if (socket.destroyed) return;
    if (socket.writableCorked === 0) {
      socket.cork();
      process.nextTick(() => socket.uncork());
    }
    socket.write(bytes, (error) => void (error || onSent?.()));
  }

  /** Sends a best-effort GOAWAY with the error, then closes the connection without waiting. */
  #refuse(error: ConnectionError): void {
    const payload = Buffer.concat([u32(0), u32(error.code), Buffer.from(error.message)]);
    this.#send(FrameType.GOAWAY, 0, 0, payload);
    this.#socket.uncork();
    this.#destroy(this.#reading(violationText(error)));
  }

  #reading(problem: string): string {
    const what = this.#onSettings === null ? 'from server' : 'server preface';
    return `error reading ${what}: ${problem}`;
  }

  #destroy(cause: string): void {
    this.#cause ??= cause;
    this.closed = true;
    this.#socket.destroy();
  }
}

function continues(block: HeaderBlock, type: number, id: number): boolean {
  return type === FrameType.CONTINUATION && id === block.streamId;
}

function u32(value: number): Buffer {
  const bytes = Buffer.allocUnsafe(4);
  bytes.writeUInt32BE(value);
  return bytes;
}
