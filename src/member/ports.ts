/** A member's interfaces to the outside world. `assembly.ts` builds a member from these. */

import type { Boundary } from '../base/boundary.ts';
import type { Disk, Engine, RuntimePorts } from '../base/ports.ts';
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
import type { ReplicaObserver, ReplicaOptions } from '../replica/options.ts';
import type { Replica } from '../replica/replica.ts';
import type { DamagedBackend } from '../storage/damaged-backend.ts';
import type { Unlock } from '../storage/lock.ts';
import type { Served as ForClients, Frontend } from './frontend.ts';
import type { Observation } from './observation.ts';
import type { Served } from './services.ts';
import type { AuthParts, OpenDataDir } from './storage.ts';

export interface MemberPorts extends RuntimePorts {
  readonly directory: DataDirectory;
  readonly network: MemberNetwork;
  /** Creates the token provider and password hasher for one run or one rebuild. */
  readonly openAuth: () => AuthParts;
  /** V8's heap size limit. */
  readonly heapBytes: number;
  readonly log: Log;
  readonly boundary: Boundary;
  readonly observation: Observation;
  readonly pacesWatches?: boolean;
  readonly toleratesStalls?: boolean | undefined;
  readonly failsOverFast?: boolean | undefined;
  readonly probe?: Probe;
  /** Set for `--ext-join`. It is passed in, so that other members do not load the client. */
  readonly openJoiner?: ((parts: JoinerParts) => SelfJoin) | undefined;
}

export interface JoinerParts
  extends Pick<MemberPorts, 'clock' | 'random' | 'log' | 'boundary' | 'directory' | 'network'> {
  readonly config: Settings;
  /** Aborted when the member stops. */
  readonly signal: AbortSignal;
}

/** The steps of `--ext-join`. Each waits for the cluster, or rejects with a `BootstrapError`. */
export interface SelfJoin {
  /** Called before the data is opened. Completes a `replace` that was interrupted. */
  resume(): Promise<void>;
  /** Removes the member from its cluster and empties its directory. The data must be closed. */
  replace(loss: Error): Promise<void>;
  /** Adds a member without data to the cluster, or agrees with the others to bootstrap it. */
  start(): Promise<Start>;
  /** Called when the member has a WAL, before its replica starts. */
  opened(replica: Replica): Promise<void>;
  /** Called when a peer asks this process for a Raft stream. */
  readonly called: (call: Call) => void;
  /** Called when the member learns of its removal. Rejects if that is no reason for a clean exit. */
  removed(replica: Replica): Promise<void>;
  /** Called before the member publishes its name, which allows its promotion. */
  whenReached(replica: Replica): Promise<void>;
  /** Called when the member has caught up. Promotes it, if it is in the middle of a join. */
  finish(replica: Replica): Promise<void>;
  close(): void;
}

export interface DataDirectory {
  readonly disk: Disk;
  /** `null` for an in-memory member, whose backend is never rebuilt. */
  readonly backends: Backends | null;
  /** Creates the directory if needed, and locks it. Returns `null` if it needs no lock. */
  lock(): Promise<Unlock | null>;
  /** Opens the backend for one run. */
  open(onDamage: (error: Error) => void): Promise<OpenDataDir>;
}

/** Operations on backends. Each backend is a directory that `Disk` can rename and remove. */
export interface Backends {
  /** Opens or creates a backend. `onDamage` is passed only for the one that serves requests. */
  open(path: string, onDamage?: (error: Error) => void): Promise<Engine>;
  /** Whether there is neither a backend nor a replacement waiting to be renamed into place. */
  isMissing(): Promise<boolean>;
  /** Finishes an interrupted backend replacement, or converts the database of Go's etcd. */
  takeOver(): Promise<PreloadedState>;
  /** Opens a damaged backend for reading. Returns `null` if none of it is readable. */
  openDamaged(path: string): Promise<DamagedBackend | null>;
  /** Copies an older, intact state out of a damaged backend. Rejects if there is none. */
  copyIntactPrefix(from: string, to: string): Promise<unknown>;
  /** Stores the latest state digest outside the backend, so it survives the backend's loss. */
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
  serve(served: Omit<ForClients, 'monotonic' | 'before' | 'onClient'>): void;
  /** Disconnects all clients, and rejects their requests until the next `serve`. */
  suspendClients(reason?: 'joining'): void;
  /** Called once per heartbeat interval. */
  tick(): void;
}

export type OnRemote = (id: MemberId, urls: readonly string[]) => void;

export type PeerRequester = Pick<PeerClient, keyof PeerClient>;

export interface PeerTransport {
  readonly peers: Peers;
  /** Serves the peer port until `suspendPeers`. Without `api`, serves only Raft traffic. */
  serve(api: PeerApi | null): void;
}

/** Hooks through which the simulator inspects a member. */
export interface Probe extends Pick<ReplicaOptions, 'checkpointSizes'> {
  /** Overrides methods of `Observation.replica`. */
  readonly observer: Partial<ReplicaObserver>;
  /** Called when a run has started its replica, before the member publishes itself. */
  started(run: { readonly replica: Replica; readonly served: Served }): void;
  /** Called when the replica fails, before the supervisor handles the failure. */
  failed(error: unknown): void;
}
