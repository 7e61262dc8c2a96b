/**
 * Parses the HTTP/1.1 response to a stream request. Every Raft message arrives in such a body, and
 * `node:http` would pass each through two Node streams.
 *
 * Whatever bytes arrive, the parser either reports them or throws `FrameError`.
 */

import { maxHeaderSize } from 'node:http';
import { FrameError } from './frames.ts';

export interface ResponseHead {
  readonly status: number;
  /** Keyed by lowercase name. A repeated header keeps its first value. */
  readonly headers: Readonly<Record<string, string>>;
}

export interface ResponseEvents {
  head(head: ResponseHead): void;
  /** Receives a part of the body. `bytes` shares memory with the buffer passed to `push`. */
  body(bytes: Buffer): void;
  end(): void;
}

const CR = 0x0d;
const LF = 0x0a;
const SEMICOLON = 0x3b;
const HEAD_END = '\r\n\r\n';
/** Limits the hex digits of a chunk size, so that the size is a safe integer. */
const SIZE_DIGITS_MAX = 13;
/** The value of each byte as a hex digit, or -1. */
const HEX_DIGITS = Int8Array.from({ length: 256 }, (_, byte) =>
  '0123456789abcdef'.indexOf(String.fromCharCode(byte).toLowerCase()),
);

type Part = 'head' | 'size' | 'extension' | 'size-lf' | 'data' | 'data-cr' | 'data-lf' | 'done';

export class ResponseParser {
  readonly #events: ResponseEvents;
  #part: Part = 'head';
  #head = '';
  #isChunked = false;
  #digits = 0;
  /** Bytes left in the chunk or body. Infinite if the body lasts until the connection closes. */
  #bytesLeft = 0;

  constructor(events: ResponseEvents) {
    this.#events = events;
  }

  push(bytes: Buffer): void {
    let at = 0;
    while (at < bytes.length && this.#part !== 'done') {
      if (this.#part === 'data') at = this.#readData(bytes, at);
      else if (this.#part === 'head') at = this.#readHead(bytes, at);
      else at = this.#readFraming(bytes, at);
    }
  }

  /** Called when the peer has closed the connection. */
  close(): void {
    if (this.#part === 'data' && this.#bytesLeft === Number.POSITIVE_INFINITY) this.#end();
  }

  #readHead(bytes: Buffer, at: number): number {
    const before = this.#head.length;
    const text = this.#head + bytes.toString('latin1', at, at + maxHeaderSize - before);
    const end = text.indexOf(HEAD_END, before - HEAD_END.length);
    if (end < 0) {
      if (text.length >= maxHeaderSize) throw new FrameError('HTTP response header is too long');
      this.#head = text;
      return bytes.length;
    }
    this.#head = '';
    const head = parseHead(text.slice(0, end));
    // Skip an informational (1xx) response. The final response follows it.
    if (head.status >= 200) this.#beginBody(head);
    return at + end + HEAD_END.length - before;
  }

  #beginBody(head: ResponseHead): void {
    const { 'transfer-encoding': encoding, 'content-length': length } = head.headers;
    this.#isChunked = encoding !== undefined;
    if (encoding !== undefined) {
      if (encoding.toLowerCase() !== 'chunked') {
        throw new FrameError(`unsupported transfer encoding ${JSON.stringify(encoding)}`);
      }
    } else if (length === undefined) this.#bytesLeft = Number.POSITIVE_INFINITY;
    else if (/^\d{1,15}$/.test(length)) this.#bytesLeft = Number(length);
    else throw new FrameError(`bad Content-Length ${JSON.stringify(length)}`);
    this.#part = this.#isChunked ? 'size' : 'data';
    this.#events.head(head);
    if (!this.#isChunked && this.#bytesLeft === 0) this.#end();
  }

  #readData(bytes: Buffer, at: number): number {
    const end = Math.min(bytes.length, at + this.#bytesLeft);
    this.#bytesLeft -= end - at;
    this.#events.body(bytes.subarray(at, end));
    if (this.#bytesLeft > 0) return end;
    if (this.#isChunked) this.#part = 'data-cr';
    else this.#end();
    return end;
  }

  /** Reads the bytes between the data of two chunks, and returns the offset after them. */
  #readFraming(bytes: Buffer, from: number): number {
    let part = this.#part;
    let at = from;
    while (at < bytes.length && part !== 'data') {
      const byte = bytes[at++] as number;
      const digit = HEX_DIGITS[byte] as number;
      const hasSize = part === 'size' && this.#digits > 0;
      if (part === 'size' && digit >= 0 && ++this.#digits <= SIZE_DIGITS_MAX) {
        this.#bytesLeft = this.#bytesLeft * 16 + digit;
      } else if (hasSize && byte === CR) part = 'size-lf';
      else if (hasSize && byte === SEMICOLON) part = 'extension';
      else if (part === 'size-lf' && byte === LF) part = 'data';
      else if (part === 'data-cr' && byte === CR) part = 'data-lf';
      else if (part === 'data-lf' && byte === LF) part = 'size';
      else if (part === 'extension') part = byte === CR ? 'size-lf' : part;
      else throw new FrameError('malformed chunked encoding');
    }
    this.#part = part;
    if (part !== 'data') return at;
    this.#digits = 0;
    // The connection is not reused after the last chunk, so trailers are not read.
    if (this.#bytesLeft === 0) this.#end();
    return at;
  }

  #end(): void {
    this.#part = 'done';
    this.#events.end();
  }
}

function parseHead(text: string): ResponseHead {
  const [first = '', ...lines] = text.split('\r\n');
  const status = /^HTTP\/1\.[01] ([1-9]\d\d)(?: |$)/.exec(first)?.[1];
  if (status === undefined) {
    throw new FrameError(`malformed HTTP response ${JSON.stringify(first.slice(0, 64))}`);
  }
  const headers: Record<string, string> = Object.create(null);
  for (const line of lines) {
    const colon = line.indexOf(':');
    if (colon < 1) throw new FrameError('malformed HTTP response header');
    headers[line.slice(0, colon).toLowerCase()] ??= line.slice(colon + 1).trim();
  }
  return { status: Number(status), headers };
}
