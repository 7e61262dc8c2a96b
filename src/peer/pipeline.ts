/**
 * Posts messages to a peer that has not opened a stream. As in etcd, four requests from the queue
 * run at once, on connections that are kept alive.
 */

import { limits } from '../base/limits.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { encodeMessage } from '../codec/raftpb.ts';
import type { Message } from '../raft/messages.ts';
import { type PeerContext, type PeerStatus, type UrlPicker, writeTimeoutMs } from './context.ts';
import { exchange, type PeerResponse, reasonOf } from './exchange.ts';
import {
  CLUSTER_ID_MISMATCH,
  headerOf,
  INCOMPATIBLE_VERSION,
  MEMBER_REMOVED,
  requestHeaders,
} from './headers.ts';
import { PipelineQueue } from './pipeline-queue.ts';

const SOURCE = 'pipeline';

export type PostStatus = Pick<PeerStatus, 'activate' | 'deactivate'>;

export class Pipeline {
  readonly #context: PeerContext;
  readonly #peer: MemberId;
  readonly #picker: UrlPicker;
  readonly #status: PostStatus;
  readonly #onLost: (message: Message) => void;
  readonly #queue: PipelineQueue;
  #posts = 0;
  readonly #closing = new AbortController();

  constructor(
    context: PeerContext,
    peer: {
      readonly id: MemberId;
      readonly picker: UrlPicker;
      readonly status: PostStatus;
      readonly onLost: (message: Message) => void;
    },
  ) {
    this.#context = context;
    this.#peer = peer.id;
    this.#picker = peer.picker;
    this.#status = peer.status;
    this.#onLost = peer.onLost;
    // Queued proposals expire after roughly the request timeout, when their clients have given up.
    this.#queue = new PipelineQueue(this.#timeoutMs(0), () => context.observer.sendFailed(peer.id));
  }

  /** Queues a message to be posted. Returns false, and drops it, if the queue is full. */
  enqueue(message: Message): boolean {
    if (!this.#queue.add(message, this.#context.clock.monotonic())) return false;
    this.#drainQueue();
    return true;
  }

  /** Removes and returns the messages whose POST has not begun. */
  takeQueued(): readonly Message[] {
    return this.#queue.takeAll(this.#context.clock.monotonic());
  }

  /** Posts a message beside those from the queue. `done` is not called after `close`. */
  postNow(message: Message, done: (hasArrived: boolean) => void): void {
    void this.#context.boundary.run('peers', async () => {
      let hasArrived = false;
      try {
        hasArrived = await this.#post(message);
      } finally {
        if (!this.#closing.signal.aborted) done(hasArrived);
      }
    });
  }

  close(): void {
    this.#queue.clear();
    this.#closing.abort();
  }

  #drainQueue(): void {
    while (this.#posts < limits.peerPipelinePostsMax && !this.#closing.signal.aborted) {
      const message = this.#queue.take(this.#context.clock.monotonic());
      if (message === null) return;
      this.#posts++;
      const done = (): void => {
        this.#posts--;
        this.#drainQueue();
      };
      void this.#context.boundary.run('peers', () => this.#post(message).finally(done));
    }
  }

  #timeoutMs(bytes: number): number {
    return this.#context.dialTimeoutMs + writeTimeoutMs(bytes);
  }

  /** Resolves with whether the peer has accepted the message. */
  async #post(message: Message): Promise<boolean> {
    const { observer } = this.#context;
    const url = this.#picker.pick();
    const body = encodeMessage(message);
    let reason: string | null;
    try {
      const response = await exchange(this.#context, {
        url,
        method: 'POST',
        path: '/raft',
        headers: { ...requestHeaders(this.#context), 'Content-Type': 'application/protobuf' },
        connection: 'kept',
        // Safety: never retry a proposal. The peer may have read it before the connection was
        // reset, and it would then be applied twice.
        isAtMostOnce: message.type === 'prop',
        body,
        timeoutMs: this.#timeoutMs(body.length),
        responseBytesMax: limits.peerErrorBodyBytesMax,
        signal: this.#closing.signal,
      });
      reason = postProblem(this.#context, { to: this.#peer, url: `${url}/raft`, response });
    } catch (error) {
      reason = reasonOf(error);
    }
    if (this.#closing.signal.aborted) return false;
    if (reason === null) {
      this.#status.activate();
      observer.sent(this.#peer, body.length);
      return true;
    }
    this.#picker.unreachable(url);
    this.#status.deactivate({ action: 'write', source: SOURCE, reason });
    this.#onLost(message);
    observer.sendFailed(this.#peer);
    return false;
  }
}

/** Returns why the peer rejected a POST, or `null` if it did not. Calls `removed` on status 403. */
export function postProblem(
  context: Pick<PeerContext, 'log' | 'clusterId' | 'removed'>,
  {
    to,
    url,
    response,
  }: { readonly to: MemberId; readonly url: string; readonly response: PeerResponse },
): string | null {
  const { log, clusterId, removed } = context;
  const body = response.body.toString();
  const remote = hexId(to);
  switch (response.status) {
    case 204:
      return null;
    case 403:
      removed();
      return MEMBER_REMOVED;
    case 412:
      switch (body.replace(/\n$/, '')) {
        case INCOMPATIBLE_VERSION:
          log.error('request sent was ignored by peer', { 'remote-peer-id': remote });
          return INCOMPATIBLE_VERSION;
        case CLUSTER_ID_MISMATCH:
          log.error('request sent was ignored due to cluster ID mismatch', {
            'remote-peer-id': remote,
            'remote-peer-cluster-id': headerOf(response.headers, 'x-etcd-cluster-id'),
            'local-member-cluster-id': hexId(clusterId),
          });
          return CLUSTER_ID_MISMATCH;
        default:
          return `unhandled error ${JSON.stringify(body)} when precondition failed`;
      }
    default:
      return `unexpected http status ${response.status} while posting to "${url}"`;
  }
}
