/** `connect` and `EtcdClient`, which adds the cluster-wide APIs to the key-value operations. */

import { Auth, Cluster, Maintenance } from './admin.ts';
import { checkCalls, checkFields, checkOptions, usedArguments } from './arguments.ts';
import { Namespace } from './namespace.ts';
import { CALL_OPTIONS, type CallOptions, type ConnectOptions, wholeNumber } from './options.ts';
import { type Rpc, rpcOf } from './raw.ts';
import { unaryMethods } from './rpc.ts';
import type { ClientRuntime } from './runtime.ts';
import { withoutLogin } from './transport/address.ts';
import { Connection } from './transport/connection.ts';
import { keepEndpointsSynced, syncEndpoints } from './transport/sync.ts';

export type { Rpc };

/**
 * Creates a client for one cluster. Endpoints are URLs such as `http://127.0.0.1:2379`, in an array
 * or separated by commas. It connects on the first call.
 *
 * @throws `TypeError` if the list of endpoints is empty, a URL has a login or an unsupported
 * scheme, or an option is unknown.
 * @example
 * ```ts
 * import { connect } from 'etcd-node';
 *
 * const client = connect('http://127.0.0.1:2379', { timeoutMs: 5000 });
 * await client.put('greeting', 'hello');
 * console.log(await client.get('greeting'));
 * await client.close();
 * ```
 */
export function connect(
  endpoints: string | readonly string[],
  options: ConnectOptions = {},
): EtcdClient {
  // biome-ignore lint/complexity/noArguments: the signature has no place for unused arguments.
  usedArguments('connect', [...arguments], [1, CONNECT_OPTIONS, 'number']);
  const simulated = Reflect.get(globalThis, SIMULATED_CONNECT)?.(endpoints, options);
  return simulated ?? connectWith(endpoints, options, {});
}

/**
 * The key on `globalThis` at which `simulate` installs its replacement for `connect`. A global is
 * used so that every loaded copy of this package sees the replacement.
 */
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
  checkOptions('connect', options, CONNECT_OPTIONS);
  checkFields('keepAlive', options.keepAlive, ['intervalMs', 'timeoutMs']);
  checkFields('tls', options.tls, TLS_OPTIONS);
  const syncMs = wholeNumber('syncIntervalMs', options.syncIntervalMs ?? 0);
  const connection = new Connection(urls, options, runtime);
  if (syncMs > 0) void keepEndpointsSynced(connection, syncMs);
  return new EtcdClient(connection);
}

/** The known options. They are checked at run time, because plain JavaScript has no type check. */
const CONNECT_OPTIONS = Object.keys({
  username: true,
  password: true,
  token: true,
  tls: true,
  keepAlive: true,
  timeoutMs: true,
  syncIntervalMs: true,
  onNeedlessLogin: true,
  requestBytesMax: true,
  responseBytesMax: true,
  proxyEnv: true,
} satisfies Record<keyof ConnectOptions, true>);

/** Those of `TlsOptions`, and the others of `tls.connect` that select a key or restrict a server. */
const TLS_OPTIONS = [
  'ca',
  'cert',
  'key',
  'secureContext',
  'servername',
  'rejectUnauthorized',
  'pfx',
  'passphrase',
  'crl',
  'ciphers',
  'minVersion',
  'maxVersion',
];

function checkUrls(urls: unknown): void {
  const example = 'for example http://127.0.0.1:2379';
  if (!Array.isArray(urls) || urls.length === 0) {
    throw new TypeError(`connect needs the URL of at least one endpoint, ${example}`);
  }
  for (const url of urls) {
    if (withoutLogin(String(url)) !== String(url)) {
      throw new TypeError(
        'connect takes no login in a URL: pass the options username and password',
      );
    }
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
  /** Direct access to etcd's RPCs, for requests that the other methods cannot express. */
  readonly rpc: Rpc;
  /** Manages users, roles and permissions. */
  readonly auth: Auth;
  /** Lists and changes the cluster's members. */
  readonly cluster: Cluster;
  /** Status, alarms, defragmentation and snapshots. */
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

  /**
   * Discards history before `revision`.
   *
   * @throws `CompactedError` if the store is already compacted to this revision or beyond.
   * @throws `etcdErrors.futureRev` if the revision does not exist yet.
   */
  async compact(revision: number, options?: CallOptions): Promise<void> {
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

  /**
   * Replaces the endpoints with the client URLs that the voting members advertise. A client that
   * has used only TLS endpoints ignores URLs without TLS.
   */
  async syncEndpoints(options?: CallOptions): Promise<void> {
    return syncEndpoints(this.#connection, options);
  }

  /**
   * Replaces the endpoints. Watches on an endpoint that is left out move to another.
   *
   * @throws `TypeError` if the list is empty, or a URL has a login or an unsupported scheme.
   */
  setEndpoints(urls: readonly string[]): void {
    checkUrls(urls);
    this.#connection.endpoints.replace(urls);
  }

  /**
   * Closes the connections. Pending and later calls and watches fail with the code `CANCELED`.
   * Leases are no longer renewed, but are not revoked.
   */
  async close(): Promise<void> {
    this.#connection.close();
  }

  /** Calls `close` at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

checkCalls<Omit<EtcdClient, keyof Namespace>>('', EtcdClient.prototype, {
  compact: [1, CALL_OPTIONS],
  syncEndpoints: [0, CALL_OPTIONS],
  setEndpoints: [1, []],
  close: null,
});
