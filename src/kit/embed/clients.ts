/**
 * The clients that the test kit creates. They use the network like any other, but are also notified
 * directly of a reset, of the end of a fault, of members that are cut off, and of a lease that the
 * test made expire.
 */

import type { Stop } from '../../base/ports.ts';
import { connectWith, type EtcdClient } from '../../client/client.ts';
import { ClientError } from '../../client/errors.ts';
import type { Channel, ClientRuntime } from '../../client/runtime.ts';
import { systemRuntime } from '../../client/system-runtime.ts';
import type { ConnectOptions } from '../../client/transport/connection.ts';
import { systemClock } from '../../platform/clock.ts';
import { Pause } from './faults/pause.ts';
import type { Activity } from './time/activity.ts';
import type { Time } from './time/time.ts';

type OpenChannel = ClientRuntime['openChannel'];

/** What a link adds to its client. */
export interface Detour {
  readonly pause?: Pause;
  /** The link's URL for a member's own URL, which the client may learn from the member list. */
  route(url: string): string | undefined;
}

/** A close takes a few turns of the event loop to reach a client, and as many again through a link. */
const DISCONNECT_TURNS = 16;

/**
 * Resolves when the clients in this thread, of any library, have seen the connections end that were
 * just closed. Members restart so quickly that a write could otherwise be sent on one of them, and
 * fail with an unknown outcome. A link's fault still keeps its client from noticing.
 */
export async function disconnectsNoticed(): Promise<void> {
  for (let turn = 0; turn < DISCONNECT_TURNS; turn++) {
    await new Promise<void>((resolve) => systemClock.defer(resolve));
  }
}

export class Clients {
  readonly #leases = new Set<{ readonly id: bigint; readonly expire: () => void }>();
  readonly #resets = new Set<(error: ClientError) => void>();
  readonly #avoiders = new Set<(urls: readonly string[]) => void>();
  /** While this is pending, a channel that seems to be connected may not be. */
  #doubt: Promise<void> | null = null;

  /** With `shared`, the client runs on that time, and advancing it waits for the client's calls. */
  connect(
    urls: readonly string[],
    options: ConnectOptions,
    shared: Time | null = null,
    detour?: Detour,
  ): EtcdClient {
    const pause = detour?.pause ?? new Pause();
    const direct: OpenChannel = async (url, given) =>
      doubting(await systemRuntime.openChannel(url, given), () => this.#doubt);
    const open = shared === null ? direct : reportingTo(shared.activity, direct);
    const route = (url: string): string => detour?.route(url) ?? url;
    return connectWith(urls, options, {
      clock: pause.clock(shared?.clientClock ?? systemClock),
      openChannel: (url, given) => open(route(url), given),
      trackLease: (id, expire) => register(this.#leases, { id, expire: () => pause.run(expire) }),
      onReset: (reset) => register(this.#resets, reset),
      onCutOff: (avoid) =>
        register(this.#avoiders, (cutOff) =>
          pause.run(() => avoid([...cutOff, ...cutOff.map(route)])),
        ),
    });
  }

  /** Makes the clients leave the members with these URLs, as they would after a call had stalled. */
  avoid(urls: readonly string[]): void {
    if (urls.length > 0) for (const avoid of [...this.#avoiders]) avoid(urls);
  }

  /** Makes new calls wait for `disconnectsNoticed`, where a synchronous method cannot wait itself. */
  expectDisconnects(): void {
    const doubt = disconnectsNoticed().then(() => {
      if (this.#doubt === doubt) this.#doubt = null;
    });
    this.#doubt = doubt;
  }

  /** The leases that these clients believe they hold. */
  get leaseIds(): readonly bigint[] {
    return [...this.#leases].map(({ id }) => id);
  }

  expire(ids: readonly bigint[]): void {
    const expired = new Set(ids);
    for (const lease of [...this.#leases]) {
      if (expired.has(lease.id) && this.#leases.delete(lease)) lease.expire();
    }
  }

  /** Aborts all calls, watches, leases and locks. The clients stay usable. */
  reset(): void {
    const error = new ClientError({ code: 'ABORTED', text: 'etcd was reset' });
    for (const reset of [...this.#resets]) reset(error);
  }
}

/** `own` wins: a token replaces the default login, and a CA replaces the default trust. */
export function mergeOptions(defaults: ConnectOptions, own: ConnectOptions): ConnectOptions {
  const { tls, ...login } = defaults;
  const { username: _username, password: _password, ...anonymous } = login;
  const merged = { ...(own.token === undefined ? login : anonymous), ...own };
  const keepsTrust = tls !== undefined && own.tls?.ca === undefined;
  return keepsTrust ? { ...merged, tls: { ...tls, ...own.tls } } : merged;
}

function register<T>(set: Set<T>, item: T): Stop {
  set.add(item);
  return () => void set.delete(item);
}

/** Reports no connection while there is a `doubt`, so that the client sends nothing until it ends. */
function doubting(inner: Channel, doubt: () => Promise<void> | null): Channel {
  return {
    get isConnected() {
      return doubt() === null && inner.isConnected;
    },
    get peer() {
      return inner.peer ?? null;
    },
    connect: () => doubt()?.then(() => inner.connect()) ?? inner.connect(),
    unary: (...args) => inner.unary(...args),
    stream: (...args) => inner.stream(...args),
    close: () => inner.close(),
  };
}

function reportingTo(activity: Activity, open: OpenChannel): OpenChannel {
  return async (url, options) => {
    const opening = Promise.resolve(open(url, options));
    return reporting(await opening.finally(activity.expect(url)), url, activity);
  };
}

/** Reports each request to `activity`, and its response. */
function reporting(inner: Channel, url: string, activity: Activity): Channel {
  return {
    get isConnected() {
      return inner.isConnected;
    },
    connect: () => inner.connect().finally(activity.expect(`${url} connect`)),
    unary(path, request, metadata, resolve, reject) {
      const done = activity.expect(`${url} ${path}`);
      const cancel = inner.unary(path, request, metadata, both(done, resolve), both(done, reject));
      return both(done, cancel);
    },
    stream(path, metadata, listener) {
      const awaited: Stop[] = [];
      const done = (): void => {
        activity.note();
        for (const stop of awaited.splice(0)) stop();
      };
      const stream = inner.stream(path, metadata, {
        message: both(done, (response) => listener.message(response)),
        end: both(done, (error) => listener.end(error)),
      });
      return {
        send(request, onSent) {
          if (awaited.length === 0) awaited.push(activity.expect(`${url} ${path}`));
          stream.send(request, onSent);
        },
        halfClose: () => stream.halfClose(),
        cancel: both(done, () => stream.cancel()),
        pause: () => stream.pause(),
        resume: () => stream.resume(),
      };
    },
    close: () => inner.close(),
  };
}

function both<A extends unknown[]>(first: Stop, then: (...args: A) => void): (...args: A) => void {
  return (...args) => {
    first();
    then(...args);
  };
}
