/**
 * Sends a snapshot to a peer in one request, whose body is the Raft message followed by the
 * database. The transfer respects backpressure and a rate limit.
 *
 * It fails if the peer stops reading or does not respond in time, or if the signal is aborted.
 */

import type { ClientRequest, IncomingMessage } from 'node:http';
import { writeU64BE } from '../base/bytes.ts';
import { limits } from '../base/limits.ts';
import type { SnapshotImage, Stop } from '../base/ports.ts';
import { encodeMessage } from '../codec/raftpb.ts';
import type { SnapMessage } from '../raft/peers.ts';
import type { PeerContext } from './context.ts';
import type { PeerResponse } from './exchange.ts';
import { requestHeaders } from './headers.ts';
import type { Ticks } from './incoming.ts';

const LENGTH_BYTES = 8;
const RATE_MS = 1000;

export interface SnapshotSendOptions {
  readonly context: PeerContext;
  readonly ticks: Ticks;
  readonly url: string;
  readonly message: SnapMessage;
  readonly image: SnapshotImage;
  readonly signal: AbortSignal;
}

/** Resolves with the peer's response. Rejects if none arrives or the image cannot be read. */
export async function postSnapshot(options: SnapshotSendOptions): Promise<PeerResponse> {
  const post = new SnapshotPost(options);
  try {
    return await post.run();
  } finally {
    post.end();
  }
}

class SnapshotPost {
  readonly #options: SnapshotSendOptions;
  readonly #request: ClientRequest;
  readonly #stopTicks: Stop;
  readonly #response: Promise<PeerResponse>;
  #fail: (error: Error) => void = () => {};
  #failure: Error | null = null;
  #hasResponse = false;
  /** The transfer times out unless the peer reads more data or responds by this time. */
  #deadlineMs: number;
  /** The rate limiter's token bucket, in bytes. */
  #budget: number = limits.peerSnapshotBytesPerSecondMax;
  #refilledMs: number;
  /** Wakes `#write` when the socket drains, the budget is refilled or the request finishes. */
  #wake: () => void = () => {};

  constructor(options: SnapshotSendOptions) {
    const { context, ticks, url, signal } = options;
    const now = context.clock.monotonic();
    this.#options = options;
    this.#deadlineMs = now + limits.peerSnapshotStallMsMax;
    this.#refilledMs = now;
    this.#request = context.dialer.open({
      url,
      method: 'POST',
      path: '/raft/snapshot',
      headers: { ...requestHeaders(context), 'Content-Type': 'application/octet-stream' },
      connection: 'own',
    });
    this.#response = new Promise((resolve, reject) => {
      this.#fail = (error) => {
        this.#failure ??= error;
        this.#request.destroy();
        reject(error);
        this.#wake();
      };
      this.#request.on('response', (response) => {
        collect(
          response,
          (result) => {
            // The peer may refuse the snapshot before the whole body is sent. Sending then stops.
            this.#hasResponse = true;
            resolve(result);
            this.#wake();
          },
          this.#fail,
        );
      });
    });
    // Avoids an unhandled rejection while `run` is still writing. `run` reports the error.
    this.#response.catch(() => {});
    this.#request.on('error', this.#fail);
    this.#request.on('close', () => this.#fail(new Error('connection closed')));
    this.#request.on('drain', () => {
      this.#deadlineMs = context.clock.monotonic() + limits.peerSnapshotStallMsMax;
      this.#wake();
    });
    this.#stopTicks = ticks.everyTick((nowMs) => this.#tick(nowMs));
    signal.addEventListener('abort', this.#abort);
    if (signal.aborted) this.#abort();
  }

  async run(): Promise<PeerResponse> {
    const { message, image, context } = this.#options;
    const head = encodeMessage(message);
    const length = Buffer.allocUnsafe(LENGTH_BYTES);
    writeU64BE(length, 0, head.length);
    await this.#write(Buffer.concat([length, head]));
    for await (const bytes of image.read()) {
      if (this.#hasResponse) return this.#response;
      await this.#write(bytes);
    }
    this.#request.end();
    this.#deadlineMs = context.clock.monotonic() + limits.peerSnapshotResponseMsMax;
    return this.#response;
  }

  end(): void {
    this.#stopTicks();
    this.#options.signal.removeEventListener('abort', this.#abort);
    this.#request.destroy();
  }

  #abort = (): void => this.#fail(new Error('stopped'));

  #tick(nowMs: number): void {
    if (nowMs >= this.#deadlineMs) this.#fail(new Error('i/o timeout'));
    const { peerSnapshotBytesPerSecondMax: rate } = limits;
    this.#budget = Math.min(rate, this.#budget + ((nowMs - this.#refilledMs) * rate) / RATE_MS);
    this.#refilledMs = nowMs;
    if (this.#budget > 0) this.#wake();
  }

  async #write(bytes: Uint8Array): Promise<void> {
    while (this.#isOpen && this.#budget <= 0) {
      // Time spent waiting for the rate limiter is not a stall of the peer.
      this.#deadlineMs = this.#options.context.clock.monotonic() + limits.peerSnapshotStallMsMax;
      await this.#waitForWake();
    }
    if (this.#isOpen) {
      this.#budget -= bytes.length;
      this.#request.write(bytes);
    }
    while (this.#isOpen && this.#request.writableNeedDrain) await this.#waitForWake();
    if (this.#failure !== null && !this.#hasResponse) throw this.#failure;
  }

  get #isOpen(): boolean {
    return this.#failure === null && !this.#hasResponse;
  }

  #waitForWake(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }
}

function collect(
  response: IncomingMessage,
  done: (result: PeerResponse) => void,
  fail: (error: Error) => void,
): void {
  const chunks: Buffer[] = [];
  let bytes = 0;
  response.on('error', fail);
  response.on('data', (chunk: Buffer) => {
    bytes += chunk.length;
    if (bytes > limits.peerErrorBodyBytesMax) fail(new Error('response is too long'));
    else chunks.push(chunk);
  });
  response.on('end', () => {
    const { statusCode: status = 0, headers } = response;
    done({ status, headers, body: Buffer.concat(chunks) });
  });
}
