/**
 * An inbound stream from a peer. The reader dials the peer and decodes the long-lived response.
 * When the response ends or the dial fails, the reader redials, at most ten times a second. After a
 * failed dial it uses the peer's next URL.
 *
 * Malformed input can do no more than close the connection.
 */

import { limits } from '../base/limits.ts';
import type { Stop } from '../base/ports.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { DecodeError } from '../codec/wire.ts';
import type { Message } from '../raft/messages.ts';
import type { PeerStatus, UrlPicker } from './context.ts';
import { type PeerContext, SOCKET_TIMEOUT_MS } from './context.ts';
import { reasonOf } from './exchange.ts';
import {
  AppendDecoder,
  type FrameDecoder,
  FrameError,
  isLinkHeartbeat,
  MessageDecoder,
  type StreamKind,
} from './frames.ts';
import {
  CLUSTER_ID_MISMATCH,
  hasStreams,
  headerOf,
  INCOMPATIBLE_VERSION,
  MEMBER_REMOVED,
  PROPOSAL_TERMS_HEADER,
  requestHeaders,
} from './headers.ts';
import { type ResponseEvents, type ResponseHead, ResponseParser } from './response-parser.ts';
import { requestStream } from './stream-request.ts';
import { STREAM_NAMES } from './stream-writer.ts';

const MISMATCH_ADVICE =
  'all members need the same --initial-cluster and --initial-cluster-token at their first start ' +
  'or restore, and one that is added later needs --initial-cluster-state=existing. A correction ' +
  'takes an empty data directory. Empty one only if its member has never been part of the cluster ' +
  'that you keep, and has no keys that you need';

const DIAL_INTERVAL_MS = 100;

interface Attempt {
  readonly url: string;
  disconnect: Stop | null;
  /** The attempt times out unless it connects or receives data by this time. */
  deadlineMs: number;
  hasResponse: boolean;
  isEstablished: boolean;
}

interface DialedPeer {
  readonly id: MemberId;
  readonly picker: UrlPicker;
  readonly status: PeerStatus;
  dialed(isRefused: boolean): void;
}

type Body = Pick<ResponseEvents, 'body' | 'end'>;

export class StreamReader {
  readonly kind: StreamKind;
  readonly #context: PeerContext;
  readonly #peer: MemberId;
  readonly #picker: UrlPicker;
  readonly #status: PeerStatus;
  readonly #dialed: DialedPeer['dialed'];
  #attempt: Attempt | null = null;
  #dialledMs = Number.NEGATIVE_INFINITY;
  #isClosed = false;

  constructor(context: PeerContext, peer: DialedPeer, kind: StreamKind) {
    this.kind = kind;
    this.#context = context;
    this.#peer = peer.id;
    this.#picker = peer.picker;
    this.#status = peer.status;
    this.#dialed = (isRefused) => peer.dialed(isRefused);
  }

  needsTickBefore(untilMs: number): boolean {
    return this.#attempt?.isEstablished !== true || this.#attempt.deadlineMs < untilMs;
  }

  /**
   * Redials a closed stream, or times out a silent one. `isLinkSound` means that the test kit knows
   * that the link works. The peer then sends no heartbeats, so an open stream never times out.
   */
  tick(nowMs: number, isLinkSound: boolean): void {
    const attempt = this.#attempt;
    if (attempt === null) this.#maybeDial(nowMs);
    else if (isLinkSound && attempt.isEstablished) attempt.deadlineMs = nowMs + SOCKET_TIMEOUT_MS;
    else if (nowMs >= attempt.deadlineMs) this.#fail(attempt, 'i/o timeout');
  }

  close(): void {
    this.#isClosed = true;
    const attempt = this.#attempt;
    this.#attempt = null;
    attempt?.disconnect?.();
  }

  #maybeDial(nowMs: number): void {
    if (this.#isClosed || nowMs - this.#dialledMs < DIAL_INTERVAL_MS) return;
    this.#dialledMs = nowMs;
    this.#dial(nowMs);
  }

  #dial(nowMs: number): void {
    const { dialer, clock, memberId, dialTimeoutMs, boundary } = this.#context;
    const url = this.#picker.pick();
    const deadlineMs = nowMs + dialTimeoutMs;
    const attempt: Attempt = {
      url,
      disconnect: null,
      deadlineMs,
      hasResponse: false,
      isEstablished: false,
    };
    this.#attempt = attempt;
    let body: Body | null = null;
    const parser = new ResponseParser({
      head: (head) => {
        body = this.#onHead(attempt, head);
      },
      body: (bytes) => body?.body(bytes),
      end: () => body?.end(),
    });
    // An unexpected exception closes the connection.
    const onError = ({ message }: Error): void => this.#fail(attempt, message);
    const path = `/raft/stream/${this.kind}/${hexId(memberId)}`;
    const headers = {
      ...requestHeaders(this.#context),
      'X-Raft-To': hexId(this.#peer),
      [PROPOSAL_TERMS_HEADER]: 'true',
    };
    try {
      attempt.disconnect = requestStream(
        dialer,
        { url, path, headers },
        {
          connected: () => {
            attempt.deadlineMs = clock.monotonic() + SOCKET_TIMEOUT_MS;
          },
          data: (bytes) =>
            boundary.call('peers', () => this.#onBytes(attempt, parser, bytes), onError),
          end: () => boundary.call('peers', () => parser.close(), onError),
          failed: (reason, isByPeer) => {
            // A close without a response counts as a refused dial, because a proxy in front of a
            // dead member accepts the connection and then closes it.
            if (isByPeer && attempt === this.#attempt && !attempt.hasResponse) this.#dialed(true);
            this.#fail(attempt, reason);
          },
        },
      );
    } catch (error) {
      this.#fail(attempt, reasonOf(error));
    }
  }

  #onBytes(attempt: Attempt, parser: ResponseParser, bytes: Buffer): void {
    if (attempt !== this.#attempt) return;
    try {
      parser.push(bytes);
    } catch (error) {
      if (!(error instanceof DecodeError || error instanceof FrameError)) throw error;
      if (attempt.isEstablished) this.#context.observer.receiveFailed(hexId(this.#peer));
      this.#fail(attempt, error.message);
    }
  }

  /** Returns the handler for the response body, or `null` to ignore the body. */
  #onHead(attempt: Attempt, head: ResponseHead): Body | null {
    attempt.deadlineMs = this.#context.clock.monotonic() + SOCKET_TIMEOUT_MS;
    attempt.hasResponse = true;
    this.#dialed(false);
    if (hasStreams(head.headers)) {
      return head.status === 200 ? this.#read(attempt) : this.#readErrorResponse(attempt, head);
    }
    this.#end(attempt);
    this.#picker.unreachable(attempt.url);
    return null;
  }

  #read(attempt: Attempt): Body {
    const { clock, log } = this.#context;
    attempt.isEstablished = true;
    this.#status.activate();
    log.info('established TCP streaming connection with remote peer', this.#fields());
    const decoder = this.#decoder(attempt);
    return {
      body: (bytes) => {
        attempt.deadlineMs = clock.monotonic() + SOCKET_TIMEOUT_MS;
        decoder.push(bytes);
      },
      // The peer closed the stream cleanly, for example to replace it with a newer one.
      end: () => {
        if (!this.#end(attempt)) return;
        log.warn('lost TCP streaming connection with remote peer', this.#fields('EOF'));
        this.#maybeDial(clock.monotonic());
      },
    };
  }

  #decoder(attempt: Attempt): FrameDecoder {
    const { memberId, observer, deliver } = this.#context;
    const onFrame = (message: Message | null, bytes: number): void => {
      if (attempt !== this.#attempt || message === null) return;
      observer.received(message.from, bytes);
      if (!isLinkHeartbeat(message)) deliver(message);
    };
    return this.kind === 'msgapp'
      ? new AppendDecoder({ from: this.#peer, to: memberId }, onFrame)
      : new MessageDecoder(onFrame);
  }

  #readErrorResponse(attempt: Attempt, head: ResponseHead): Body {
    const chunks: Buffer[] = [];
    let bytes = 0;
    return {
      body: (chunk) => {
        bytes += chunk.length;
        if (bytes <= limits.peerErrorBodyBytesMax) chunks.push(chunk);
        else this.#onErrorResponse(attempt, head, '');
      },
      end: () => this.#onErrorResponse(attempt, head, Buffer.concat(chunks).toString()),
    };
  }

  #onErrorResponse(attempt: Attempt, response: ResponseHead, body: string): void {
    if (attempt !== this.#attempt) return;
    const { log, removed, memberId, clusterId } = this.#context;
    const reason = body.replace(/\n$/, '');
    const local = hexId(memberId);
    const remote = hexId(this.#peer);
    const ignored = 'request sent was ignored by remote peer due to';
    switch (response.status) {
      case 410:
        removed();
        return this.#fail(attempt, MEMBER_REMOVED);
      case 404:
        return this.#fail(attempt, `peer ${remote} failed to find local node ${local}`);
      case 412:
        if (reason === INCOMPATIBLE_VERSION) {
          log.warn(`${ignored} server version incompatibility`, {
            'local-member-id': local,
            'remote-peer-id': remote,
            error: reason,
          });
          return this.#fail(attempt, reason);
        }
        if (reason === CLUSTER_ID_MISMATCH) {
          log.warn(`${ignored} cluster ID mismatch`, {
            'remote-peer-id': remote,
            'remote-peer-cluster-id': headerOf(response.headers, 'x-etcd-cluster-id'),
            'local-member-id': local,
            'local-member-cluster-id': hexId(clusterId),
            error: reason,
            advice: MISMATCH_ADVICE,
          });
          return this.#fail(attempt, reason);
        }
        return this.#fail(
          attempt,
          `unhandled error ${JSON.stringify(body)} when precondition failed`,
        );
      default:
        return this.#fail(attempt, `unhandled http status ${response.status}`);
    }
  }

  /** Handles an attempt's first failure. Later failures of the same attempt are ignored. */
  #fail(attempt: Attempt, reason: string): void {
    if (!this.#end(attempt)) return;
    const { clock, log } = this.#context;
    const { isEstablished } = attempt;
    if (isEstablished) {
      log.warn('lost TCP streaming connection with remote peer', this.#fields(reason));
    } else {
      this.#picker.unreachable(attempt.url);
    }
    this.#status.deactivate({
      action: isEstablished ? 'read' : 'dial',
      source: STREAM_NAMES[this.kind],
      reason,
    });
    this.#maybeDial(clock.monotonic());
  }

  /** Disconnects the attempt. Returns false if it had already ended. */
  #end(attempt: Attempt): boolean {
    if (attempt !== this.#attempt) return false;
    this.#attempt = null;
    attempt.disconnect?.();
    this.#context.streamEnded();
    return true;
  }

  #fields(error?: string) {
    return {
      'stream-reader-type': STREAM_NAMES[this.kind],
      'local-member-id': hexId(this.#context.memberId),
      'remote-peer-id': hexId(this.#peer),
      error,
    };
  }
}
