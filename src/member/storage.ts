/**
 * Opens a replica on a data directory, together with its quota and defragmentation. The server
 * program, the test kit and the simulator share this code, and differ only in the directory, clock
 * and other interfaces that they pass.
 */

import type { Passwords, TokenProvider } from '../auth/token-provider.ts';
import { Defragmentation } from '../background/defragmentation.ts';
import { DatabaseSize, Space } from '../background/space.ts';
import type { Clock, Disk, Engine, RuntimePorts } from '../base/ports.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { openTokenProvider } from '../credentials/auth-token.ts';
import { BcryptPasswords } from '../credentials/passwords.ts';
import type { Log } from '../log/log.ts';
import { copyIndex, type KeyIndex } from '../mvcc/build-index.ts';
import { systemClock } from '../platform/clock.ts';
import { MemoryDisk } from '../platform/memory-disk.ts';
import { systemRandom } from '../platform/random.ts';
import { storedPosition } from '../replica/apply/position.ts';
import {
  makeMemberDirs,
  type PreloadedState,
  writeSnapshotRecord,
} from '../replica/bootstrap/bootstrap.ts';
import type { ReplicaOptions } from '../replica/options.ts';
import { Replica } from '../replica/replica.ts';
import { MemoryEngine } from '../storage/memory-engine.ts';
import { RowTable } from '../storage/rows.ts';
import { Wal } from '../wal/wal.ts';
import type { Observation } from './observation/observation.ts';

export interface StorageOptions
  extends RuntimePorts,
    Pick<
      ReplicaOptions,
      | 'config'
      | 'wasForced'
      | 'start'
      | 'connect'
      | 'membersAt'
      | 'isInMemory'
      | 'auth'
      | 'v2'
      | 'checkpointSizes'
      | 'socketClock'
      | 'appliesPromptly'
      | 'toleratesStalls'
      | 'failsOverFast'
      | 'onFatal'
      | 'onRemoved'
    > {
  readonly dataDir: OpenDataDir;
  /** V8's heap size limit. */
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

/** Takes ownership of the backend in `options.dataDir`, and closes it if opening fails. */
export async function openStorage(options: StorageOptions): Promise<Storage> {
  try {
    return await openReplica(options);
  } catch (error) {
    await options.dataDir.engine.close();
    throw error;
  }
}

async function openReplica(options: StorageOptions): Promise<Storage> {
  const { dataDir, ...given } = options;
  const { config, clock, heapBytes, log, observation } = given;
  const { disk, engine, recordDigest } = dataDir;
  // `recordDigest` is undefined only for an in-memory member, whose backend needs no cache of
  // records. A member on disk keeps checksums of its writes, with which a rebuilt backend can be
  // verified.
  const rows = await RowTable.open(
    engine,
    recordDigest === undefined ? { cacheBytes: 0 } : { keepsSums: true },
  );
  // Once the replica is open, no closure here may refer to the initial `rows`. A snapshot from the
  // leader replaces them, and their cache must then be freed. So the database size is measured
  // through `measured`, which is switched to the replica below.
  let measured: RowTable | Replica = rows;
  const size = new DatabaseSize(() =>
    measured instanceof Replica ? measured.view().rows : measured,
  );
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
    recordDigest,
    space: (cost: number) => space.fits(cost),
    observer: { ...observation.replica, compactions: observation.compactions(size) },
  };
  const replica = await Replica.open(parts, rows, dataDir);
  measured = replica;
  space.watch(replica);
  return { engine, size, space, defragmentation, replica };
}

/** A member's opened storage, on disk or in memory. */
export interface OpenDataDir extends PreloadedState {
  readonly disk: Disk;
  readonly engine: Engine;
  /**
   * Stores the totals and checksums of the applied state, against which a rebuilt backend is
   * verified. Omitted for an in-memory member, whose backend is never rebuilt.
   */
  readonly recordDigest?: (digest: Uint8Array) => void;
}

/** An in-memory data directory. It survives member restarts, but not the process. */
export class MemoryDataDir {
  readonly disk: MemoryDisk;
  #engine: MemoryEngine;
  /** The key index for `#engine`; `null` if the next startup must build it. */
  #index: KeyIndex | null;

  constructor(disk = new MemoryDisk(), engine = new MemoryEngine(), index: KeyIndex | null = null) {
    this.disk = disk;
    this.#engine = engine;
    this.#index = index;
  }

  /**
   * Creates an independent data directory with the replica's current state. Its WAL begins after
   * that state, so a member that starts on it has nothing to replay.
   */
  async fork(config: Settings, replica: Replica): Promise<MemoryDataDir> {
    await replica.flush();
    const engine = this.#engine.copy();
    const position = storedPosition((key) => engine.get(key));
    const { appliedIndex, store } = replica.view();
    // The replica's key index matches the copied backend only if no entry has been applied since
    // `flush` above wrote the applied state to the backend, not even in part. Otherwise the new
    // member builds its own index at startup.
    const index = appliedIndex === position.index ? store.copyIndex() : null;
    const disk = new MemoryDisk();
    await makeMemberDirs(disk, config);
    const { memberId, clusterId } = replica;
    const { walDir } = effective(config);
    const wal = await Wal.create(disk, walDir, { memberId, clusterId }, { clock: systemClock });
    await writeSnapshotRecord({ wal, hardState: { term: 0, vote: null, commit: 0 } }, position);
    return new MemoryDataDir(disk, engine, index);
  }

  copy(): MemoryDataDir {
    const index = this.#index === null ? null : copyIndex(this.#index);
    return new MemoryDataDir(this.disk.copy(), this.#engine.copy(), index);
  }

  /**
   * Returns a copy of the directory as a power loss would leave it, without the writes that were
   * not synced. The member can keep using the original.
   */
  afterPowerLoss(): MemoryDataDir {
    const left = this.copy();
    left.disk.crash(() => false);
    return left;
  }

  /** Opens the directory in the state in which the previous member left it. */
  reopen(): OpenDataDir {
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

/** Creates the token provider and password hasher. Throws `ValueError` for a bad `--auth-token`. */
export function openAuth(config: Settings, clock: Clock, log: Log): AuthParts {
  const { authToken, authTokenTtl, bcryptCost: cost } = config;
  const common = { random: systemRandom, clock, log };
  return {
    tokens: openTokenProvider({ authToken, authTokenTtl, ...common }),
    passwords: new BcryptPasswords({ cost, log }),
  };
}
