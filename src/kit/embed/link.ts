/** Implements links: proxies to a member or cluster, whose faults affect only their own clients. */

import { assert } from '../../base/assert.ts';
import { errors } from '../../base/errors.ts';
import { type Fault, InjectedFault } from '../../base/fault.ts';
import { ValueError } from '../../base/value-error.ts';
import type { EtcdClient } from '../../client/client.ts';
import type { ConnectOptions } from '../../client/transport/connection.ts';
import type { FaultProxy } from '../../platform/fault-proxy.ts';
import { type CallSource, ScopedCalls } from './calls/controls.ts';
import type { CallControls } from './calls/types.ts';
import type { Detour } from './clients.ts';
import { Pause } from './faults/pause.ts';
import type { ExpiredLease, ExpireOptions } from './leases/expiry.ts';

/** Options of a link. Its client options default to those of the member or cluster. */
export interface LinkOptions extends ConnectOptions {
  /**
   * The link's name in the call log. It must differ from those of all open links. Default: `link1`,
   * `link2` and so on.
   */
  readonly name?: string;
  /** Whether `advance` runs this client's timers. Default: the member's option `clientTime`. */
  readonly clientTime?: 'real' | 'manual';
}

/**
 * A proxy with its own URLs, created by `link`. A client of any library or language can use it. Its
 * faults affect only the clients that do. The member list that they receive has the link's URLs,
 * so a client that discovers members stays on the link.
 *
 * @example
 * ```ts
 * await using link = await etcd.link();
 * const fault = link.blackHole();
 * await link.client.get('a', { timeoutMs: 100 }).catch(() => console.log('timed out'));
 * await etcd.client.put('a', '1'); // Other clients are not affected.
 * fault.clear();
 * ```
 */
export interface ClientLink extends AsyncDisposable, CallControls {
  /** The link's name in the call log. */
  readonly name: string;
  /** One URL for each client URL of the members. */
  readonly clientUrls: string[];
  /** A client that uses these URLs, even after `syncEndpoints`. It is closed with the link. */
  readonly client: EtcdClient;
  /** Closes open connections, and new ones as they arrive. */
  cut(): Fault;
  /** Delays traffic in each direction. In manual time, both real time and `advance` count. */
  delay(duration: string | number): Fault;
  /** Connections stay open, but nothing arrives until the fault is cleared. */
  blackHole(): Fault;
  /**
   * Drops all data on the open connections without closing them, as when a NAT forgets them. New
   * connections work. Clearing the fault closes the dead ones. Each lost chunk of data is a hit.
   */
  silenceConnections(): Fault;
  /** Freezes `client`: its traffic and timers wait, so it does not notice that it lost a lease. */
  pause(): Fault;
  /**
   * Waits until the leases of this link's clients have expired, and returns them. The link must be
   * cut off by `cut`, `blackHole` or `pause`, so its clients live through an outage of a whole TTL.
   * Manual time advances by that much. The leases are those that were granted or renewed through
   * the link, and that no other client renews. Each is a hit of the link's fault.
   *
   * With an option, the link need not be cut off, and its leases are then revoked at once. A holder's
   * notification waits for the end of a `blackHole`, and `cut` closes the stream that it needs.
   *
   * @throws `ValueError` if the link must be cut off and is not, if no lease would expire, if it
   * would wait for a TTL over 60 s in real time, or without a quorum.
   * @example
   * ```ts
   * await using link = await etcd.link();
   * await link.client.put('service/a', '10.0.0.1', { lease: await link.client.lease(2) });
   * link.blackHole();
   * await link.expireLeases();
   * console.log(await etcd.client.get('service/a')); // null
   * ```
   */
  expireLeases(options?: ExpireOptions): Promise<readonly ExpiredLease[]>;
  /** Clears the faults of this link. */
  heal(): void;
  /** Closes the link's ports, its connections and `client`. */
  close(): Promise<void>;
}

interface LinkParts {
  readonly name: string;
  readonly proxy: FaultProxy;
  readonly group: CallSource;
  /** Opens a proxy port that forwards to the member URL `target`, and returns that port's URL. */
  forward(target: string): Promise<string>;
  connect(urls: readonly string[], detour: Detour): EtcdClient;
  expireLeases(options?: ExpireOptions): Promise<readonly ExpiredLease[]>;
  /** Called when a fault is cleared, after which clients may find their connections closed. */
  onFaultEnd(): void;
  onClose(): void;
}

export class Link extends ScopedCalls implements ClientLink {
  readonly name: string;
  readonly #parts: LinkParts;
  readonly #proxy: FaultProxy;
  readonly #pause = new Pause();
  /** The active faults that block all lease renewals, even on a new connection. */
  readonly #outages = new Set<InjectedFault<unknown>>();
  /** Maps the client URL of each member that the link is for to the proxy URL that forwards to it. */
  #routes = new Map<string, string>();
  /** The same for any member, including those that a client has found in the member list. */
  readonly #forwarded = new Map<string, Promise<string>>();
  #client: EtcdClient | null = null;
  #isClosed = false;

  constructor(parts: LinkParts) {
    super(parts.group, { link: parts.name });
    this.name = parts.name;
    this.#parts = parts;
    this.#proxy = parts.proxy;
  }

  protected checkCan(use: string): void {
    if (this.#isClosed && use !== 'read') throw new ValueError('this link is closed');
    if (!this.#routes.keys().some((url) => url.startsWith('unix'))) return;
    throw new ValueError("a link's calls cannot be told apart on a Unix socket: use a TCP URL");
  }

  /** Sets the member URLs to proxy. New targets get a proxy URL, and known ones keep theirs. */
  async route(targets: readonly string[]): Promise<void> {
    const routes = new Map<string, string>();
    for (const target of targets) {
      routes.set(target, await this.urlFor(target));
    }
    this.#routes = routes;
    this.client.setEndpoints(this.clientUrls);
  }

  /** Whether the connection from `address` to one of a member's `listenUrls` uses this link. */
  carries(address: string, listenUrls: readonly string[]): boolean {
    return this.#proxy.carries(address, listenUrls);
  }

  /** Returns the link's URL for a member's client URL, and opens its port on first use. */
  urlFor(target: string): Promise<string> {
    if (this.#isClosed) return Promise.reject(errors.stopped);
    const url = this.#forwarded.get(target) ?? this.#parts.forward(target);
    this.#forwarded.set(target, url);
    url.catch(() => this.#forwarded.delete(target));
    return url;
  }

  get clientUrls(): string[] {
    return [...this.#routes.values()];
  }

  get client(): EtcdClient {
    this.#client ??= this.#parts.connect(this.clientUrls, {
      pause: this.#pause,
      route: (url) => this.#routes.get(url),
    });
    return this.#client;
  }

  cut(): Fault {
    return this.logged(this.#outage(this.#proxy.cut()), 'cut');
  }

  delay(duration: string | number): Fault {
    return this.loggedDelay(
      this.#tracked(this.#proxy.delay(duration)),
      'delay',
      duration,
      duration,
    );
  }

  blackHole(): Fault {
    return this.logged(this.#outage(this.#proxy.blackHole()), 'blackHole');
  }

  silenceConnections(): Fault {
    return this.logged(this.#tracked(this.#proxy.silenceConnections()), 'silenceConnections');
  }

  pause(): Fault {
    const fault = this.#outage(this.#proxy.blackHole());
    const timers = this.#pause.begin(() => fault.hits++);
    fault.onClear(() => timers.clear());
    return this.logged(fault, 'pause');
  }

  async expireLeases(options?: ExpireOptions): Promise<readonly ExpiredLease[]> {
    this.checkCan('inject');
    const outages = [...this.#outages];
    const expired = await this.#parts.expireLeases(options);
    for (const fault of outages) fault.hits += expired.length;
    return expired;
  }

  get isCutOff(): boolean {
    return this.#isClosed || this.#outages.size > 0;
  }

  get wasUsed(): boolean {
    return this.#proxy.wasUsed;
  }

  get hasFault(): boolean {
    return this.#isClosed || this.#proxy.hasFault;
  }

  #outage(given: Fault): InjectedFault<unknown> {
    const fault = this.#tracked(given);
    this.#outages.add(fault);
    fault.onClear(() => this.#outages.delete(fault));
    return fault;
  }

  #tracked(fault: Fault): InjectedFault<unknown> {
    assert(fault instanceof InjectedFault, 'the fault reports its end');
    fault.onClear(this.#parts.onFaultEnd);
    return fault;
  }

  /**
   * Prepares the link for a reset of the store. Connections are closed before faults are cleared,
   * so that no request that a fault has held reaches the new store.
   */
  reset(): void {
    this.#proxy.cut();
    this.heal();
  }

  heal(): void {
    this.clearCallFaults();
    this.#proxy.heal();
    this.#pause.clear();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#parts.onClose();
    this.clearCallFaults();
    await this.#client?.close();
    this.#pause.clear();
    await Promise.allSettled(this.#forwarded.values());
    await this.#proxy.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
