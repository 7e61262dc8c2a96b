/**
 * Fault injection between embedded members. One list of rules applies to all peer traffic: Raft
 * messages, snapshots, and requests such as forwarded lease renewals.
 *
 * In manual time, members in this process skip link heartbeats, probes and repeated version polls,
 * which would take most of the CPU time of a long advance. Raft's own heartbeats are always sent.
 */

import { pause, type Stop } from '../../../base/ports.ts';
import type { Index, MemberId } from '../../../base/types.ts';
import type { AroundRequest } from '../../../peer/client.ts';
import type { PeerResponse } from '../../../peer/exchange.ts';
import { after } from '../../../platform/clock.ts';
import { systemRandom } from '../../../platform/random.ts';
import type { Message } from '../../../raft/messages.ts';
import type { PeerAddress, Peers } from '../../../raft/peers.ts';
import type { ReplicaStatus } from '../../../replica/roles.ts';
import type { Activity } from '../time/activity.ts';
import type { DelayClock, Time } from '../time/time.ts';
import type { Pause } from './pause.ts';
import { cuts, PeerFaults, type PeerRule } from './peer-faults.ts';

interface NetworkNode {
  readonly name: string;
  readonly memberId: MemberId | null;
  readonly peerUrls: readonly string[];
  readonly pause: Pause;
  /** Whether the member is running and not paused. */
  readonly isActive: boolean;
  readonly running: { readonly replica: Pick<ReplicaStatus, 'stopping' | 'applied'> } | null;
}

type End = NetworkNode | undefined;

/** A forwarded write that a partition has kept from the leader. */
interface Stranded {
  readonly from: NetworkNode;
  readonly to: End;
  readonly sentMs: number;
  /** The transport of the run that has sent it. */
  readonly sender: Peers;
  deliver(): void;
}

const PARTS = 1_000_000;
/** Above this many delayed messages, further ones are dropped, which Raft tolerates. */
const DELAYED_MAX = 100_000;
const RETRANSMIT_MS = 50;
const RETRANSMITS_MAX = 200;
/** etcd closes a peer connection that has been silent for this long, and loses its unsent data. */
const SILENCE_MS_MAX = 5000;
const unreachable = (): Error => new Error('the member is unreachable (injected fault)');

export class PeerNetwork extends PeerFaults {
  /** The members that a fork must not contact: its copied data still lists the original cluster. */
  readonly strangers: Set<MemberId> = new Set();
  readonly #nodes: readonly NetworkNode[];
  readonly #clock: DelayClock;
  readonly #activity: Activity;
  /**
   * The messages in flight, keyed by `routeOf`. Manual time does not advance until each message's
   * `Stop` function is called.
   */
  readonly #inFlight = new Map<string, Stop>();
  /** Caches each replica's response to `/version`, which is valid until it applies more entries. */
  readonly #versions = new WeakMap<object, { applied: Index; response: PeerResponse }>();
  /** Set once a member has advertised a URL that is not its listener's, such as a proxy's. */
  #isRerouted = false;
  #delayed = 0;
  /** TCP would retransmit these after a short partition. Raft repeats all other messages itself. */
  readonly #stranded = new Set<Stranded>();

  /** `nodes` is the cluster's own array, which changes as members are added and removed. */
  constructor(nodes: readonly NetworkNode[], time: Time, onChange: () => void) {
    super(() => {
      onChange();
      this.#retransmit();
    });
    this.#nodes = nodes;
    this.#clock = time.delayClock;
    this.#activity = time.activity;
  }

  /** Wraps the Raft transport of `self`, so that the rules in `faults` apply to its traffic. */
  peers(self: NetworkNode, inner: Peers): Peers {
    const isCut = (from: MemberId): boolean =>
      this.faults.hit(cuts(this.#node(from), self)).length > 0;
    // The last append to each member outside this group, kept for resending. Such a member refuses
    // appends while it joins, and manual time sends no heartbeat that would make the leader retry.
    const appends = new Map<MemberId, { readonly message: Message; left: number; stop?: Stop }>();
    const resendTo = (id: MemberId): void => {
      const last = appends.get(id);
      if (last === undefined || last.left-- <= 0) return;
      const deliver = (): void => inner.send([last.message]);
      last.stop?.();
      last.stop = after(this.#clock, RETRANSMIT_MS, () =>
        self.pause.run(() => this.#carry(self, undefined, deliver)),
      );
    };
    const send = (messages: readonly Message[]): void => {
      for (const message of messages) {
        if (this.#clock.isManual && message.type === 'app' && !this.#node(message.to)) {
          appends.get(message.to)?.stop?.();
          appends.set(message.to, { message, left: RETRANSMITS_MAX });
        }
        const willArrive =
          this.#isDirect(this.#node(message.to)) && inner.activeSinceMs(message.to) !== null;
        if (willArrive) this.#expect(routeOf(message));
      }
      inner.send(messages);
    };
    return {
      start: (events) =>
        inner.start({
          ...events,
          message: (message) => {
            if (this.#inFlight.size > 0) this.#arrived(routeOf(message));
            if (!isCut(message.from)) events.message(message);
          },
          snapshot: (message, body) =>
            isCut(message.from) || self.pause.isPaused
              ? Promise.reject(unreachable())
              : events.snapshot(message, body),
          unreachable(id) {
            events.unreachable(id);
            resendTo(id);
          },
          // A connection that is known to work needs no heartbeats. Injected faults do not matter
          // here, because they drop messages but leave connections open.
          isLinkSound: (id) => this.#isDirect(self) && this.#isDirect(this.#node(id)),
        }),
      send: (messages) =>
        self.pause.run(() => {
          if (this.faults.active.length === 0) return send(messages);
          for (const message of messages) {
            const to = this.#node(message.to);
            const deliver = (): void => send([message]);
            this.#carry(self, to, deliver);
            if (message.type !== 'prop' || !this.faults.has(cuts(self, to))) continue;
            this.#strand({
              from: self,
              to,
              sentMs: this.#clock.monotonic(),
              sender: inner,
              deliver,
            });
          }
        }),
      sendSnapshot: async (message, image, signal) => {
        const delayMs = this.#delayOf(self, this.#node(message.to));
        if (delayMs !== null) {
          if (delayMs > 0) await pause(this.#clock, delayMs, signal);
          return inner.sendSnapshot(message, image, signal);
        }
        await image.close();
        return false;
      },
      setMembers: (members, removed) => {
        this.#isRerouted ||= members.some((member) => this.#hasOtherUrl(member));
        inner.setMembers(
          members.filter(({ id }) => !this.strangers.has(id)),
          removed,
        );
      },
      linkTo: (id) => inner.linkTo(id),
      checksProposalTerms: (id) => inner.checksProposalTerms(id),
      failureOf: (id) => inner.failureOf?.(id) ?? null,
      activeSinceMs: (id) => (this.connects(self, this.#node(id)) ? inner.activeSinceMs(id) : null),
      close: () => {
        for (const route of this.#inFlight.keys()) this.#arrived(route);
        for (const { stop } of appends.values()) stop?.();
        appends.clear();
        for (const each of this.#stranded) if (each.sender === inner) this.#stranded.delete(each);
        return inner.close();
      },
    };
  }

  /**
   * Returns a hook that applies `faults` to the peer HTTP requests of `self`. If the receiver is
   * cut off or paused, a forwarded client call hangs, as on a real network, and any other request
   * fails at once.
   */
  requests(self: NetworkNode): AroundRequest {
    const travel = async (from: End, to: End, signal?: AbortSignal): Promise<void> => {
      let delayMs = this.#delayOf(from, to);
      while (delayMs === null || to?.pause.isPaused === true) {
        if (signal === undefined) throw unreachable();
        await pause(this.#clock, RETRANSMIT_MS, signal);
        if (signal.aborted) throw unreachable();
        delayMs = this.#delayOf(from, to);
      }
      const stopping = self.running?.replica.stopping;
      if (delayMs > 0 && stopping !== undefined) await pause(this.#clock, delayMs, stopping);
    };
    return async (url, send, { path, signal }) => {
      const other = this.#nodes.find(({ peerUrls }) => peerUrls.includes(url));
      await travel(self, other, signal);
      const response = await (path === '/version' ? this.#version(other, send) : send());
      await travel(other, self, signal);
      return response;
    };
  }

  /**
   * Makes manual time wait until a message arrives. If time jumped while heartbeats were in flight,
   * an election would follow and extend every lease.
   */
  #expect(route: string): void {
    if (!this.#inFlight.has(route)) this.#inFlight.set(route, this.#activity.expect(route));
  }

  #arrived(route: string): void {
    this.#inFlight.get(route)?.();
    this.#inFlight.delete(route);
  }

  async #version(node: End, send: () => Promise<PeerResponse>): Promise<PeerResponse> {
    const replica = node?.running?.replica;
    if (replica === undefined || !this.#isDirect(node)) return send();
    const { applied } = replica;
    const last = this.#versions.get(replica);
    if (last?.applied === applied) return last.response;
    const response = await send();
    if (response.status === 200) this.#versions.set(replica, { applied, response });
    return response;
  }

  /** Whether `node` is certain to respond at its peer URLs without manual time advancing. */
  #isDirect(node: End): boolean {
    return this.#clock.isManual && !this.#isRerouted && node?.isActive === true;
  }

  #hasOtherUrl({ id, peerUrls }: PeerAddress): boolean {
    const node = this.#node(id);
    return node !== undefined && peerUrls.some((url) => !node.peerUrls.includes(url));
  }

  #node(id: MemberId): End {
    return this.#nodes.find(({ memberId }) => memberId === id);
  }

  #strand(write: Stranded): void {
    for (const each of this.#stranded) {
      if (write.sentMs - each.sentMs <= SILENCE_MS_MAX) break;
      this.#stranded.delete(each);
    }
    if (this.#stranded.size < DELAYED_MAX) this.#stranded.add(write);
  }

  #retransmit(): void {
    for (const each of this.#stranded) {
      const { from, to, sentMs, deliver } = each;
      const isLost = this.#clock.monotonic() - sentMs > SILENCE_MS_MAX;
      if (!isLost && this.faults.has(cuts(from, to))) continue;
      this.#stranded.delete(each);
      if (!isLost) from.pause.run(() => this.#carry(from, to, deliver));
    }
  }

  #carry(from: End, to: End, deliver: () => void): void {
    const delayMs = this.#delayOf(from, to);
    if (delayMs === 0) return deliver();
    if (delayMs === null || this.#delayed >= DELAYED_MAX) return;
    this.#delayed++;
    after(this.#clock, delayMs, () => {
      this.#delayed--;
      deliver();
    });
  }

  /** Returns the delay of one message, or null if it is dropped. Counts the faults' hits. */
  #delayOf(from: End, to: End): number | null {
    if (from === to) return 0;
    const applies = (rule: PeerRule): boolean => rule.covers(from?.name ?? null, to?.name ?? null);
    const drops = (rule: PeerRule): boolean => systemRandom.below(PARTS) < rule.loss * PARTS;
    if (this.faults.hit((rule) => applies(rule) && drops(rule)).length > 0) return null;
    const delays = this.faults.hit((rule) => applies(rule) && rule.delayMs > 0);
    return delays.reduce((sum, { delayMs }) => sum + delayMs, 0);
  }
}

function routeOf({ from, to, type }: Message): string {
  return `${from} ${to} ${type}`;
}
