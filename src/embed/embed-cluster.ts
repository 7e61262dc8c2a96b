/** `startCluster`: several ordinary members in one process, connected over loopback. */

import type { Fault } from '../base/fault.ts';
import type { EtcdClient } from '../client/client.ts';
import type { ConnectOptions } from '../client/connection.ts';
import { ValueError } from '../config/go-text.ts';
import { EmbeddedCluster } from './cluster.ts';
import type { ClientLink, LinkOptions } from './link.ts';
import type { Etcd, EtcdOptions } from './member.ts';
import { planOf } from './options.ts';

/**
 * Options for every member; the cluster chooses names and URLs. In memory and in real time,
 * `heartbeatInterval` defaults to 20 and `electionTimeout` to 200, a fifth of etcd's.
 */
export type ClusterOptions = Omit<
  EtcdOptions,
  | 'name'
  | 'initialCluster'
  | 'initialClusterState'
  | 'listenPeerUrls'
  | 'listenClientUrls'
  | 'advertiseClientUrls'
  | 'initialAdvertisePeerUrls'
  | 'walDir'
>;

/** Every method throws a `ValueError` for an unknown member name. */
export interface EtcdCluster extends AsyncDisposable {
  /** `m1`, `m2` and so on, including stopped members. */
  readonly names: readonly string[];
  /** The client URLs of the running members. */
  readonly clientUrls: readonly string[];
  /** A client of all members. It is closed with the cluster. */
  readonly client: EtcdClient;
  /** The TLS settings and credentials to pass to `connect`. */
  readonly connectOptions: ConnectOptions;
  /** The path of the certificate that `tls: true` generated, for `--cacert`; otherwise null. */
  readonly caFile: string | null;
  /** Throws if the member is stopped. */
  member(name: string): Etcd;
  /** Advances manual time for all members. */
  advance(duration: string | number): Promise<void>;
  /** Waits up to ten election timeouts for a leader that a majority follows. */
  leader(): Promise<Etcd>;
  /** Shuts a member down. A leader transfers its leadership first. */
  stop(name: string): Promise<void>;
  /** Kills a member without warning. In memory it also loses unsynced data, as in a power loss. */
  crash(name: string): Promise<void>;
  /**
   * Starts a member again with its ports and data, stopping it first if it runs. Without a quorum
   * this resolves at once, and the member serves clients when there is one.
   */
  restart(name: string): Promise<Etcd>;
  /** Adds and starts a member, and waits until it has caught up. */
  addMember(options?: { readonly isLearner?: boolean }): Promise<Etcd>;
  /** Removes a member from the cluster, stops it and deletes its data. */
  removeMember(name: string): Promise<void>;
  /**
   * Members reach only those in the same group; a member in no group reaches none. Replaces the
   * previous partition, and survives restarts.
   */
  partition(...groups: readonly (readonly string[])[]): Fault;
  /** Cuts a member off from all others, and optionally from its clients. Isolations add up. */
  isolate(name: string, options?: { readonly clients?: boolean }): Fault;
  /** Delays or drops what `from` sends to `to`. Replaces the previous fault of that direction. */
  disturb(from: string, to: string, how: LinkFault): Fault;
  /** Freezes a member like SIGSTOP: connections stay open, and requests wait. */
  pause(name: string): Fault;
  /** Opens separate URLs for one client, on which its traffic can be cut, delayed or held. */
  link(options?: LinkOptions): Promise<ClientLink>;
  /** Clears all faults. It does not restart stopped members. */
  heal(): void;
  /** Starts all current members afresh as voters, as `Etcd.reset` describes. */
  reset(): Promise<void>;
  close(): Promise<void>;
}

/** Applies to one direction between two members. */
export interface LinkFault {
  /** A duration such as '50ms', or milliseconds. */
  readonly delay?: string | number;
  /** The fraction of messages that are dropped, from 0 to 1. */
  readonly loss?: number;
}

const FAST = { heartbeatInterval: 20, electionTimeout: 200 } as const;

/**
 * Starts `size` members and resolves when each accepts writes. With `dataDir` each member gets a
 * subdirectory. Without it, data stays in memory until the cluster is closed, also while a member
 * is stopped. Rejects as `startEtcd` does.
 */
export async function startCluster(
  size: number,
  options: ClusterOptions = {},
): Promise<EtcdCluster> {
  if (!Number.isSafeInteger(size) || size < 1) {
    throw new ValueError(`startCluster needs the number of members, such as 3, not ${size}`);
  }
  const plan = planOf(options);
  const pace = plan.isInMemory && plan.kit.time !== 'manual' ? FAST : {};
  return EmbeddedCluster.start(size, { ...plan, settings: { ...pace, ...plan.settings } });
}
