/** Converts a stream's responses into lines of JSON, and yields to the event loop within long ones. */

import { constants } from 'node:buffer';
import { detached } from '../../base/copy-pool.ts';
import { Code, EtcdError } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { type Message, Pieces, partsOf } from '../../base/message.ts';
import { jsonChunks, jsonFromWire } from '../../codec/json.ts';
import { yieldToLoop } from '../../platform/clock.ts';
import type { Caller } from '../calls/access.ts';
import type { ResponseSink } from '../calls/calls.ts';

/** The destination of a stream's response lines: an HTTP response or a WebSocket. */
export interface LineSink {
  /**
   * Sends a line, which must end with a line break. A long line is a list of buffers, which several
   * streams may share.
   */
  send(line: string | readonly Buffer[]): void;
  /** Bytes queued and not yet sent. */
  readonly bufferedBytes: number;
  onDrain(fn: () => void): void;
  /** Ends the stream. `null` means OK. */
  end(error: EtcdError | null): void;
}

/** Caches the JSON line of each long message, since watchers of the same events share a message. */
const sharedLines = new WeakMap<Message, LongLine>();
/**
 * Caches the JSON of large key-value pairs, which different messages may share. The JSON is held
 * weakly, so that it does not stay in memory for as long as another cache keeps the pair.
 */
const sharedPairs = new WeakMap<Uint8Array, WeakRef<Buffer>>();
const LINE_START = Buffer.from('{"result":');
const LINE_END = Buffer.from('}\n');
/**
 * The maximum size of a response line. The whole line is built in memory, and a JavaScript client
 * could not hold a longer one in a string.
 */
const LINE_BYTES_MAX = constants.MAX_STRING_LENGTH;
const LINE_TOO_LONG = new EtcdError(
  Code.RESOURCE_EXHAUSTED,
  'etcdserver: response is too large for a JSON stream; use gRPC, or a watch with "fragment"',
);

interface Queued {
  readonly message: Message;
  /** Frees the memory charged for the line, for which other calls wait as if it were unsent. */
  readonly release: (() => void) | undefined;
}

export class JsonLines implements ResponseSink {
  readonly #type: string;
  readonly #caller: Caller;
  readonly #sink: LineSink;
  readonly #fail: (error: unknown) => void;
  /** The responses that await their conversion. They count as buffered, which stops the service. */
  readonly #queue: Queued[] = [];
  #queuedBytes = 0;
  /** What the service has asked for behind the queue: notice of the drain, or the stream's end. */
  readonly #afterQueue: (() => void)[] = [];
  #hasEnded = false;

  /** `fail` gets the error of a queued response, and must end the stream. */
  constructor(type: string, caller: Caller, sink: LineSink, fail: (error: unknown) => void) {
    this.#type = type;
    this.#caller = caller;
    this.#sink = sink;
    this.#fail = fail;
    if (caller.account !== undefined) caller.account.isJson = true;
  }

  get bufferedBytes(): number {
    return this.#sink.bufferedBytes + this.#queuedBytes;
  }

  send(message: Message): void {
    const isQuick =
      message.length < limits.stepBytesMax ||
      this.bufferedBytes + message.length <= limits.jsonAtOnceBytesMax;
    if (isQuick && this.#queue.length === 0) {
      return this.#sink.send(lineOf(this.#type, message));
    }
    this.#queuedBytes += message.length;
    const release = this.#caller.account?.convert(message.length);
    if (this.#queue.push({ message, release }) === 1) void this.#sendQueued();
  }

  onDrain(fn: () => void): void {
    if (this.#queue.length === 0) this.#sink.onDrain(fn);
    else this.#afterQueue.push(() => this.#sink.onDrain(fn));
  }

  end(error: EtcdError | null): void {
    if (this.#hasEnded) return;
    // An error does not wait for the queue, because the member may be stopping.
    if (error !== null) this.#dropQueue();
    this.#hasEnded = this.#queue.length === 0;
    if (this.#hasEnded) this.#sink.end(error);
    else this.#afterQueue.push(() => this.end(null));
  }

  async #sendQueued(): Promise<void> {
    try {
      for (let [first] = this.#queue; first !== undefined; [first] = this.#queue) {
        const { message } = first;
        const line = longLineOf(this.#type, message);
        do {
          await yieldToLoop();
          if (this.#caller.cancelled || this.#hasEnded) return this.#dropQueue();
        } while (line.grow());
        this.#sink.send(line.buffers);
        this.#queue.shift()?.release?.();
        this.#queuedBytes -= message.length;
      }
      for (const next of this.#afterQueue.splice(0)) next();
    } catch (error) {
      this.#fail(error);
      this.#dropQueue();
    }
  }

  #dropQueue(): void {
    for (const { release } of this.#queue.splice(0)) release?.();
  }
}

/** The JSON line of a long message. Any stream that needs it can continue its conversion. */
class LongLine {
  readonly buffers: Buffer[] = [LINE_START];
  readonly #chunks: Iterator<Buffer, void>;
  #bytes = 0;
  #failure: unknown;

  constructor(type: string, message: Message) {
    const pieces = { parts: partsOf(message), length: message.length };
    this.#chunks = jsonChunks(type, pieces, sharedJson);
  }

  /** Converts one more chunk. Returns false once the line is complete. */
  grow(): boolean {
    if (this.#failure !== undefined) throw this.#failure;
    if (this.buffers.at(-1) === LINE_END) return false;
    try {
      const chunk = this.#chunks.next().value;
      this.#bytes += chunk?.length ?? 0;
      if (this.#bytes > LINE_BYTES_MAX) throw LINE_TOO_LONG;
      this.buffers.push(chunk === undefined ? LINE_END : detached(chunk));
      return true;
    } catch (error) {
      this.#failure = error;
      throw error;
    }
  }
}

function lineOf(type: string, message: Message): string | readonly Buffer[] {
  if (!(message instanceof Pieces) && message.length < limits.sharedPieceBytesMin) {
    return `{"result":${jsonFromWire(type, message)}}\n`;
  }
  const line = longLineOf(type, message);
  while (line.grow());
  return line.buffers;
}

function longLineOf(type: string, message: Message): LongLine {
  const line = sharedLines.get(message) ?? new LongLine(type, message);
  sharedLines.set(message, line);
  return line;
}

function sharedJson(type: string, part: Uint8Array): Buffer {
  const known = sharedPairs.get(part)?.deref();
  if (known !== undefined) return known;
  const json = detached(Buffer.from(jsonFromWire(type, part)));
  sharedPairs.set(part, new WeakRef(json));
  return json;
}
