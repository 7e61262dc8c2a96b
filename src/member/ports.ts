/** All that a member has of the outside. `assembly.ts` builds a member from these. */

import type { Boundary } from '../base/boundary.ts';
import type { Disk, Engine, World } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { WalMetadata } from '../codec/walpb.ts';
import type { Log } from '../log/log.ts';
import type { PeerClient } from '../peer/client.ts';
import type { PeerApi } from '../peer/server.ts';
import type { Peers } from '../raft/peers.ts';
import type { KnownState } from '../replica/bootstrap.ts';
import type { Replica, ReplicaObserver, ReplicaOptions } from '../replica/replica.ts';
import type { StateDigest } from '../replica/state-digest.ts';
import type { DamagedBackend } from '../storage/damaged-backend.ts';
import type { Unlock } from '../storage/lock.ts';
import type { Served as ForClients, Frontend } from './frontend.ts';
import type { Observation } from './observation.ts';
import type { Served } from './services.ts';
import type { AuthParts, DataFolder } from './storage.ts';

export interface MemberPorts extends World {
  readonly directory: DataDirectory;
  readonly network: MemberNetwork;
  /** New tokens and password hashing, for one run or one rebuild. */
  readonly openAuth: () => AuthParts;
  /** Of the process, as V8 was told. */
  readonly heapBytes: number;
  readonly log: Log;
  readonly boundary: Boundary;
  readonly observation: Observation;
  /** See `WatchPacer`. */
  readonly pacesWatches?: boolean;
  readonly probe?: Probe;
}

export interface DataDirectory {
  readonly disk: Disk;
  /** `null` in memory, where a backend is never rebuilt. */
  readonly backends: Backends | null;
  /** Creates the directory if needed. `null`: nobody else can reach it. */
  lock(): Promise<Unlock | null>;
  /** Opens the backend for one run. */
  open(onDamage: (error: Error) => void): Promise<DataFolder>;
}

/** Where backends live: each is a directory on the disk, which renames and removes it. */
export interface Backends {
  /** Creates it if it is missing. Only the backend that serves has an `onDamage`. */
  open(path: string, onDamage?: (error: Error) => void): Promise<Engine>;
  /** There is no backend to serve from, nor one that is about to take its place. */
  isMissing(): Promise<boolean>;
  /** Finishes an interrupted exchange of backends, or converts that of Go's etcd. */
  takeOver(): Promise<KnownState>;
  /** `null` if nothing of it can be read. */
  openDamaged(path: string): Promise<DamagedBackend | null>;
  /** Makes a backend of an older state that a damaged one still holds. Rejects without one. */
  copyIntactPrefix(from: string, to: string): Promise<unknown>;
  /** The latest state digest outlives the loss of the backend. */
  recordDigest(digest: Uint8Array): void;
  readDigest(): Promise<StateDigest | null>;
  removeDigest(): Promise<void>;
}

/** The member's listeners, and its way to the other members. */
export interface MemberNetwork
  extends Pick<Frontend, 'clientUrls' | 'advertisedUrls' | 'suspendPeers' | 'drain' | 'close'> {
  /** For Raft's messages. `onRemote` hears of an unknown member that has dialed this one. */
  connect(ids: WalMetadata, onRemote?: OnRemote): PeerTransport;
  /** For requests outside Raft. */
  openPeerClient(): PeerRequester;
  /** The first address of a host name. */
  resolve(host: string): Promise<string>;
  serve(served: Omit<ForClients, 'monotonic' | 'before' | 'onClient'>): void;
  /** Disconnects all clients, and turns them away until the next `serve`. */
  suspendClients(): void;
  /** Called once per heartbeat interval. */
  tick(): void;
}

export type OnRemote = (id: MemberId, urls: readonly string[]) => void;

export type PeerRequester = Pick<PeerClient, keyof PeerClient>;

export interface PeerTransport {
  readonly peers: Peers;
  /** Serves the peer port until `suspendPeers`. Without `api`, only Raft traffic. */
  serve(api: PeerApi | null): void;
}

/** How the simulator looks inside a member. */
export interface Probe extends Pick<ReplicaOptions, 'checkpointSizes'> {
  /** Takes the place of the observation's. */
  readonly observer: Partial<ReplicaObserver>;
  /** A run has started its replica, and has yet to publish itself. */
  started(run: { readonly replica: Replica; readonly served: Served }): void;
  /** A replica has failed. The supervisor has yet to decide what follows. */
  failed(error: unknown): void;
}
