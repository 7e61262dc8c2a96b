/**
 * From a data folder to a replica that can be started, and what looks after its space. Real members
 * and those of tests are opened here alike; they differ in the folder and the world that they get.
 */

import type { Passwords, TokenProvider } from '../auth/token-provider.ts';
import type { Clock, Disk, Engine, World } from '../base/ports.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { openTokenProvider } from '../credentials/auth-token.ts';
import { BcryptPasswords } from '../credentials/passwords.ts';
import type { Log } from '../log/log.ts';
import { copyIndex, type Index as KeyIndex } from '../mvcc/build-index.ts';
import { systemClock } from '../platform/clock.ts';
import { MemoryDisk } from '../platform/memory-disk.ts';
import { systemRandom } from '../platform/random.ts';
import { type KnownState, makeFolders, markPosition } from '../replica/bootstrap.ts';
import { storedPosition } from '../replica/position.ts';
import { Replica, type ReplicaOptions } from '../replica/replica.ts';
import { MemoryEngine } from '../storage/memory-engine.ts';
import { RowTable } from '../storage/rows.ts';
import { Defragmentation } from '../upkeep/defragmentation.ts';
import { DatabaseSize, Space } from '../upkeep/space.ts';
import { Wal } from '../wal/wal.ts';
import type { Observation } from './observation.ts';

export interface StorageOptions
  extends World,
    Pick<
      ReplicaOptions,
      'config' | 'start' | 'connect' | 'auth' | 'v2' | 'checkpointSizes' | 'onFatal' | 'onRemoved'
    > {
  readonly folder: DataFolder;
  /** Of the process, as V8 was told. */
  readonly heapBytes: number;
  readonly log: Log;
  readonly observation: Pick<Observation, 'replica' | 'compactions' | 'defragmentation'>;
}

export interface Storage {
  readonly engine: Engine;
  readonly size: DatabaseSize;
  readonly space: Space;
  readonly defragmentation: Defragmentation;
  readonly replica: Replica;
}

/** Takes over the folder, also when it fails. */
export async function openStorage(options: StorageOptions): Promise<Storage> {
  try {
    return await openReplica(options);
  } catch (error) {
    await options.folder.engine.close();
    throw error;
  }
}

async function openReplica(options: StorageOptions): Promise<Storage> {
  const { folder, ...given } = options;
  const { config, clock, heapBytes, log, observation } = given;
  const { disk, engine, recordDigest } = folder;
  // What lies in memory is not kept there twice.
  const rows = await RowTable.open(
    engine,
    recordDigest === undefined ? { cacheBytes: 0 } : { keepsSums: true },
  );
  let replica: Replica | null = null;
  const size = new DatabaseSize(() => replica?.view().rows ?? rows);
  const defragmentation = new Defragmentation({
    engine,
    size,
    monotonic: clock.monotonic,
    observer: observation.defragmentation,
  });
  const threshold = config.bootstrapDefragThresholdMegabytes;
  if (threshold > 0) await defragmentation.runIfFrees(threshold * 1024 * 1024);
  const space = new Space({ size, quotaBytes: effective(config).quotaBytes, heapBytes, log });
  const parts = {
    ...given,
    disk,
    engine,
    rows,
    recordDigest,
    space: (cost: number) => space.fits(cost),
    observer: { ...observation.replica, compactions: observation.compactions(size) },
  };
  replica = await Replica.open(parts, folder);
  space.watch(replica);
  return { engine, size, space, defragmentation, replica };
}

/** Where a member keeps what it must not forget: a folder, or memory. */
export interface DataFolder extends KnownState {
  readonly disk: Disk;
  readonly engine: Engine;
  /** Left out in memory, where a backend is never rebuilt. */
  readonly recordDigest?: (digest: Uint8Array) => void;
}

/** Outlives the member, but not the process. */
export class MemoryFolder {
  readonly disk: MemoryDisk;
  #engine: MemoryEngine;
  /** Of the keys in the engine; `null`: the next start builds it. */
  #index: KeyIndex | null;

  constructor(disk = new MemoryDisk(), engine = new MemoryEngine(), index: KeyIndex | null = null) {
    this.disk = disk;
    this.#engine = engine;
    this.#index = index;
  }

  /**
   * What a member begins with that has the state of this one, and goes its own way. Its log begins
   * behind that state, so there is nothing to read or to apply again.
   */
  async fork(config: Settings, replica: Replica): Promise<MemoryFolder> {
    await replica.flush();
    const engine = this.#engine.copy();
    const position = storedPosition((key) => engine.get(key));
    const { appliedIndex, store } = replica.view();
    // It may have gone on since, or be in the midst of an entry.
    const index = appliedIndex === position.index ? store.copyIndex() : null;
    const disk = new MemoryDisk();
    await makeFolders(disk, config);
    const { memberId, clusterId } = replica;
    const { walDir } = effective(config);
    const wal = await Wal.create(disk, walDir, { memberId, clusterId }, { clock: systemClock });
    await markPosition({ wal, hardState: { term: 0, vote: null, commit: 0 } }, position);
    return new MemoryFolder(disk, engine, index);
  }

  /** Another one with the same content. */
  copy(): MemoryFolder {
    const index = this.#index === null ? null : copyIndex(this.#index);
    return new MemoryFolder(this.disk.copy(), this.#engine.copy(), index);
  }

  /** What a loss of power leaves at this moment; the member may go on writing here. */
  afterPowerLoss(): MemoryFolder {
    const left = this.copy();
    left.disk.crash(() => false);
    return left;
  }

  /** As the last member left it. */
  reopen(): DataFolder {
    const index = this.#index;
    this.#index = null;
    this.#engine = this.#engine.restart();
    return { disk: this.disk, engine: this.#engine, index };
  }
}

export interface AuthParts {
  readonly tokens: TokenProvider;
  readonly passwords: Passwords;
}

/** Tokens and the hashing of passwords. Throws `ValueError` when `--auth-token` makes no sense. */
export function openAuth(config: Settings, clock: Clock, log: Log): AuthParts {
  const { authToken, authTokenTtl, bcryptCost: cost } = config;
  const common = { random: systemRandom, clock, log };
  return {
    tokens: openTokenProvider({ authToken, authTokenTtl, ...common }),
    passwords: new BcryptPasswords({ cost, log }),
  };
}
