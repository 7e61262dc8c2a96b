/** `connect` and `EtcdClient`, which adds the cluster-wide APIs to the key-value operations. */

import { Auth, Cluster, Maintenance } from './admin.ts';
import { Connection } from './connection.ts';
import { Namespace } from './namespace.ts';
import { type CallOptions, type ConnectOptions, warnOfUnknown, wholeNumber } from './options.ts';
import { type Rpc, rpcOf } from './raw.ts';
import { unaryMethods } from './rpc.ts';
import type { ClientRuntime } from './runtime.ts';
import { keepEndpointsSynced, syncEndpoints } from './sync.ts';

export type { Rpc };

/**
 * Creates a client for one cluster. Endpoints are URLs such as `http://127.0.0.1:2379`, in an array
 * or separated by commas. It connects on the first call.
 */
export function connect(
  endpoints: string | readonly string[],
  options: ConnectOptions = {},
): EtcdClient {
  const simulated = Reflect.get(globalThis, SIMULATED_CONNECT)?.(endpoints, options);
  return simulated ?? connectWith(endpoints, options, {});
}

/** The key of a global through which `simulate` overrides `connect` in every package copy. */
export const SIMULATED_CONNECT: unique symbol = Symbol.for('etcd-node.simulatedConnect');

/** `connect` with another clock, randomness or transport, for the test kit and the simulator. */
export function connectWith(
  endpoints: string | readonly string[],
  options: ConnectOptions,
  runtime: Partial<ClientRuntime>,
): EtcdClient {
  const urls =
    typeof endpoints === 'string' ? endpoints.split(',').map((url) => url.trim()) : endpoints;
  checkUrls(urls);
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(CONNECT_OPTIONS, name)) continue;
    const known = Object.keys(CONNECT_OPTIONS).join(', ');
    throw new TypeError(`connect has no option ${name}, only ${known}`);
  }
  const syncMs = wholeNumber('syncIntervalMs', options.syncIntervalMs ?? 0);
  const connection = new Connection(urls, options, runtime);
  if (syncMs > 0) void keepEndpointsSynced(connection, syncMs);
  return new EtcdClient(connection);
}

/** The known options. They are checked at run time, because plain JavaScript has no type check. */
const CONNECT_OPTIONS: Readonly<Record<keyof ConnectOptions, true>> = {
  username: true,
  password: true,
  token: true,
  tls: true,
  keepAlive: true,
  timeoutMs: true,
  syncIntervalMs: true,
  onNeedlessLogin: true,
  requestBytesMax: true,
  answerBytesMax: true,
  proxyEnv: true,
};

function checkUrls(urls: unknown): void {
  const example = 'for example http://127.0.0.1:2379';
  if (!Array.isArray(urls) || urls.length === 0) {
    throw new TypeError(`connect needs the URL of at least one endpoint, ${example}`);
  }
  for (const url of urls) {
    const scheme = typeof url === 'string' ? (/^(.*?):\/\//.exec(url)?.[1] ?? '') : null;
    if (scheme === null || !['', 'http', 'https', 'unix', 'unixs'].includes(scheme)) {
      throw new TypeError(
        `connect cannot use ${String(url)} as an endpoint: give a URL, ${example}`,
      );
    }
  }
}

/** An etcd client, created by `connect`. It inherits its key-value methods from `Namespace`. */
export class EtcdClient extends Namespace implements AsyncDisposable {
  readonly rpc: Rpc;
  readonly auth: Auth;
  readonly cluster: Cluster;
  readonly maintenance: Maintenance;
  readonly #connection: Connection;

  /** @internal */
  constructor(connection: Connection) {
    super(connection);
    this.#connection = connection;
    this.rpc = rpcOf(connection);
    this.auth = new Auth(connection);
    this.cluster = new Cluster(connection);
    this.maintenance = new Maintenance(connection);
  }

  /** Discards history before `revision`. */
  async compact(revision: number, options?: CallOptions): Promise<void> {
    warnOfUnknown('compact', options);
    await this.#connection.call(
      unaryMethods.compact,
      { revision: wholeNumber('revision', revision), physical: true },
      options,
    );
  }

  /** The endpoints, with the preferred one first. */
  get endpoints(): readonly string[] {
    return [...this.#connection.endpoints.urls];
  }

  /** Replaces the endpoints with the client URLs that the voting members advertise. */
  syncEndpoints(options?: CallOptions): Promise<void> {
    warnOfUnknown('syncEndpoints', options);
    return syncEndpoints(this.#connection, options);
  }

  /** Replaces the endpoints. Watches on an endpoint that is left out move to another. */
  setEndpoints(urls: readonly string[]): void {
    checkUrls(urls);
    this.#connection.endpoints.replace(urls);
  }

  /** Fails pending calls and watches. Leases are no longer renewed, but are not revoked. */
  async close(): Promise<void> {
    this.#connection.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
