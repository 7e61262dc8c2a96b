/** Makes the disk under a member's write-ahead log slow, full or broken. */

import { type Fault, FaultSet } from '../../../base/fault.ts';
import type { Clock, Disk, DiskFile } from '../../../base/ports.ts';
import { checkFields } from '../../../config/check-fields.ts';
import { delayOf } from '../../../config/durations.ts';

/** A fault of the disk that holds a member's write-ahead log, for `Etcd.disturbDisk`. */
export interface DiskFault {
  /** The time added to each sync: text such as `'50ms'`, or milliseconds. Default: 0. */
  readonly delay?: string | number;
  /**
   * `ENOSPC` for a full disk, `EIO` for a broken one. The first failed write stops the member.
   * Default: no error.
   */
  readonly error?: 'ENOSPC' | 'EIO';
}

interface Rule {
  readonly delayMs: number;
  readonly error: DiskFault['error'];
}

const TEXTS = { ENOSPC: 'no space left on device', EIO: 'input/output error' } as const;
const isSlow = ({ delayMs }: Rule): boolean => delayMs > 0;

export class DiskFaults {
  /** Whether an error was injected, so that the member's failure is expected. */
  hasFailed = false;
  readonly #clock: Pick<Clock, 'every'>;
  readonly #delayed = new Set<() => void>();
  readonly #faults = new FaultSet<Rule>(() => {
    for (const release of this.#delayed) release();
  });

  constructor(clock: Pick<Clock, 'every'>) {
    this.#clock = clock;
  }

  get hasFault(): boolean {
    return this.#faults.has((rule) => isSlow(rule) || rule.error !== undefined);
  }

  /** Validates and injects a disk fault, which replaces any previous one. */
  set(fault: DiskFault): Fault {
    checkFields('disturbDisk()', fault, { delay: null, error: Object.keys(TEXTS) });
    const rule = { delayMs: delayOf(fault.delay ?? 0), error: fault.error };
    this.clear();
    return this.#faults.add(rule);
  }

  clear(): void {
    this.#faults.clear();
  }

  /** Wraps `disk`, so that the active fault delays or fails its operations. */
  readonly over = (disk: Disk): Disk => ({
    makeDir: (path) => disk.makeDir(path),
    list: (path) => disk.list(path),
    open: async (path, mode) => {
      if (mode === 'create') this.#mayFail('ENOSPC');
      return this.#file(await disk.open(path, mode));
    },
    rename: (from, to) => disk.rename(from, to),
    remove: (path) => disk.remove(path),
    syncDir: (path) => disk.syncDir(path),
  });

  #file(file: DiskFile): DiskFile {
    return {
      isSlow: () => this.#faults.has(isSlow),
      size: () => file.size(),
      read: (offset, length) => file.read(offset, length),
      readNow: (offset, target) => file.readNow(offset, target),
      write: (offset, bytes) => {
        this.#mayFail('ENOSPC');
        file.write(offset, bytes);
      },
      writeLarge: async (offset, bytes) => {
        this.#mayFail('ENOSPC');
        await file.writeLarge(offset, bytes);
      },
      sync: async () => {
        await this.#wait();
        this.#mayFail('EIO');
        await file.sync();
      },
      syncNow: () => {
        this.#mayFail('EIO');
        file.syncNow();
      },
      truncate: (size) => file.truncate(size),
      allocate: async (size) => {
        this.#mayFail('ENOSPC');
        await file.allocate(size);
      },
      close: () => file.close(),
    };
  }

  #mayFail(code: keyof typeof TEXTS): void {
    if (this.#faults.hit(({ error }) => error === code).length === 0) return;
    this.hasFailed = true;
    throw Object.assign(new Error(`${code}: ${TEXTS[code]} (injected by disturbDisk)`), { code });
  }

  #wait(): Promise<void> {
    const [rule] = this.#faults.hit(isSlow);
    if (rule === undefined) return Promise.resolve();
    return new Promise((resolve) => {
      const release = (): void => {
        stop();
        this.#delayed.delete(release);
        resolve();
      };
      const stop = this.#clock.every(rule.delayMs, release);
      this.#delayed.add(release);
    });
  }
}
