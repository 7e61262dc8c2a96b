/** An in-memory data directory. It survives member restarts, but not the process. */

import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import { copyIndex, type KeyIndex } from '../mvcc/build-index.ts';
import { systemClock } from '../platform/clock.ts';
import { MemoryDisk } from '../platform/memory-disk.ts';
import { storedPosition } from '../replica/apply/position.ts';
import { makeMemberDirs, writeSnapshotRecord } from '../replica/bootstrap/bootstrap.ts';
import type { Replica } from '../replica/replica.ts';
import { MemoryEngine } from '../storage/memory-engine.ts';
import { Wal } from '../wal/wal.ts';
import type { OpenDataDir } from './replicated-store.ts';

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
