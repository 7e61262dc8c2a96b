/**
 * A member's ports: its interfaces to the disk, the network and the rest of the outside world.
 * `assembly.ts` builds a member from them, so that the simulator can substitute its own.
 *
 * A *rebuild* replaces a damaged backend with a new one, between two incarnations.
 */

import type { Boundary } from '../base/boundary.ts';
import type { Clock, Disk, Engine, RuntimePorts, StartupObserver } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { WalMetadata } from '../codec/walpb.ts';
import type { Settings } from '../config/flags.ts';
import type { Log } from '../log/log.ts';
import type { PeerClient } from '../peer/client.ts';
import type { Call } from '../peer/headers.ts';
import type { PeerApi } from '../peer/server.ts';
import type { Peers } from '../raft/peers.ts';
import type { StateDigest } from '../replica/apply/state-digest.ts';
import type { PreloadedState, Start } from '../replica/bootstrap/bootstrap.ts';
import type { ListedCluster } from '../replica/data-loss/policy.ts';
import type { ReplicaObserver, ReplicaOptions } from '../replica/options.ts';
import type { Replica } from '../replica/replica.ts';
import type { ReplicaPeers, ReplicaStatus, ReplicaStorage } from '../replica/roles.ts';
import type { DamagedBackend } from '../storage/damaged-backend.ts';
import type { Unlock } from '../storage/lock.ts';
import type { AuthProviders } from './auth-providers.ts';
import type { Frontend, FrontendSources } from './frontend.ts';
import type { Observation } from './observation/observation.ts';
import type { OpenDataDir } from './replicated-store.ts';
import type { MemberApi } from './services.ts';

export interface MemberPorts extends RuntimePorts {
  readonly directory: DataDirectory;
  readonly network: MemberNetwork;
  /**
   * Creates an auth token provider and a password hasher. It is called each time that a backend is
   * opened: when the member starts to serve from it, and when the WAL is replayed into a new
   * backend that replaces a damaged one.
   */
  readonly openAuth: () => AuthProviders;
  /** V8's heap size limit. */
  readonly heapBytes: number;
  readonly log: Log;
  readonly boundary: Boundary;
  readonly observation: Observation;
  /** The clock of real sockets, which a test cannot advance. The simulator has none. */
  readonly socketClock?: Clock;
  readonly pacesWatches?: boolean;
  readonly toleratesStalls?: boolean | undefined;
  readonly failsOverFast?: boolean | undefined;
  readonly probe?: Probe;
  readonly startup?: StartupObserver | undefined;
  /**
   * Creates the object that carries out `--ext-join`, and is set only with that flag. Joining needs
   * the etcd client, which is slow to load, so this function is passed in instead of imported.
   */
  readonly openJoiner?: ((parts: JoinerParts) => SelfJoin) | undefined;
}

export interface JoinerParts
  extends Pick<MemberPorts, 'clock' | 'random' | 'log' | 'boundary' | 'directory' | 'network'> {
  readonly startup?: StartupObserver | undefined;
  readonly config: Settings;
  /** Aborted when the member stops. */
  readonly signal: AbortSignal;
}

/**
 * The steps of `--ext-join`, with which a member adds itself to its cluster, or removes its old ID
 * and rejoins under a new one after losing its data. A step waits for as long as the cluster is not
 * ready for it, and rejects with a `BootstrapError` if the join cannot succeed.
 */
export interface SelfJoin {
  /**
   * Called before the backend and the WAL are opened. If the previous process was stopped while it
   * was removing this member's old ID from the cluster or moving the old data away, completes that
   * work.
   */
  resume(): Promise<void>;
  /**
   * Removes this member's ID from its cluster and moves its unusable data into a `set-aside-N`
   * directory, so that it can join again as a new member. The backend and the WAL must be closed.
   */
  replace(loss: Error): Promise<void>;
  /**
   * Adds this member, which has no data, to the cluster. With `--ext-join-may-found`, it may
   * instead agree with the other initial members to bootstrap a new cluster.
   */
  start(): Promise<Start>;
  /**
   * Called when the member has a WAL, before it takes part in Raft. Deletes the token that was
   * stored for bootstrapping a cluster, if there is one. Also starts the background checks of
   * `--ext-join`, such as whether this member could rejoin if it lost its disk.
   */
  opened(replica: ReplicaPeers): Promise<void>;
  /**
   * Called when a peer dials this process to open a Raft stream. Such requests show that the other
   * members reach this process at its peer URL.
   */
  readonly called: (call: Call) => void;
  /**
   * Called when the member learns that it was removed from the cluster, after which it normally
   * exits cleanly. Rejects instead if the member is still starting and the cluster has a newer
   * member at the same peer URL, because a clean exit would leave that member down unnoticed.
   */
  removed(replica: ReplicaPeers): Promise<void>;
  /**
   * If the member is joining as a learner, waits until most voters have dialed it, which shows that
   * they can reach it. Called before the member publishes its name, because a learner that has a
   * name can be promoted.
   */
  whenReached(replica: ReplicaStatus): Promise<void>;
  /**
   * Called when the member has caught up with the leader. If the member has joined as a learner and
   * is not promoted yet, promotes it to a voter.
   */
  finish(replica: ReplicaStorage): Promise<void>;
  /** Returns the member lists of the endpoints that respond within `timeoutMs`. */
  listedClusters(timeoutMs: number): Promise<readonly ListedCluster[]>;
  close(): void;
}

export interface DataDirectory {
  readonly disk: Disk;
  /** `null` for an in-memory member, whose backend is never rebuilt. */
  readonly backends: Backends | null;
  /** Creates the directory if needed, and locks it. Returns `null` if it needs no lock. */
  lock(): Promise<Unlock | null>;
  /**
   * Opens the backend that serves requests. The backend calls `onDamage` if it finds corruption.
   */
  open(onDamage: (error: Error) => void): Promise<OpenDataDir>;
}

/** Operations on backends. Each backend is a directory that `Disk` can rename and remove. */
export interface Backends {
  /**
   * Opens or creates a backend. `onDamage` is passed only for the backend that serves requests, and
   * not for a backend that is being rebuilt.
   */
  open(path: string, onDamage?: (error: Error) => void): Promise<Engine>;
  /**
   * Whether the data directory has no backend, and also no complete replacement (`db.next`) that is
   * waiting to be renamed into place.
   */
  isMissing(): Promise<boolean>;
  /**
   * Prepares `member/snap/db` for opening. If a crash interrupted the swap of that directory for a
   * new backend (`db.next`), finishes the swap. If `db` is a bbolt file of Go's etcd, converts it
   * to this server's format.
   */
  takeOver(): Promise<PreloadedState>;
  /** Opens a damaged backend for reading. Returns `null` if none of it is readable. */
  openDamaged(path: string): Promise<DamagedBackend | null>;
  /**
   * Copies an earlier state of the damaged backend at `from`, one that the damage does not affect,
   * to the directory `to`. Rejects if there is no such state.
   */
  copyIntactPrefix(from: string, to: string): Promise<unknown>;
  /**
   * Stores the latest state digest, against which a rebuilt backend is verified. It is kept outside
   * the backend, so that it survives the backend's loss.
   */
  recordDigest(digest: Uint8Array): void;
  readDigest(): Promise<StateDigest | null>;
  removeDigest(): Promise<void>;
}

/** The member's listeners, and its connections to peers. */
export interface MemberNetwork
  extends Pick<Frontend, 'clientUrls' | 'advertisedUrls' | 'suspendPeers' | 'drain' | 'close'> {
  /** Creates the Raft transport. `onRemote` is called when an unknown member dials this one. */
  connect(ids: WalMetadata, onRemote?: OnRemote): PeerTransport;
  /** Creates the client for non-Raft requests to peers. */
  openPeerClient(): PeerRequester;
  /** Resolves a host name to its first address. */
  resolve(host: string): Promise<string>;
  serve(sources: Omit<FrontendSources, 'monotonic' | 'before' | 'onClient' | 'onHttpClient'>): void;
  /** Disconnects all clients, and rejects their requests until the next `serve`. */
  suspendClients(reason?: 'joining'): void;
  /**
   * Runs the timed work for client connections, such as checking their timeouts. Called once per
   * heartbeat interval.
   */
  tick(): void;
}

export type OnRemote = (id: MemberId, urls: readonly string[]) => void;

export type PeerRequester = Pick<PeerClient, keyof PeerClient>;

export interface PeerTransport {
  readonly peers: Peers;
  /**
   * Serves the peer port until `MemberNetwork.suspendPeers` is called. If `api` is `null`, only
   * Raft traffic is served, and not the endpoints for members, versions, leases and hashes.
   */
  serve(api: PeerApi | null): void;
}

/** Hooks through which the simulator inspects a member. */
export interface Probe extends Pick<ReplicaOptions, 'checkpointSizes' | 'appliesPromptly'> {
  /**
   * Callbacks for the replica's events. Each replaces the member's own callback of that name, which
   * would write logs and metrics.
   */
  readonly observer: Partial<ReplicaObserver>;
  /**
   * Called each time that the member has started a replica (at startup, and again after its backend
   * was rebuilt), before the member publishes its client URLs.
   */
  started(incarnation: { readonly replica: Replica; readonly api: MemberApi }): void;
  /** Called when the replica fails, before the supervisor handles the failure. */
  failed(error: unknown): void;
}
