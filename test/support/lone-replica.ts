/** A single-member cluster on an in-memory disk and engine, with a manual clock. */

import { must } from '../../src/base/assert.ts';
import type { StagedRows } from '../../src/base/ports.ts';
import { keyFromText, type LeaseId, NO_LEASE } from '../../src/base/types.ts';
import type { Settings } from '../../src/config/flags.ts';
import { configFromOptions } from '../../src/config/options.ts';
import { silentLog } from '../../src/log/log.ts';
import {
  openReplicatedStore,
  type ReplicatedStore,
  type StoreOptions,
} from '../../src/member/replicated-store.ts';
import { MemoryDisk } from '../../src/platform/memory-disk.ts';
import { seededRandom } from '../../src/platform/random.ts';
import type { LinkState, PeerEvents, Peers } from '../../src/raft/peers.ts';
import type { StateMachine } from '../../src/replica/apply/state-machine.ts';
import {
  type Bootstrapped,
  makeMemberDirs,
  type Start,
} from '../../src/replica/bootstrap/bootstrap.ts';
import type { ReplicaObserver, ReplicaOptions } from '../../src/replica/options.ts';
import type { Replica } from '../../src/replica/replica.ts';
import { MemoryEngine } from '../../src/storage/memory-engine.ts';
import { authOptions } from './auth.ts';
import { DEAF } from './deaf.ts';
import { HandClock } from './hand-clock.ts';
import { putRequest } from './put-request.ts';

export const TICK_MS = 100;

const NEW_CLUSTER: Start = {
  kind: 'new',
  name: 'one',
  clusterToken: 'token',
  initialCluster: [{ name: 'one', peerUrls: ['http://127.0.0.1:2380'] }],
};

/** The default configuration. */
const DEFAULTS = configFromOptions({ name: 'one', dataDir: 'data' }).config;

/** A transport that sends nothing. A test delivers incoming messages through `events`. */
export class SilentPeers implements Peers {
  events: PeerEvents | null = null;
  start(events: PeerEvents): void {
    this.events = events;
  }
  send(): void {}
  setMembers(): void {}
  linkTo(): LinkState {
    return 'open';
  }
  checksProposalTerms(): boolean {
    return false;
  }

  activeSinceMs(): number | null {
    return null;
  }
  sendSnapshot(): Promise<boolean> {
    return Promise.resolve(false);
  }
  close(): Promise<void> {
    return Promise.resolve();
  }
}

export interface LoneOptions {
  readonly settings?: Partial<Settings>;
  /** How the member bootstraps if its disk is empty. */
  readonly start?: Start;
  readonly observer?: Partial<ReplicaObserver>;
  readonly peers?: Peers;
  readonly membersAt?: ReplicaOptions['membersAt'];
  readonly auth?: ReplicaOptions['auth'];
  readonly v2?: ReplicaOptions['v2'];
  readonly checkpointSizes?: ReplicaOptions['checkpointSizes'];
  /** The heap limit, for tests in which the member runs out of memory. */
  readonly heapBytes?: number;
}

export class LoneReplica {
  readonly clock = new HandClock();
  readonly disk = new MemoryDisk();
  engine = new MemoryEngine();
  readonly fatal: unknown[] = [];
  /** The number of WAL syncs so far. */
  syncs = 0;
  written = 0;
  snapshots: number[] = [];
  leasesExpired = 0;
  #life = 0;
  #options: StoreOptions | null = null;
  #started: Bootstrapped | null = null;
  #storage: ReplicatedStore | null = null;

  get storage(): ReplicatedStore {
    return must(this.#storage, 'the replica was started');
  }

  get replica(): Replica {
    return this.storage.replica;
  }

  /** The options with which the storage was opened. */
  get options(): StoreOptions {
    return must(this.#options, 'the replica was started');
  }

  /** The result of the bootstrap. */
  get started(): Bootstrapped {
    return must(this.#started, 'the replica was started');
  }

  /** The state machine, including the methods that `view()` hides. */
  get state(): StateMachine {
    return this.replica.view() as StateMachine;
  }

  get rows(): StagedRows {
    return this.state.rows;
  }

  static async start(options: LoneOptions = {}): Promise<LoneReplica> {
    const lone = new LoneReplica();
    await lone.open(options);
    return lone;
  }

  /** Recovers from the disk, or bootstraps a new cluster, and lets the member elect itself. */
  async open(options: LoneOptions = {}): Promise<void> {
    const { settings, start = NEW_CLUSTER, observer, peers, auth = authOptions() } = options;
    const life = this.#life;
    const { clock, disk, engine } = this;
    const config = { ...DEFAULTS, compactionBatchLimit: 10, ...settings };
    await makeMemberDirs(disk, config);
    await disk.syncDir('');
    const hears = { ...DEAF, ...this.#counting(), ...observer };
    this.#options = {
      config,
      clock,
      random: seededRandom(7),
      yieldToLoop: () => new Promise((resolve) => clock.defer(resolve)),
      dataDir: { disk, engine },
      checkpointSizes: options.checkpointSizes,
      ...(options.v2 && { v2: options.v2 }),
      ...(options.membersAt && { membersAt: options.membersAt }),
      heapBytes: options.heapBytes ?? Number.POSITIVE_INFINITY,
      log: silentLog(),
      start: async () => start,
      auth,
      connect: () => peers ?? new SilentPeers(),
      observation: {
        replica: hears,
        compactions: () => hears.compactions,
        defragmentation: { began() {}, ended() {}, skipped() {} },
      },
      onFatal: (error) => {
        // Ignore errors from before a crash: that replica's file handles are no longer valid.
        if (life === this.#life) this.fatal.push(error);
      },
      onRemoved() {},
    };
    this.#storage = await this.whileRunning(openReplicatedStore(this.#options));
    this.replica.start();
    await clock.settle();
  }

  #counting(): Partial<ReplicaObserver> {
    return {
      wal: {
        wrote: (bytes) => {
          this.written += bytes;
        },
        synced: () => {
          this.syncs++;
        },
        snapshotSaved() {},
      },
      bootstrapped: (started) => {
        this.#started = started;
      },
      snapshotSaved: (index) => this.snapshots.push(index),
      leaseExpired: () => {
        this.leasesExpired++;
      },
    };
  }

  /** Waits for a promise while deferred work goes on. */
  async whileRunning<T>(promise: Promise<T>): Promise<T> {
    let isPending = true;
    const done = promise.finally(() => {
      isPending = false;
    });
    done.catch(() => {});
    while (isPending) await this.clock.settle();
    return done;
  }

  async close(): Promise<void> {
    await this.whileRunning(this.replica.close());
    await this.engine.close();
    this.clock.clear();
  }

  /** Simulates a power loss. `survives` decides whether each unsynced write is kept. */
  crash(survives: () => boolean): void {
    this.#life++;
    this.clock.clear();
    this.disk.setFault(null);
    this.disk.crash(survives);
    this.engine = this.engine.restart();
  }

  async restart(options: LoneOptions = {}): Promise<void> {
    await this.close();
    this.#life++;
    this.engine = this.engine.restart();
    await this.open(options);
  }

  put(key: string, value = 'v', lease: LeaseId = NO_LEASE) {
    return this.replica.propose('put', putRequest(key, value, lease));
  }

  value(key: string): string | null {
    const kv = this.replica.view().store.latest(keyFromText(key));
    return kv === null ? null : Buffer.from(kv).toString('latin1');
  }
}
