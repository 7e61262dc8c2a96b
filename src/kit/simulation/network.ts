/**
 * The simulated peer network, with delay, loss, duplication, reordering and one-way partitions.
 * Raft messages are sent in etcd's wire encoding, and snapshots as streams that can break.
 */

import { must } from '../../base/assert.ts';
import type { Boundary } from '../../base/boundary.ts';
import type { Random, SnapshotImage, Stop } from '../../base/ports.ts';
import type { ClusterId, MemberId } from '../../base/types.ts';
import { decodeMessage, encodeMessage } from '../../codec/raftpb.ts';
import type { OnRemote } from '../../member/ports.ts';
import { Pacer } from '../../peer/pacer.ts';
import type { Timeline } from '../../platform/timeline.ts';
import type { Message } from '../../raft/messages.ts';
import type { LinkState, PeerAddress, PeerEvents, Peers, SnapMessage } from '../../raft/peers.ts';
import { Lifetimes, type OnEffect } from './lifetimes.ts';
import type { SimProcess } from './process.ts';
import type { Trace } from './trace.ts';

/** The loss, duplication and delay of a link. Higher values are worse in every field. */
export interface Quality {
  /** How many messages per 1000 are lost. */
  lost: number;
  /** How many messages per 1000 are duplicated. */
  repeated: number;
  delayMs: number;
  /** The maximum random delay added to `delayMs` for each message. It causes reordering. */
  jitterMs: number;
}

const HEALTHY: Quality = { lost: 0, repeated: 0, delayMs: 0.3, jitterMs: 0.5 };
const QUALITIES = ['lost', 'repeated', 'delayMs', 'jitterMs'] as const;
/** The chance per 1000 that a snapshot stream breaks at each chunk on a bad network. */
const STREAM_BREAKS_PER_1000 = 20;
/** The time until a sender learns that its peer is unreachable. */
const UNREACHABLE_AFTER_MS = 20;
/** The interval at which a member dials its peers, even if it has no messages to send. */
const DIAL_MS = 300;
/** The interval at which TCP sends a packet again that was lost, or stopped by a cut. */
export const RETRANSMIT_MS = 200;
const ADDRESSES_MAX = 4096;

/** A link fault either cuts the link or overrides some fields of its `Quality`. */
export type LinkFault = { readonly isCut: true } | Partial<Quality>;

/** The network conditions in one direction between two machines. */
export class Link implements Quality {
  isCut = false;
  lost = HEALTHY.lost;
  repeated = HEALTHY.repeated;
  delayMs = HEALTHY.delayMs;
  jitterMs = HEALTHY.jitterMs;
  /** The bytes of the Raft messages and snapshots that the link has carried. */
  bytes = 0;
  readonly #cuts: Lifetimes<null>;
  readonly #slowdowns: Lifetimes<Partial<Quality>>;

  constructor(timeline: Timeline) {
    this.#cuts = new Lifetimes(timeline, (cuts) => {
      this.isCut = cuts.length > 0;
    });
    this.#slowdowns = new Lifetimes(timeline, (slowdowns) => {
      for (const name of QUALITIES) {
        const values = slowdowns.flatMap((slowdown) => slowdown[name] ?? []);
        this[name] = values.length === 0 ? HEALTHY[name] : Math.max(...values);
      }
    });
  }

  /** Applies a fault for `ms`. While faults overlap, each `Quality` field takes its worst value. */
  change(how: LinkFault, ms: number, onEffect?: OnEffect): void {
    if ('isCut' in how) this.#cuts.add(null, ms, onEffect);
    else this.#slowdowns.add(how, ms, onEffect);
  }

  /**
   * Whether the link is cut. If so, reports to the faults that cut it that they stopped traffic.
   */
  stops(): boolean {
    if (this.isCut) this.#cuts.reportEffect();
    return this.isCut;
  }

  /** Reports to the faults that make the link slow or lossy that a message was exposed to them. */
  carries(): void {
    if (!this.isCut) this.#slowdowns.reportEffect(this.#isInForce);
  }

  heal(): void {
    this.#cuts.endAll();
    this.#slowdowns.endAll();
    Object.assign(this, HEALTHY, { isCut: false });
  }

  readonly #isInForce = (slowdown: Partial<Quality>): boolean =>
    QUALITIES.some((name) => slowdown[name] === this[name] && this[name] !== HEALTHY[name]);
}

export class Network {
  readonly timeline: Timeline;
  readonly random: Random;
  readonly trace: Trace;
  readonly #links = new Map<number, Link>();
  readonly #listeners = new Map<MemberId, SimPeers>();
  readonly #streamFaults: Lifetimes<null>;
  /** Called when the member on `machine` grants a vote. */
  onVote: (machine: number) => void = () => {};
  /** The chance per 1000 that a snapshot stream breaks at each chunk. */
  streamBreaksPer1000 = 0;
  /**
   * Whether a member supports forwarded proposals that the leader appends only in a given term. If
   * not, it forwards proposals without a term, as etcd does.
   */
  checksProposalTerms: (id: MemberId) => boolean = () => true;
  /** The extra delay of the next forwarded proposal, as when its stream is stuck. */
  proposalDelayMs: () => number = () => 0;
  /** Whether the receiver ignores the message, as Go's etcd does with our extensions. */
  isIgnored: (message: Message) => boolean = () => false;
  /** If set, a lost peer request fails only at its timeout, or when the peer is reachable again. */
  isSilent = false;
  /** Whether the member on machine `from` finds its connections to member `to` refused. */
  isRefused: (from: number, to: MemberId) => boolean = () => false;
  /** Whether non-urgent Raft messages are delayed and merged by the `Pacer`, as in production. */
  isPaced = false;

  constructor(timeline: Timeline, random: Random, trace: Trace) {
    this.timeline = timeline;
    this.random = random;
    this.trace = trace;
    this.#streamFaults = new Lifetimes(timeline, (faults) => {
      this.streamBreaksPer1000 = faults.length === 0 ? 0 : STREAM_BREAKS_PER_1000;
    });
  }

  /** Returns the one-way link between two network addresses, creating it if needed. */
  link(from: number, to: number): Link {
    const name = from * ADDRESSES_MAX + to;
    return this.#links.getOrInsertComputed(name, () => new Link(this.timeline));
  }

  /** Applies the fault `how` for `ms` to both directions of the link between two addresses. */
  change(one: number, other: number, how: LinkFault, ms: number, onEffect?: OnEffect): void {
    this.link(one, other).change(how, ms, onEffect);
    this.link(other, one).change(how, ms, onEffect);
  }

  /** Makes snapshot transfers break at random for the next `ms` milliseconds. */
  breakStreams(ms: number): void {
    this.#streamFaults.add(null, ms);
  }

  heal(): void {
    for (const link of this.#links.values()) link.heal();
    this.#streamFaults.endAll();
    this.streamBreaksPer1000 = 0;
  }

  join(peers: SimPeers): void {
    this.#listeners.set(peers.id, peers);
  }

  /** Returns the transport of member `id`, or null if the member is not running. */
  listener(id: MemberId): SimPeers | null {
    const peers = this.#listeners.get(id);
    return peers === undefined || peers.proc.hasExited || peers.isClosed ? null : peers;
  }

  /** The running member that has this peer URL, whatever its ID. */
  listenerAt(url: string | undefined): SimPeers | null {
    const listeners = [...this.#listeners.keys()].map((id) => this.listener(id));
    return listeners.find((peers) => peers !== null && peers.peerUrl === url) ?? null;
  }

  travelMs(link: Link): number {
    link.carries();
    return link.delayMs + (link.jitterMs * this.random.below(1000)) / 1000;
  }

  chance(ofThousand: number): boolean {
    return ofThousand > 0 && this.random.below(1000) < ofThousand;
  }
}

interface SimPeersOptions {
  readonly id: MemberId;
  readonly clusterId: ClusterId;
  readonly machine: number;
  readonly peerUrl: string;
  readonly proc: SimProcess;
  readonly boundary: Boundary;
  readonly onRemote: OnRemote | undefined;
}

export class SimPeers implements Peers {
  readonly id: MemberId;
  readonly machine: number;
  readonly peerUrl: string;
  readonly proc: SimProcess;
  isClosed = false;
  readonly #network: Network;
  readonly #options: SimPeersOptions;
  readonly #known = new Set<MemberId>();
  readonly #urls = new Map<MemberId, string | undefined>();
  #removed: ReadonlySet<MemberId> = new Set();
  readonly #activeSince = new Map<MemberId, number>();
  readonly #pacer: Pacer;
  readonly #paced = new Set<MemberId>();
  #events: PeerEvents | null = null;
  #stopDialing: Stop | null = null;

  constructor(network: Network, options: SimPeersOptions) {
    this.#options = options;
    this.#network = network;
    this.id = options.id;
    this.machine = options.machine;
    this.peerUrl = options.peerUrl;
    this.proc = options.proc;
    const { clock } = this.proc;
    const every: typeof clock.every = (ms, fn) =>
      clock.every(ms, () => {
        network.trace.count(`messages held for ${ms} ms`);
        fn();
      });
    const { boundary } = options;
    this.#pacer = new Pacer({ clock: { ...clock, every }, boundary, holdsCommits: true });
  }

  get events(): PeerEvents {
    return must(this.#events, 'the replica has joined its peers');
  }

  start(events: PeerEvents): void {
    this.#events = events;
    this.#network.join(this);
    this.#stopDialing = this.proc.clock.every(DIAL_MS, () => {
      for (const id of this.#known) if (id !== this.id) this.#dial(id);
    });
  }

  /** Returns the transport of member `id`, or null if it is down or belongs to another cluster. */
  #listener(id: MemberId): SimPeers | null {
    const peers = this.#network.listener(id);
    return peers !== null && peers.#options.clusterId === this.#options.clusterId ? peers : null;
  }

  #dial(id: MemberId): void {
    const target = this.#listener(id);
    if (target === null) {
      this.#activeSince.delete(id);
      return;
    }
    const link = this.#network.link(this.machine, target.machine);
    const back = this.#network.link(target.machine, this.machine);
    if (link.stops() || back.stops()) {
      this.#activeSince.delete(id);
      return;
    }
    // Skip the dial if the target already counts this member as active and not removed.
    if (target.#activeSince.has(this.id) && !target.#removed.has(this.id)) return;
    const travelMs = this.#network.travelMs(link);
    this.proc.after(travelMs, () => target.proc.run(() => target.#refuses(this)));
  }

  setMembers(members: readonly PeerAddress[], removed: ReadonlySet<MemberId>): void {
    for (const { id, peerUrls } of members) {
      this.#known.add(id);
      this.#urls.set(id, peerUrls[0]);
    }
    for (const id of removed) this.#known.delete(id);
    this.#removed = new Set(removed);
    if (!this.#network.isPaced) return;
    const outlet = { send: (message: Message) => this.#post(message), flush() {} };
    for (const { id, isLearner } of members) {
      if (id === this.id) continue;
      this.#paced.add(id);
      this.#pacer.set(id, outlet, isLearner !== true);
    }
    for (const id of removed) this.#pacer.remove(id);
  }

  activeSinceMs(id: MemberId): number | null {
    return this.#activeSince.get(id) ?? null;
  }

  checksProposalTerms(id: MemberId): boolean {
    return this.#network.checksProposalTerms(id);
  }

  linkTo(id: MemberId): LinkState {
    return this.#network.isRefused(this.machine, id) ? 'refused' : 'open';
  }

  send(messages: readonly Message[]): void {
    for (const message of messages) {
      if (this.#known.has(message.to) && !this.#paced.has(message.to)) this.#post(message);
    }
    this.#pacer.send(messages);
  }

  #post(message: Message): void {
    if (this.proc.hasExited || this.isClosed) return;
    const { timeline, trace } = this.#network;
    const bytes = encodeMessage(message);
    const target = this.#listener(message.to);
    if (message.type === 'vote-resp' && !message.reject) this.#network.onVote(this.machine);
    if (target === null) {
      this.#misdeliver(message);
      this.#lost(message.to);
      return;
    }
    const link = this.#network.link(this.machine, target.machine);
    if (link.stops() || this.#network.chance(link.lost)) {
      trace.count(link.isCut ? 'messages cut off' : 'messages lost');
      if (link.isCut) this.#lost(message.to);
      return;
    }
    link.bytes += bytes.length;
    // Never duplicate a forwarded proposal. It would be applied twice, as in etcd, and neither
    // etcd's transport nor ours resends one.
    const isDuplicated = message.type !== 'prop' && this.#network.chance(link.repeated);
    const copies = isDuplicated ? 2 : 1;
    if (copies === 2) trace.count('messages repeated');
    const lagMs = this.proc.lagMs + (message.type === 'prop' ? this.#network.proposalDelayMs() : 0);
    for (let copy = 0; copy < copies; copy++) {
      timeline.after(lagMs + this.#network.travelMs(link), () => {
        const listener = this.#listener(message.to);
        if (listener === null || link.stops()) return;
        trace.count('messages');
        const line = (): string => `${this.machine}>${listener.machine} ${describe(message)}`;
        trace.addBytes(timeline.nowMs, bytes, line);
        listener.proc.run(() => listener.#receive(bytes, this));
      });
    }
  }

  /**
   * If another member now listens at the peer URL of a heartbeat's intended receiver, notifies that
   * member that it got a misaddressed message.
   */
  #misdeliver(message: Message): void {
    if (message.type !== 'heartbeat') return;
    const other = this.#network.listenerAt(this.#urls.get(message.to));
    if (other === null || this.#listener(other.id) === null) return;
    const { isCut, delayMs } = this.#network.link(this.machine, other.machine);
    if (!isCut) other.proc.after(delayMs, () => other.events.misaddressed?.(message));
  }

  #lost(to: MemberId): void {
    this.#activeSince.delete(to);
    if (this.#network.random.below(2) === 0) return;
    this.proc.after(UNREACHABLE_AFTER_MS, () => this.events.unreachable(to));
  }

  #receive(bytes: Uint8Array, from: SimPeers): void {
    if (this.#refuses(from)) return;
    const message = must(decodeMessage(bytes), 'a message that was encoded can be decoded');
    if (this.#network.isIgnored(message)) return;
    this.#pacer.received(message);
    this.events.message(message);
  }

  /** Whether to reject traffic from `from`. As in etcd, a removed sender is told of its removal. */
  #refuses(from: SimPeers): boolean {
    if (this.isClosed) return true;
    if (!this.#removed.has(from.id)) {
      if (!this.#known.has(from.id)) this.#options.onRemote?.(from.id, [from.peerUrl]);
      // etcd: accept unknown senders, since this member may not have applied their addition yet.
      this.#known.add(from.id);
      if (!this.#activeSince.has(from.id)) {
        this.#activeSince.set(from.id, this.#network.timeline.nowMs);
      }
      return false;
    }
    const back = this.#network.link(this.machine, from.machine);
    if (!back.isCut) from.proc.after(this.#network.travelMs(back), () => from.events.removed());
    return true;
  }

  async sendSnapshot(
    message: SnapMessage,
    image: SnapshotImage,
    signal: AbortSignal,
  ): Promise<boolean> {
    const { trace, timeline } = this.#network;
    const target = this.#listener(message.to);
    const { index } = message.snapshot.metadata;
    const name = `${this.machine}>${target?.machine ?? '?'} state ${index}`;
    trace.add(timeline.nowMs, `${name} begins`);
    const taken = target === null ? false : await this.#stream(message, image, target, signal);
    trace.add(timeline.nowMs, `${name} ${taken ? 'taken' : 'not taken'}`);
    trace.count(taken ? 'snapshots sent' : 'snapshots refused');
    await image.close();
    return taken;
  }

  #stream(
    message: SnapMessage,
    image: SnapshotImage,
    target: SimPeers,
    signal: AbortSignal,
  ): Promise<boolean> {
    return new Promise((resolve) => {
      const link = this.#network.link(this.machine, target.machine);
      const respond = (taken: boolean): void =>
        this.proc.after(this.#network.travelMs(link), () => resolve(taken));
      signal.addEventListener('abort', () => resolve(false));
      target.proc.onExit(() => respond(false));
      const bytes = encodeMessage(message);
      const begin = (): void => {
        if (target.#refuses(this) || link.stops()) {
          respond(false);
          return;
        }
        const received = must(decodeMessage(bytes), 'a message that was encoded can be decoded');
        const body = this.#chunks(image, target, link);
        target.events.snapshot(received as SnapMessage, body).then(
          () => respond(true),
          () => respond(false),
        );
      };
      this.proc.after(this.#network.travelMs(link), () => target.proc.run(begin));
    });
  }

  /** Streams a snapshot's chunks. It runs in the receiver's process, except for reading `image`. */
  async *#chunks(image: SnapshotImage, target: SimPeers, link: Link): AsyncGenerator<Uint8Array> {
    const broken = new Promise<never>((_resolve, reject) => {
      const breakOff = (): void => target.proc.after(0, () => reject(new Error('broken off')));
      this.proc.onExit(breakOff);
    });
    // Avoid an unhandled rejection if the sender exits while nothing awaits `broken`.
    broken.catch(() => {});
    const chunks = image.read()[Symbol.asyncIterator]();
    for (;;) {
      await Promise.race([target.proc.sleep(this.#network.travelMs(link)), broken]);
      if (link.stops() || this.#network.chance(this.#network.streamBreaksPer1000)) {
        throw new Error('broken off');
      }
      const next = await Promise.race([chunks.next(), broken]);
      if (next.done === true) return;
      link.bytes += next.value.length;
      yield Uint8Array.prototype.slice.call(next.value);
    }
  }

  async close(): Promise<void> {
    for (const id of this.#paced) this.#pacer.remove(id);
    this.isClosed = true;
    this.#stopDialing?.();
  }
}

function describe(message: Message): string {
  const parts: string[] = [message.type];
  if ('term' in message) parts.push(`t${message.term}`);
  if ('index' in message) parts.push(`i${message.index}`);
  if ('entries' in message) parts.push(`n${message.entries.length}`);
  if ('commit' in message) parts.push(`c${message.commit}`);
  if ('reject' in message && message.reject) parts.push('reject');
  return parts.join(' ');
}
