/**
 * A gRPC connection for checks and light loads. Unlike the package's client it never retries, so
 * it hides neither a failure nor a delay.
 */

import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  constants,
  type SecureClientSessionOptions,
} from 'node:http2';
import { finished } from 'node:stream/promises';
import type { Method } from '../../src/client/rpc.ts';

const PREFIX_BYTES = 5;
const IDLE_MS_MAX = 120_000;
/** What Go's gRPC grows its windows to under load. */
const WINDOW_BYTES = 16 * 2 ** 20;

export function frame(message: Uint8Array): Buffer {
  const prefix = Buffer.alloc(PREFIX_BYTES);
  prefix.writeUInt32BE(message.length, 1);
  return Buffer.concat([prefix, message]);
}

/** The messages of a stream. Throws if it ends without the status OK. */
export async function* messagesOf(stream: ClientHttp2Stream): AsyncGenerator<Buffer, void> {
  let status: Record<string, unknown> = {};
  for (const event of ['response', 'trailers']) {
    stream.on(event, (headers) => {
      status = headers;
    });
  }
  let chunks: Buffer[] = [];
  let held = 0;
  let needed = PREFIX_BYTES;
  for await (const chunk of stream) {
    chunks.push(chunk);
    held += chunk.length;
    while (held >= needed) {
      const bytes = Buffer.concat(chunks);
      needed = PREFIX_BYTES + bytes.readUInt32BE(1);
      if (held < needed) break;
      yield bytes.subarray(PREFIX_BYTES, needed);
      chunks = [bytes.subarray(needed)];
      held -= needed;
      needed = PREFIX_BYTES;
    }
  }
  if (status['grpc-status'] !== '0') {
    throw new Error(`gRPC status ${status['grpc-status']}: ${status['grpc-message']}`);
  }
}

export class Connection {
  readonly #session: ClientHttp2Session;
  readonly #headers: Record<string, string>;

  /** `token` is sent with every call. */
  constructor(url: string, tls: SecureClientSessionOptions = {}, token: string | null = null) {
    const grpc = { 'content-type': 'application/grpc', te: 'trailers' };
    this.#headers = token === null ? grpc : { ...grpc, token };
    const options = {
      ...tls,
      settings: { initialWindowSize: WINDOW_BYTES },
      maxSessionMemory: 256,
    };
    this.#session = connect(url, options, (session) => session.setLocalWindowSize(WINDOW_BYTES));
    // The streams report the same error.
    this.#session.on('error', () => undefined);
  }

  open(path: string): ClientHttp2Stream {
    const headers = { ':method': 'POST', ':path': `/${path}`, ...this.#headers };
    const stream = this.#session.request(headers);
    stream.setTimeout(IDLE_MS_MAX, () => stream.destroy(new Error(`${path} timed out`)));
    return stream;
  }

  /** The call is cancelled after `msMax`. */
  async call<Req, Res>(
    method: Method<Req, Res>,
    request: NoInfer<Partial<Req>>,
    msMax?: number,
  ): Promise<Res> {
    const stream = this.open(method.path).end(frame(method.encode(request)));
    if (msMax !== undefined) {
      const timer = setTimeout(() => {
        stream.close(constants.NGHTTP2_CANCEL);
        stream.destroy(new Error(`no response within ${msMax} ms`));
      }, msMax);
      stream.once('close', () => clearTimeout(timer));
    }
    let response: Res | undefined;
    for await (const message of messagesOf(stream)) response = method.decode(message);
    if (response === undefined) throw new Error(`${method.path} sent no response`);
    return response;
  }

  /** Makes a call and only counts the bytes of its response, which is cheaper than decoding it. */
  async responseBytes<Req, Res>(
    method: Method<Req, Res>,
    request: NoInfer<Partial<Req>>,
  ): Promise<number> {
    let bytes = 0;
    const stream = this.open(method.path).on('data', (chunk: Buffer) => {
      bytes += chunk.length;
    });
    await finished(stream.end(frame(method.encode(request))));
    return bytes;
  }

  get isClosed(): boolean {
    return this.#session.closed || this.#session.destroyed;
  }

  close(): void {
    this.#session.destroy();
  }
}
