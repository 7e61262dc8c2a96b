/**
 * The transport's state for one other member: streams in both directions, the pipeline that is used
 * while there is no stream, and the prober. A `Remote` has only a pipeline.
 */

import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { hexId, type MemberId } from '../base/types.ts';
import type { Message } from '../raft/messages.ts';
import type { LinkState, SnapMessage } from '../raft/peers.ts';
import { AppendOrder, isLargeAppend } from './append-order.ts';
import { type Failure, type PeerContext, PeerStatus, UrlPicker } from './context.ts';
import { reasonOf } from './exchange.ts';
import type { StreamKind } from './frames.ts';
import { Pipeline, type PostStatus, postProblem } from './pipeline.ts';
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
  readonly #appends: AppendOrder;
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
    const onLost = (message: Message): void => this.#postLost(message);
    this.#pipeline = new Pipeline(context, { id, picker: this.picker, status, onLost });
    this.#appends = new AppendOrder({
      post: (append, done) => this.#pipeline.postNow(append, done),
      resume: (appends) => this.#sendAll(appends),
    });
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
    const route = this.#routeOf(message);
    if (route.enqueue(message)) return;
    this.#context.unreachable(this.id);
    this.#context.observer.sendFailed(this.id);
    this.#context.log.warn('dropped internal Raft message since sending buffer is full', {
      'message-type': message.type,
      'local-member-id': hexId(this.#context.memberId),
      from: hexId(message.from),
      'remote-peer-id': hexId(this.id),
      'remote-peer-name': route instanceof StreamWriter ? `stream ${route.kind}` : 'pipeline',
      'remote-peer-active': this.status.activeSinceMs !== null,
    });
  }

  #routeOf(message: Message): StreamWriter | Pipeline | AppendOrder {
    const { message: messages, msgapp } = this.#writers;
    if (message.type === 'app' && this.#appends.isPosting) return this.#appends;
    if (message.type === 'app' && msgapp.isAttached) return msgapp;
    if (messages.isAttached) return messages;
    return isLargeAppend(message) ? this.#appends : this.#pipeline;
  }

  #sendAll(messages: readonly Message[]): void {
    for (const message of messages) this.send(message);
    this.flush();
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

  /**
   * Tells Raft that a POST has failed. A heartbeat or probe from before the stream opened is not
   * reported, because the leader would send everything again that is now in flight on the stream.
   */
  #postLost(message: Message): void {
    const isProbe = message.type === 'app' && !isLargeAppend(message);
    if (this.#writers.message.isAttached && (isProbe || message.type === 'heartbeat')) return;
    this.#context.unreachable(this.id);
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
    this.#sendAll(this.#pipeline.takeQueued());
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
    const onLost = (): void => context.unreachable(id);
    this.#pipeline = new Pipeline(context, { id, picker: new UrlPicker(urls), status, onLost });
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
