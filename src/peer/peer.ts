/**
 * The transport's state for one other member: streams in both directions, the pipeline that is used
 * while there is no stream, and the prober. A `Remote` has only a pipeline.
 */

import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { limits } from '../base/limits.ts';
import { hexId, type MemberId } from '../base/types.ts';
import { encodeMessage } from '../codec/raftpb.ts';
import type { Message } from '../raft/messages.ts';
import type { LinkState, SnapMessage } from '../raft/peers.ts';
import {
  type Failure,
  type PeerContext,
  PeerStatus,
  SOCKET_TIMEOUT_MS,
  UrlPicker,
} from './context.ts';
import { exchange, type PeerResponse, reasonOf } from './exchange.ts';
import type { StreamKind } from './frames.ts';
import {
  CLUSTER_ID_MISMATCH,
  headerOf,
  INCOMPATIBLE_VERSION,
  MEMBER_REMOVED,
  requestHeaders,
} from './headers.ts';
import { PipelineQueue } from './pipeline-queue.ts';
import { Prober } from './prober.ts';
import { postSnapshot, type SnapshotSendOptions } from './snapshot-sender.ts';
import { StreamReader } from './stream-reader.ts';
import { StreamWriter } from './stream-writer.ts';

export class Peer {
  readonly id: MemberId;
  readonly picker: UrlPicker;
  readonly status: PeerStatus;
  readonly #context: PeerContext;
  readonly #writers: Readonly<Record<StreamKind, StreamWriter>>;
  readonly #readers: readonly StreamReader[];
  readonly #pipeline: Pipeline;
  readonly #closing = new AbortController();
  #prober: Prober;
  /** The state of the link while the peer has no message stream open. */
  #streamless: LinkState = 'closed';

  constructor(context: PeerContext, id: MemberId, urls: readonly string[]) {
    this.id = id;
    this.#context = context;
    this.picker = new UrlPicker(urls);
    this.status = new PeerStatus(context, id);
    this.#writers = {
      message: new StreamWriter(context, id, 'message', this.status),
      msgapp: new StreamWriter(context, id, 'msgapp', this.status),
    };
    this.#readers = [
      new StreamReader(context, this, 'msgapp'),
      new StreamReader(context, this, 'message'),
    ];
    const status: PostStatus = {
      activate: () => this.#postSucceeded(),
      deactivate: (failure) => this.#postFailed(failure),
    };
    this.#pipeline = new Pipeline(context, { id, picker: this.picker, status });
    this.#prober = new Prober(context, id, urls);
  }

  /**
   * Whether the peer promised, when it opened its message stream, to drop proposals meant for
   * another term (`PROPOSAL_TERMS_HEADER`). False without a stream: messages then go by POST, and
   * the peer may have restarted as an implementation that makes no such promise.
   */
  checksProposalTerms(): boolean {
    return this.#writers.message.checksProposalTerms();
  }

  get link(): LinkState {
    return this.#writers.message.isAttached ? 'open' : this.#streamless;
  }

  /** Records whether the peer responded to a dial or refused it. */
  dialed(isRefused: boolean): void {
    if (isRefused) {
      this.#streamless = 'refused';
      this.#context.refused();
    } else if (this.#streamless === 'refused') this.#streamless = 'closed';
  }

  /** Aborted shortly after the member is removed, or when the transport closes. */
  get closed(): AbortSignal {
    return this.#closing.signal;
  }

  /** Whether an inbound stream is being dialed, or times out before `untilMs` if it stays silent. */
  needsTickBefore(untilMs: number): boolean {
    return this.#readers.some((reader) => reader.needsTickBefore(untilMs));
  }

  update(urls: readonly string[]): void {
    this.picker.update(urls);
    this.#prober.close();
    this.#prober = new Prober(this.#context, this.id, urls);
  }

  flush(): void {
    this.#writers.msgapp.flush();
    this.#writers.message.flush();
  }

  /**
   * Queues the message on a stream until the next `flush`. Appends prefer the msgapp stream.
   * Without a suitable stream, the message goes through the pipeline.
   */
  send(message: Message): void {
    const { message: messages, msgapp } = this.#writers;
    const writer =
      message.type === 'app' && msgapp.isAttached ? msgapp : messages.isAttached ? messages : null;
    if ((writer ?? this.#pipeline).enqueue(message)) return;
    this.#context.unreachable(this.id);
    this.#context.observer.sendFailed(this.id);
    this.#context.log.warn('dropped internal Raft message since sending buffer is full', {
      'message-type': message.type,
      'local-member-id': hexId(this.#context.memberId),
      from: hexId(message.from),
      'remote-peer-id': hexId(this.id),
      'remote-peer-name': writer === null ? 'pipeline' : `stream ${writer.kind}`,
      'remote-peer-active': this.status.activeSinceMs !== null,
    });
  }

  /** Resolves with true if the peer accepted the snapshot. Rejects only on a bug. */
  async sendSnapshot(
    message: SnapMessage,
    sending: Pick<SnapshotSendOptions, 'image' | 'ticks' | 'signal'>,
  ): Promise<boolean> {
    const { clock, log, observer, unreachable } = this.#context;
    const { bytes } = sending.image;
    const url = this.picker.pick();
    const fields = {
      'snapshot-index': message.snapshot.metadata.index,
      'remote-peer-id': hexId(this.id),
      bytes,
    };
    const startMs = clock.monotonic();
    log.info('sending database snapshot', fields);
    observer.snapshotSendStarted(this.id);
    let reason: string | null;
    try {
      const response = await postSnapshot({ ...sending, context: this.#context, url, message });
      reason = postProblem(this.#context, { to: this.id, url: `${url}/raft/snapshot`, response });
    } catch (error) {
      reason = reasonOf(error);
    }
    observer.snapshotSent(this.id, reason === null, (clock.monotonic() - startMs) / 1000);
    if (reason === null) {
      this.status.activate();
      observer.sent(this.id, bytes);
      log.info('sent database snapshot', fields);
      return true;
    }
    log.warn('failed to send database snapshot', { ...fields, error: reason });
    this.picker.unreachable(url);
    this.#postFailed({ action: 'post', source: 'sendMsgSnap', reason });
    unreachable(this.id);
    observer.sendFailed(this.id);
    return false;
  }

  /**
   * Deactivates the peer, unless the outbound message stream is open. That stream has its own
   * timeouts, and activates the peer only on connecting. If a failed POST deactivated the peer, the
   * peer would stay marked inactive although the stream works.
   */
  #postFailed(failure: Failure): void {
    if (!this.#writers.message.isAttached) this.status.deactivate(failure);
    if (this.#streamless === 'open') this.#streamless = 'closed';
  }

  #postSucceeded(): void {
    this.status.activate();
    if (!this.#writers.message.isAttached) this.#streamless = 'open';
  }

  attach(kind: StreamKind, response: ServerResponse, socket: Socket): void {
    this.#writers[kind].attach(response, socket);
    if (kind !== 'message') return;
    this.#streamless = 'closed';
    // Move the messages that wait for a POST to the new stream. Otherwise they could be stuck
    // behind a hanging POST, or arrive after newer messages on the stream.
    for (const message of this.#pipeline.takeQueued()) this.send(message);
    this.flush();
  }

  /**
   * Drives timeouts, redials and probes. The test kit sets `isLinkSound` if it knows that the link
   * works. Open streams then send no heartbeats and do not time out.
   */
  tick(nowMs: number, isLinkSound = false): void {
    if (!isLinkSound) {
      this.#writers.message.tick(nowMs);
      this.#writers.msgapp.tick(nowMs);
    }
    for (const reader of this.#readers) reader.tick(nowMs, isLinkSound);
    this.#prober.tick(nowMs, isLinkSound);
  }

  /** Stops reading from and probing a removed member. Sending works until `close`. */
  stopReceiving(): void {
    for (const reader of this.#readers) reader.close();
    this.#prober.close();
  }

  close(): void {
    this.#closing.abort();
    this.stopReceiving();
    this.#writers.message.close();
    this.#writers.msgapp.close();
    this.#pipeline.close();
  }
}

/** A peer that has contacted us but is not yet in our member list. It gets messages by POST. */
export class Remote {
  readonly #context: PeerContext;
  readonly #id: MemberId;
  readonly #pipeline: Pipeline;

  constructor(context: PeerContext, id: MemberId, urls: readonly string[]) {
    this.#context = context;
    this.#id = id;
    const status = new PeerStatus(context, id);
    this.#pipeline = new Pipeline(context, { id, picker: new UrlPicker(urls), status });
  }

  send(message: Message): void {
    if (this.#pipeline.enqueue(message)) return;
    this.#context.observer.sendFailed(this.#id);
    this.#context.log.warn('dropped Raft message since sending buffer is full', {
      'message-type': message.type,
      'local-member-id': hexId(this.#context.memberId),
      from: hexId(message.from),
      'remote-peer-id': hexId(this.#id),
    });
  }

  close(): void {
    this.#pipeline.close();
  }
}

// Posts messages to a peer that has not opened a stream. As in etcd, four requests run at once, on
// connections that are kept alive.

const SOURCE = 'pipeline';

type PostStatus = Pick<PeerStatus, 'activate' | 'deactivate'>;

class Pipeline {
  readonly #context: PeerContext;
  readonly #peer: MemberId;
  readonly #picker: UrlPicker;
  readonly #status: PostStatus;
  readonly #timeoutMs: number;
  readonly #queue: PipelineQueue;
  #posts = 0;
  readonly #closing = new AbortController();

  constructor(
    context: PeerContext,
    peer: { readonly id: MemberId; readonly picker: UrlPicker; readonly status: PostStatus },
  ) {
    this.#context = context;
    this.#peer = peer.id;
    this.#picker = peer.picker;
    this.#status = peer.status;
    this.#timeoutMs = context.dialTimeoutMs + SOCKET_TIMEOUT_MS;
    // Queued proposals expire after roughly the request timeout, when their clients have given up.
    this.#queue = new PipelineQueue(this.#timeoutMs, () => context.observer.sendFailed(peer.id));
  }

  /** Queues a message to be posted. Returns false, and drops it, if the queue is full. */
  enqueue(message: Message): boolean {
    if (!this.#queue.add(message, this.#context.clock.monotonic())) return false;
    this.#drainQueue();
    return true;
  }

  /** Removes and returns the messages whose POST has not begun. */
  takeQueued(): readonly Message[] {
    const messages: Message[] = [];
    for (let next = this.#take(); next !== null; next = this.#take()) messages.push(next);
    return messages;
  }

  #take(): Message | null {
    return this.#queue.take(this.#context.clock.monotonic());
  }

  close(): void {
    this.#queue.clear();
    this.#closing.abort();
  }

  #drainQueue(): void {
    while (this.#posts < limits.peerPipelinePostsMax && !this.#closing.signal.aborted) {
      const message = this.#take();
      if (message === null) return;
      this.#posts++;
      const done = (): void => {
        this.#posts--;
        this.#drainQueue();
      };
      this.#context.boundary.run('peers', () => this.#post(message).finally(done));
    }
  }

  async #post(message: Message): Promise<void> {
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
        timeoutMs: this.#timeoutMs,
        responseBytesMax: limits.peerErrorBodyBytesMax,
        signal: this.#closing.signal,
      });
      reason = postProblem(this.#context, { to: this.#peer, url: `${url}/raft`, response });
    } catch (error) {
      reason = reasonOf(error);
    }
    if (this.#closing.signal.aborted) return;
    if (reason === null) {
      this.#status.activate();
      observer.sent(this.#peer, body.length);
      return;
    }
    this.#picker.unreachable(url);
    this.#status.deactivate({ action: 'write', source: SOURCE, reason });
    this.#context.unreachable(this.#peer);
    observer.sendFailed(this.#peer);
  }
}

/** Returns why the peer rejected a POST, or `null` if it did not. Calls `removed` on status 403. */
function postProblem(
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
