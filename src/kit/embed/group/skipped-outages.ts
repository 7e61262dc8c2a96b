/**
 * Fails a test in which manual time passes during a fault or an election. A service that runs in real
 * time makes few calls meanwhile, or none, so it may pass a test that it would fail against etcd. It
 * only warns when an election is due and manual time stands still, which depends on real time.
 *
 * The kit cannot see which URLs a client knows. So a fault of any member concerns every client, and
 * only the fault of a link is limited to the clients of that link.
 */

import type { Stop } from '../../../base/ports.ts';
import { memberClock } from '../../../platform/clock.ts';
import type { Caller } from '../../../server/calls/access.ts';
import type { RpcGate } from '../../../server/calls/rpc-gate.ts';
import { type Clients, MANUAL_TIME_HEADER } from '../clients.ts';
import type { Link } from '../link.ts';
import type { EmbeddedHost, Surroundings } from './embedded-host.ts';
import { leaderOf } from './quorum.ts';

type Watched = Pick<Surroundings, 'calls' | 'hosts' | 'network' | 'plan' | 'voters'> & {
  readonly links: Iterable<Link>;
  readonly clients: Clients;
  hint(code: 'ETCD_NODE_SKIPPED_OUTAGE', text: string): void;
};

/** How often per election timeout of real time a cluster is checked for a leader. */
const IDLE_CHECKS = 4;
const ADVICE =
  'A client that runs in real time may have missed this outage, so the test could pass even if ' +
  'your service cannot survive it. Test faults in real time, and give the service a short TTL. ' +
  "If the client only checks the test's results, set the option skippedOutages to 'ignore'.";

export class SkippedOutages {
  readonly #group: Watched;
  /** Stops the checks in real time. It is null while nothing is watched. */
  #stop: Stop | null = null;
  #leaderlessChecks = 0;
  #hasRealTimeClient = false;
  #hasSkipped = false;
  readonly #realTimeLinks = new WeakSet<Link>();
  /** The members that a client may know, including those that have been removed since. */
  #members = new Set<EmbeddedHost>();

  constructor(group: Watched) {
    this.#group = group;
  }

  /** Starts watching, once the members have had their first election. */
  start(): void {
    const { time, skippedOutages } = this.#group.plan.kit;
    if (time !== 'manual' || skippedOutages === 'ignore') return;
    this.#hasSkipped = false;
    this.#stop ??= memberClock.every(this.#electionMs / IDLE_CHECKS, () => this.#checkIdle());
    this.#members = new Set(this.#group.hosts);
  }

  stop(): void {
    this.#stop?.();
    this.#stop = null;
  }

  added(host: EmbeddedHost): void {
    this.#members.add(host);
  }

  /**
   * Notes a client's connection, which reveals a client that is idle or uses the v2 API. If some
   * clients follow manual time, the connection may be theirs, and only the calls tell them apart.
   */
  connected(): void {
    this.#hasRealTimeClient ||= !this.#group.clients.followManualTime;
  }

  /** Wraps `inner` to note the calls of clients that run in real time. */
  gate(inner: RpcGate, linkOf: (caller: Caller) => Link | null): RpcGate {
    const noted = (caller: Caller): Caller => {
      if (caller.metadata(MANUAL_TIME_HEADER) !== null) return caller;
      this.#hasRealTimeClient = true;
      const link = linkOf(caller);
      if (link !== null) this.#realTimeLinks.add(link);
      return caller;
    };
    return {
      ...inner,
      unary: (method, request, caller) => inner.unary(method, request, noted(caller)),
      stream: (method, caller, output) => inner.stream(method, noted(caller), output),
    };
  }

  /**
   * Checks a step of manual time. `waitedMs` is null in `advance`, and otherwise the time that an
   * operation of the kit has taken so far. Any operation may take a few steps while the members
   * work, so only a wait that approaches the length of an election counts.
   */
  check(waitedMs: number | null): void {
    if (this.#stop === null || (waitedMs !== null && waitedMs < this.#electionMs / 2)) return;
    const [outage] = this.#outages();
    if (outage === undefined || this.#hasSkipped) return;
    this.#hasSkipped = true;
    const text = `Manual time passed while ${outage}`;
    this.#group.calls.unhit.addOutage(text, `${text}. ${ADVICE}`);
  }

  /** Notices a test that sleeps through an outage, in which real time would hold an election. */
  #checkIdle(): void {
    const group = this.#group;
    const isDue = this.#hasRealTimeClient && group.hosts.length > 1 && !leaderOf(group);
    this.#leaderlessChecks = isDue ? this.#leaderlessChecks + 1 : 0;
    if (this.#leaderlessChecks <= IDLE_CHECKS) return;
    group.hint(
      'ETCD_NODE_SKIPPED_OUTAGE',
      `manual time stood still while etcd had no leader. ${ADVICE}`,
    );
  }

  get #electionMs(): number {
    return this.#group.plan.settings.electionTimeout ?? 1000;
  }

  /** Describes whatever a client that runs in real time could meet now. */
  *#outages(): Iterable<string> {
    const { calls, clients, links, network } = this.#group;
    const exposed = [...links].filter(
      (link) => this.#realTimeLinks.has(link) || (link.wasUsed && !clients.followManualTime),
    );
    for (const { hasFault, name } of exposed) if (hasFault) yield `${name} had a fault`;
    if (!this.#hasRealTimeClient) return;
    for (const { rule } of calls.rules.active) {
      const { link } = rule.scope;
      const applies = link === undefined || exposed.some(({ name }) => name === link);
      if (applies) yield `${rule.text} was active`;
    }
    if (leaderOf(this.#group) === undefined) yield 'etcd had no leader';
    for (const member of this.#members) yield* member.outages();
    // The members' own traffic hits every network fault that has an effect on them.
    for (const { hits, rule } of network.faults.active) {
      if (hits > 0 || rule.clientsOf !== undefined) yield "the members' network had a fault";
    }
  }
}
