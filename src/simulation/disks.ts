/**
 * A machine's disk: files and backends in memory that take time, stall, fail, and lose what was not
 * synced when the power goes. What the disk holds outlives the processes that use it.
 */

import type { Disk, DiskFile, Random } from '../base/ports.ts';
import type { Settings } from '../config/flags.ts';
import { openBackend } from '../member/directory.ts';
import type { DataDirectory } from '../member/ports.ts';
import { MemoryDisk, type MemoryFile } from '../platform/memory-disk.ts';
import { makeFolders } from '../replica/bootstrap.ts';
import { SimulatedBackends } from './backends.ts';
import type { Life } from './life.ts';

/** An error that the simulation has asked for. */
export class InjectedFault extends Error {
  override readonly name = 'InjectedFault';
}

/** What the device says, once to each descriptor. */
class DeviceFault extends InjectedFault {}

export class MachineDisk {
  readonly #random: Random;
  /** Milliseconds that a flush of rows takes at most beside other operations. */
  readonly #flushMs: number;
  readonly #config: Settings;
  #files = new MemoryDisk();
  backends: SimulatedBackends;
  #stalledUntilMs = 0;
  /** Operations that a stall has caught stay blocked until then, even after `heal`. */
  blockedUntilMs = 0;
  /** Operations until the process is interrupted in one. */
  #operationsLeft: number | null = null;
  #onInterrupted: (() => void) | null = null;
  /** One operation in so many fails; 0: none. */
  failsOneIn = 0;
  #nextSyncFails = false;
  /** Milliseconds that an operation takes at most. */
  latencyMs = 2;
  readonly #underWay = new Set<() => void>();

  constructor(random: Random, flushMs: number, config: Settings) {
    this.#config = config;
    this.backends = new SimulatedBackends(this.#files, config);
    this.#random = random;
    this.#flushMs = flushMs;
  }

  stallUntil(ms: number): void {
    this.blockedUntilMs = Math.max(this.blockedUntilMs, ms);
    this.#stalledUntilMs = ms;
  }

  /** The process ends in the midst of the `operations`-th operation from now. */
  interruptAfter(operations: number, onInterrupted: () => void): void {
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
  }

  /** A new and empty disk. */
  replace(): void {
    this.#files = new MemoryDisk();
    this.backends = new SimulatedBackends(this.#files, this.#config);
    this.#underWay.clear();
    this.heal();
  }

  /** From outside any process, in no time. */
  list(path: string): Promise<readonly string[]> {
    return this.#files.list(path);
  }

  /** While no process runs: a file or directory is gone for good. */
  async lose(path: string): Promise<void> {
    await this.#files.remove(path);
    await this.#files.syncDir(path.slice(0, path.lastIndexOf('/')));
  }

  open(life: Life): DataDirectory {
    const config = this.#config;
    const disk = this.#slowDisk(life);
    const backends = this.backends.port({ life, disk, commit: (land) => this.#commit(life, land) });
    return {
      disk,
      backends,
      async lock() {
        await makeFolders(disk, config);
        await disk.syncDir('');
        return null;
      },
      open: (onDamage) => openBackend(config, disk, backends, onDamage),
    };
  }

  /** The process has ended; its writes stay, synced or not. */
  processEnded(): void {
    this.#landMaybe();
    this.#operationsLeft = null;
    this.#files.abandon();
  }

  /** What was not synced survives in part. */
  powerLost(): void {
    this.#landMaybe();
    this.#operationsLeft = null;
    const { below } = this.#random;
    const mood = below(3);
    if (mood === 2) this.backends.digest = null;
    this.#files.crash(() => mood === 0 || (mood === 1 && below(2) === 0));
  }

  #landMaybe(): void {
    for (const land of this.#underWay) if (this.#random.below(2) === 0) land();
    this.#underWay.clear();
  }

  async #commit(life: Life, land: () => void): Promise<void> {
    this.#underWay.add(land);
    await life.sleep(this.#takesMs(life) + (this.#flushMs * this.#random.below(1000)) / 1000);
    this.#underWay.delete(land);
    const isLanding = this.#random.below(2) === 0;
    try {
      this.#mayFail(life);
    } catch (error) {
      if (isLanding) land();
      throw error;
    }
    land();
  }

  #mayFail(life: Life): void {
    if (life.isOver) throw new InjectedFault('the process has exited');
    if (this.#operationsLeft !== null && --this.#operationsLeft < 0) {
      this.#operationsLeft = null;
      this.#onInterrupted?.();
      throw new InjectedFault('an interruption');
    }
    if (this.failsOneIn > 0 && this.#random.below(this.failsOneIn) === 0) {
      throw new DeviceFault('EIO');
    }
  }

  #takesMs(life: Life): number {
    const stalled = this.#stalledUntilMs - life.clock.monotonic();
    return Math.max(stalled, 0) + (this.latencyMs * (1 + this.#random.below(1000))) / 1000;
  }

  #slowDisk(life: Life): Disk {
    const files = this.#files;
    const slowly = async <T>(operation: () => Promise<T>): Promise<T> => {
      await life.sleep(this.#takesMs(life) / 4);
      this.#mayFail(life);
      return operation();
    };
    return {
      makeDir: (path) => slowly(() => files.makeDir(path)),
      list: (path) => slowly(() => files.list(path)),
      open: async (path, mode) => this.#slowFile(life, await slowly(() => files.open(path, mode))),
      rename: (from, to) => slowly(() => files.rename(from, to)),
      remove: (path) => slowly(() => files.remove(path)),
      syncDir: (path) => slowly(() => files.syncDir(path)),
    };
  }

  #slowFile(life: Life, file: MemoryFile): DiskFile {
    const slowly = async <T>(part: number, operation: () => Promise<T>): Promise<T> => {
      await life.sleep(this.#takesMs(life) * part);
      this.#mayFail(life);
      return operation();
    };
    let untold: DeviceFault | null = null;
    const mayLose = (): void => {
      const told = untold;
      untold = null;
      try {
        if (told !== null) throw told;
        this.#mayFail(life);
      } catch (error) {
        if (error instanceof DeviceFault) file.failSync();
        throw error;
      }
    };
    const maySyncFail = (): void => {
      if (this.#nextSyncFails) untold = new DeviceFault('EIO');
      this.#nextSyncFails = false;
      mayLose();
    };
    return {
      size: () => slowly(0, () => file.size()),
      read: (offset, length) => slowly(0.5, () => file.read(offset, length)),
      write: (offset, bytes) => {
        this.#mayFail(life);
        file.write(offset, bytes);
      },
      writeLarge: (offset, bytes) => slowly(0.5, () => file.writeLarge(offset, bytes)),
      sync: async () => {
        await life.sleep(this.#takesMs(life));
        maySyncFail();
        await file.sync();
      },
      syncNow: () => {
        life.hold(this.#takesMs(life));
        maySyncFail();
        file.syncNow();
      },
      truncate: (size) => slowly(0.5, () => file.truncate(size)),
      allocate: async (size) => {
        await life.sleep(this.#takesMs(life) * 0.5);
        try {
          mayLose();
        } catch (error) {
          if (error instanceof DeviceFault) untold = error;
          throw error;
        }
        await file.allocate(size);
      },
      close: () => slowly(0, () => file.close()),
    };
  }
}
