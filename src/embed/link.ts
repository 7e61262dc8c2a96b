/** One client's own path to a member or cluster, with faults that affect no other client. */

import type { Fault } from '../base/fault.ts';
import type { EtcdClient } from '../client/client.ts';
import type { ConnectOptions } from '../client/connection.ts';
import type { FaultProxy } from '../platform/fault-proxy.ts';
import type { Detour } from './clients.ts';
import { Pause } from './faults/pause.ts';

/** Options of the link's `client`. They default to those of the member or cluster. */
export interface LinkOptions extends ConnectOptions {
  /** Overrides the `clientTime` option for this client. */
  readonly clientTime?: 'real' | 'manual';
  /** The member list names the link's URLs to its clients, so that discovery stays on the link. */
  readonly isAdvertised?: boolean;
}

/** URLs for one client, of any library or language, and faults for that client alone. */
export interface ClientLink extends AsyncDisposable {
  /** One URL for each client URL of the members. */
  readonly clientUrls: readonly string[];
  /** A client that uses these URLs, even after `syncEndpoints`. It is closed with the link. */
  readonly client: EtcdClient;
  /** Closes open connections, and new ones as they arrive. */
  cut(): Fault;
  /** Delays traffic in each direction, in the members' time. */
  delay(duration: string | number): Fault;
  /** Connections stay open, but nothing arrives until the fault is cleared. */
  blackHole(): Fault;
  /** Freezes `client`: its traffic and timers wait, so it does not notice that it lost a lease. */
  pause(): Fault;
  /** Clears the faults of this link. */
  heal(): void;
  close(): Promise<void>;
}

export class Link implements ClientLink {
  readonly #proxy: FaultProxy;
  readonly #pause = new Pause();
  readonly #connect: (urls: readonly string[], detour: Detour) => EtcdClient;
  readonly #onClose: () => void;
  /** Proxy URLs by their targets. */
  #routes = new Map<string, string>();
  #client: EtcdClient | null = null;

  constructor(
    proxy: FaultProxy,
    connect: (urls: readonly string[], detour: Detour) => EtcdClient,
    onClose: () => void,
  ) {
    this.#proxy = proxy;
    this.#connect = connect;
    this.#onClose = onClose;
  }

  /** Called again when the membership changes. Existing URLs stay the same. */
  async route(targets: readonly string[]): Promise<void> {
    const routes = new Map<string, string>();
    for (const target of targets) {
      routes.set(target, this.#routes.get(target) ?? (await this.#proxy.forward(target)));
    }
    this.#routes = routes;
    this.client.setEndpoints(this.clientUrls);
  }

  /** Its URLs by their targets, if the client that a member sees at `address` uses this link. */
  routesOf(address: string): ReadonlyMap<string, string> | undefined {
    return this.#proxy.carries(address) ? this.#routes : undefined;
  }

  get clientUrls(): readonly string[] {
    return [...this.#routes.values()];
  }

  get client(): EtcdClient {
    this.#client ??= this.#connect(this.clientUrls, {
      pause: this.#pause,
      route: (url) => this.#routes.get(url),
    });
    return this.#client;
  }

  cut(): Fault {
    return this.#proxy.cut();
  }

  delay(duration: string | number): Fault {
    return this.#proxy.delay(duration);
  }

  blackHole(): Fault {
    return this.#proxy.blackHole();
  }

  pause(): Fault {
    const [traffic, timers] = [this.#proxy.blackHole(), this.#pause.begin()];
    const clear = (): void => {
      traffic.clear();
      timers.clear();
    };
    return {
      get hits() {
        return traffic.hits + timers.hits;
      },
      get isActive() {
        return timers.isActive;
      },
      clear,
      [Symbol.dispose]: clear,
    };
  }

  /** Closes the connections first, so that a held request cannot reach the new store. */
  reset(): void {
    this.cut();
    this.heal();
  }

  heal(): void {
    this.#proxy.heal();
    this.#pause.clear();
  }

  async close(): Promise<void> {
    this.#onClose();
    await this.#client?.close();
    this.#pause.clear();
    await this.#proxy.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
