/**
 * A machine's simulated disk, with files and backends in memory. Operations take time and can stall
 * or fail. The contents survive process restarts, but a power loss may drop unsynced writes.
 */

import type { Disk, DiskFile, Random } from '../../base/ports.ts';
import type { Settings } from '../../config/flags.ts';
import { openBackend } from '../../member/directory.ts';
import type { DataDirectory } from '../../member/ports.ts';
import { BLOCK_BYTES, MemoryDisk, type MemoryFile } from '../../platform/memory-disk.ts';
import { makeMemberDirs } from '../../replica/bootstrap/bootstrap.ts';
import { SimulatedBackends } from './backends.ts';
import type { SimProcess } from './process.ts';

/** An error that the simulation injected on purpose. */
export class InjectedFault extends Error {
  override readonly name = 'InjectedFault';
}

/** An I/O error (EIO) from the device. It is reported once per file descriptor. */
class DeviceFault extends InjectedFault {}

export interface DiskContents {
  readonly files: MemoryDisk;
  readonly backends: SimulatedBackends;
}

export class MachineDisk {
  readonly #random: Random;
  /** The maximum extra time that a backend flush takes, on top of the disk's latency. */
  flushMs: number;
  readonly #config: Settings;
  #files = new MemoryDisk();
  backends: SimulatedBackends;
  #stalledUntilMs = 0;
  /** Operations that began during a stall stay blocked until this time, even after `heal`. */
  blockedUntilMs = 0;
  /** How many more operations pass before one is interrupted. Null if none will be. */
  #operationsLeft: number | null = null;
  #countsOnlySyncs = false;
  #onInterrupted: (() => void) | null = null;
  /** Each operation fails with a probability of 1 in this number. 0 disables failures. */
  failsOneIn = 0;
  #nextSyncFails = false;
  /** The maximum latency of an operation, not counting stalls. */
  latencyMs = 2;
  /** The extra latency of every file sync. */
  syncMs = 0;
  /** The size of the writes that a power loss cannot tear. */
  sectorBytes: number = BLOCK_BYTES;
  /** Whether a torn write loses only its last sector, instead of random ones. */
  tearsLastSector = false;
  #lastWriteEnd = 0;
  readonly #flushesInFlight = new Set<() => void>();

  constructor(random: Random, flushMs: number, config: Settings) {
    this.#config = config;
    this.backends = new SimulatedBackends(this.#files, config);
    this.#random = random;
    this.flushMs = flushMs;
  }

  stallUntil(ms: number): void {
    this.blockedUntilMs = Math.max(this.blockedUntilMs, ms);
    this.#stalledUntilMs = ms;
  }

  /**
   * Lets `operations` more operations pass, then calls `onInterrupted` and fails the next. With
   * `onlySyncs`, only the syncs of files count, so that a write is left unsynced.
   */
  interruptAfter(operations: number, onInterrupted: () => void, onlySyncs = false): void {
    this.#countsOnlySyncs = onlySyncs;
    this.#operationsLeft = operations;
    this.#onInterrupted = onInterrupted;
  }

  failNextSync(): void {
    this.#nextSyncFails = true;
  }

  heal(): void {
    this.#nextSyncFails = false;
    this.#stalledUntilMs = 0;
    this.#operationsLeft = null;
    this.failsOneIn = 0;
    this.latencyMs = 2;
    this.syncMs = 0;
  }

  /** The files and backends, for use outside any process. They take no simulated time. */
  get contents(): DiskContents {
    return { files: this.#files, backends: this.backends };
  }

  /** Replaces the disk with an empty one, or with a copy of `contents`. */
  replace(contents?: DiskContents): void {
    this.#files = contents?.files.copy() ?? new MemoryDisk();
    this.backends = new SimulatedBackends(this.#files, this.#config, contents?.backends);
    this.#flushesInFlight.clear();
    this.heal();
  }

  /**
   * Switches to a copy of the disk's contents, while a paused process keeps the original. The
   * returned function discards the copy, and puts the original back.
   */
  fork(): () => void {
    const original = this.contents;
    const flushes = [...this.#flushesInFlight];
    this.replace(original);
    return () => {
      this.#files = original.files;
      this.backends = original.backends;
      for (const flush of flushes) this.#flushesInFlight.add(flush);
    };
  }

  /** Lists a directory from outside any process, without taking simulated time. */
  list(path: string): Promise<readonly string[]> {
    return this.#files.list(path);
  }

  /** Durably removes a file or directory. Call it only while the member is down. */
  async lose(path: string): Promise<void> {
    await this.#files.remove(path);
    await this.#files.syncDir(path.slice(0, path.lastIndexOf('/')));
  }

  open(proc: SimProcess): DataDirectory {
    const config = this.#config;
    const disk = this.#slowDisk(proc);
    const backends = this.backends.port({
      proc,
      disk,
      commit: (persist) => this.#commit(proc, persist),
    });
    return {
      disk,
      backends,
      async lock() {
        await makeMemberDirs(disk, config);
        await disk.syncDir('');
        return null;
      },
      open: (onDamage) => openBackend(config, disk, backends, onDamage),
    };
  }

  /** Simulates a process exit. Completed writes survive, whether or not they were synced. */
  processExited(): void {
    this.#persistSomeFlushes();
    this.#operationsLeft = null;
    this.#files.abandon();
  }

  /**
   * Simulates a power loss, in which all, some or none of the unsynced writes survive. `tears`
   * forces the case in which only some survive.
   */
  powerLost(tears = false): void {
    this.#persistSomeFlushes();
    this.#operationsLeft = null;
    const { below } = this.#random;
    const lossMode = tears ? 1 : below(3);
    if (lossMode === 2) this.backends.digest = null;
    const survives = (): boolean => lossMode === 0 || (lossMode === 1 && below(2) === 0);
    const lastSector = Math.floor((this.#lastWriteEnd - 1) / this.sectorBytes);
    this.#files.crash(
      tears && this.tearsLastSector
        ? (what) => what.kind !== 'block' || what.block !== lastSector
        : survives,
      this.sectorBytes,
    );
  }

  #persistSomeFlushes(): void {
    for (const persist of this.#flushesInFlight) if (this.#random.below(2) === 0) persist();
    this.#flushesInFlight.clear();
  }

  async #commit(proc: SimProcess, persist: () => void): Promise<void> {
    this.#flushesInFlight.add(persist);
    await proc.sleep(this.#nextLatencyMs(proc) + (this.flushMs * this.#random.below(1000)) / 1000);
    this.#flushesInFlight.delete(persist);
    const isPersisted = this.#random.below(2) === 0;
    try {
      this.#mayFail(proc);
    } catch (error) {
      if (isPersisted) persist();
      throw error;
    }
    persist();
  }

  #mayFail(proc: SimProcess, isSync = false): void {
    if (proc.hasExited) throw new InjectedFault('the process has exited');
    const isCounted = isSync || !this.#countsOnlySyncs;
    if (this.#operationsLeft !== null && isCounted && --this.#operationsLeft < 0) {
      this.#operationsLeft = null;
      this.#onInterrupted?.();
      throw new InjectedFault('an interruption');
    }
    if (this.failsOneIn > 0 && this.#random.below(this.failsOneIn) === 0) {
      throw new DeviceFault('EIO');
    }
  }

  #nextLatencyMs(proc: SimProcess): number {
    const stalled = this.#stalledUntilMs - proc.clock.monotonic();
    return Math.max(stalled, 0) + (this.latencyMs * (1 + this.#random.below(1000))) / 1000;
  }

  #slowDisk(proc: SimProcess): Disk {
    const files = this.#files;
    const slowly = async <T>(operation: () => Promise<T>): Promise<T> => {
      await proc.sleep(this.#nextLatencyMs(proc) / 4);
      this.#mayFail(proc);
      return operation();
    };
    return {
      makeDir: (path) => slowly(() => files.makeDir(path)),
      list: (path) => slowly(() => files.list(path)),
      open: async (path, mode) => this.#slowFile(proc, await slowly(() => files.open(path, mode))),
      rename: (from, to) => slowly(() => files.rename(from, to)),
      remove: (path) => slowly(() => files.remove(path)),
      syncDir: (path) => slowly(() => files.syncDir(path)),
    };
  }

  #slowFile(proc: SimProcess, file: MemoryFile): DiskFile {
    const slowly = async <T>(part: number, operation: () => Promise<T>): Promise<T> => {
      await proc.sleep(this.#nextLatencyMs(proc) * part);
      this.#mayFail(proc);
      return operation();
    };
    let unreportedError: DeviceFault | null = null;
    const mayLose = (isSync = false): void => {
      const pendingError = unreportedError;
      unreportedError = null;
      try {
        if (pendingError !== null) throw pendingError;
        this.#mayFail(proc, isSync);
      } catch (error) {
        if (error instanceof DeviceFault) file.failSync();
        throw error;
      }
    };
    const maySyncFail = (): void => {
      if (this.#nextSyncFails) unreportedError = new DeviceFault('EIO');
      this.#nextSyncFails = false;
      mayLose(true);
    };
    return {
      size: () => slowly(0, () => file.size()),
      read: (offset, length) => slowly(0.5, () => file.read(offset, length)),
      readNow: (offset, target) => file.readNow(offset, target),
      write: (offset, bytes) => {
        this.#mayFail(proc);
        file.write(offset, bytes);
        this.#lastWriteEnd = offset + bytes.length;
      },
      writeLarge: (offset, bytes) => slowly(0.5, () => file.writeLarge(offset, bytes)),
      sync: async () => {
        await proc.sleep(this.#nextLatencyMs(proc) + this.syncMs);
        maySyncFail();
        await file.sync();
      },
      syncNow: () => {
        proc.block(this.#nextLatencyMs(proc) + this.syncMs);
        maySyncFail();
        file.syncNow();
      },
      truncate: (size) => slowly(0.5, () => file.truncate(size)),
      allocate: async (size) => {
        await proc.sleep(this.#nextLatencyMs(proc) * 0.5);
        try {
          mayLose();
        } catch (error) {
          if (error instanceof DeviceFault) unreportedError = error;
          throw error;
        }
        await file.allocate(size);
      },
      close: () => slowly(0, () => file.close()),
    };
  }
}
