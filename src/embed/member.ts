/** `startEtcd`: a member inside another program, usually a test. */

import type { Fault } from '../base/fault.ts';
import type { EtcdClient } from '../client/client.ts';
import type { ConnectOptions } from '../client/connection.ts';
import type { Text } from '../client/pairs.ts';
import type { WatchEvent } from '../client/watch.ts';
import type { Options } from '../config/options.ts';
import type { Logger, LogLevel } from '../log/log.ts';
import type { Registry } from '../metrics/prom-registry.ts';
import { EmbeddedEtcd } from './embedded-etcd.ts';
import type { CallFault } from './faults/calls.ts';
import type { DiskFault } from './faults/disk.ts';
import { Group } from './group/group.ts';
import type { LegacyServices } from './legacy-services.ts';
import type { ClientLink, LinkOptions } from './link.ts';
import { planOf, withDefaultDataDir } from './options.ts';
import type { Difference, Seed, SeedValue } from './state/contents.ts';
import type { AuthOptions } from './state/credentials.ts';

export interface EtcdOptions extends Omit<Options, 'logger'> {
  /**
   * The data directory. Without it, all data is in memory and is lost on `close`. Relative paths in
   * options are resolved once, at the call.
   */
  readonly dataDir?: string;
  /** Default: a free loopback port, with https if `tls`, `autoTls` or `certFile` is set. */
  readonly listenClientUrls?: readonly string[];
  /** Default: a free loopback port, with https if `peerAutoTls` or `peerCertFile` is set. */
  readonly listenPeerUrls?: readonly string[];
  /**
   * True keeps all data in memory and ignores `dataDir`. False without `dataDir` uses `NAME.etcd`,
   * or for a cluster a temporary directory. Default: true unless `dataDir` or `walDir` is set.
   */
  readonly memory?: boolean;
  /** `manual` stops the clock of an in-memory member until `advance` is called. Default: `real`. */
  readonly time?: 'real' | 'manual';
  /**
   * With `manual`, `advance` also runs the timers of `client`, so it keeps renewing its leases.
   * With `real`, the default, the client is silent during `advance` and its leases expire.
   */
  readonly clientTime?: 'real' | 'manual';
  /** Keep the Node process alive until the member is closed. Default: false. */
  readonly keepAlive?: boolean;
  /**
   * Initial keys: an object, a JSON or YAML file as `etcdctl export` writes it, or a snapshot
   * (`.db`), whose current keys and values are used. Ignored if the store has ever had a key.
   */
  readonly seed?: Seed;
  /** Serve clients over TLS, with a generated localhost certificate unless `certFile` is set. */
  readonly tls?: boolean;
  /** Enable authentication. True creates only the user `root`, with the password `root`. */
  readonly auth?: boolean | AuthOptions;
  /** Further options for `client`, such as a client certificate or another user. */
  readonly connectOptions?: ConnectOptions;
  /** Log to stderr at this level. By default nothing is logged. */
  readonly log?: LogLevel;
  /** Log to this pino-compatible logger, at its level. A string is etcd's `--logger` flag. */
  readonly logger?: Logger | string;
  /** Called when a disk error or bug has stopped the member. Default: an uncaught exception. */
  readonly onFatal?: (error: unknown) => void;
  /** Called when the member has stopped because it was removed from its cluster. */
  readonly onRemoved?: () => void;
}

export interface Etcd extends AsyncDisposable {
  readonly name: string;
  /** In hex, as etcd prints it. */
  readonly memberId: string;
  readonly clusterId: string;
  /** Where clients connect, for example `http://127.0.0.1:41234`. */
  readonly clientUrls: readonly string[];
  /** Where other members connect. */
  readonly peerUrls: readonly string[];
  /** Whether this member believes that it is the leader. */
  readonly isLeader: boolean;
  /** A client of this member, with `connectOptions`. It is closed with the member. */
  readonly client: EtcdClient;
  /** The TLS settings and credentials to pass to `connect`. */
  readonly connectOptions: ConnectOptions;
  /** The path of the certificate that `tls: true` generated, for `--cacert`; otherwise null. */
  readonly caFile: string | null;
  /** @deprecated Use `client` or `client.rpc`. Calls the server's services directly. */
  readonly services: LegacyServices;
  /**
   * Advances manual time by a duration such as '30s', or by milliseconds. Resolves when everything
   * that became due has happened. A lease of `client` that expired has its signal aborted by then.
   */
  advance(duration: string | number): Promise<void>;
  /** Makes the next calls of any client fail: `etcd.fail({ method: 'put', times: 2 })`. */
  fail(fault?: CallFault): Fault;
  /** Makes the disk slow, full or broken. Replaces the previous fault; no argument clears it. */
  disturbDisk(fault?: DiskFault): Fault;
  /** Freezes the member like SIGSTOP: connections stay open, and requests wait. */
  pause(): Fault;
  /** Opens separate URLs for one client, on which its traffic can be cut, delayed or held. */
  link(options?: LinkOptions): Promise<ClientLink>;
  /** Clears all faults, in a cluster those of all members. */
  heal(): void;
  /** Starts an independent in-memory copy on new ports, with the history, leases and users. */
  fork(): Promise<Etcd>;
  /**
   * Returns to the initial state (empty, seeded or as forked) on the same URLs, and clears all
   * faults. Watches, leases and locks of `client` end. In a cluster it resets every member. Rejects
   * if `dataDir` held data before the start.
   */
  reset(): Promise<void>;
  /**
   * All keys and values, in a form that `seed` accepts. An entry that is not UTF-8 is an object, as
   * in `etcdctl export`; write `dump<SeedValue>()` for such a store.
   */
  dump<Value extends SeedValue = string>(): Promise<Record<string, Value>>;
  /** Every change of a key since the last compaction. */
  history(key: Text): Promise<readonly WatchEvent[]>;
  /** The keys that changed between two revisions. `to` defaults to the current one. */
  diff(from: number, to?: number): Promise<Record<string, Difference>>;
  /**
   * Changes several members in one step (joint consensus), which requires that all members run
   * etcd-node. Resolves with the IDs of all members once this member has applied the change.
   */
  changeMembers(steps: readonly MembershipStep[]): Promise<readonly string[]>;
  /** A prom-client registry with the live metrics, except `process_*`, until the next restart. */
  metricsRegistry(): Promise<Registry>;
  close(): Promise<void>;
}

/** `add` takes peer URLs, the others a member ID in hex. Only the leader can promote. */
export type MembershipStep =
  | { readonly add: readonly string[]; readonly isLearner?: boolean }
  | { readonly remove: string }
  | { readonly promote: string };

/**
 * Starts a member and resolves when it accepts writes. Data is kept in memory unless `dataDir` is
 * set. Every etcd flag is an option, in camelCase.
 *
 * Rejects with a `ValueError` for an invalid option, a `ListenError` if an address is in use, an
 * `EngineError` if the data directory is in use, a `TlsError` for unusable certificates, and a
 * `BootstrapError` if the member cannot create or join its cluster.
 */
export async function startEtcd(options: EtcdOptions = {}): Promise<Etcd> {
  const group = new Group(withDefaultDataDir(planOf(options)), false);
  const host = group.addHost();
  await group.start();
  return new EmbeddedEtcd(group, host);
}
