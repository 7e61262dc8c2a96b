// A disk whose syncs take as long as a test wants, for any program. Needs Linux and gcc.
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { endianness } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { cached } from './cache.mjs';

const SOURCE = join(import.meta.dirname, 'slow-disk.c');
const DELAY_MS_MAX = 2 ** 32 - 1;

export class SlowDisk {
  readonly #program: string;
  readonly #control: string;

  private constructor(program: string, control: string) {
    this.#program = program;
    this.#control = control;
  }

  /** Its syncs are not delayed yet. It keeps a file under `directory`, which the caller removes. */
  static async create(directory: string): Promise<SlowDisk> {
    const hash = createHash('sha256').update(readFileSync(SOURCE)).digest('hex').slice(0, 12);
    const program = await cached(`etcd-node-slow-disk-${hash}`, async (path) => {
      await promisify(execFile)('gcc', ['-O2', '-Wall', '-pthread', '-o', path, SOURCE]);
    });
    const control = join(mkdtempSync(join(directory, 'slow-disk-')), 'control');
    writeFileSync(control, new Uint32Array(2));
    return new SlowDisk(program, control);
  }

  /** A command that runs `command` on this disk, in the same process. */
  within(command: readonly string[]): readonly string[] {
    return [this.#program, this.#control, ...command];
  }

  /**
   * Each sync waits for `ms` before it begins, and `Infinity` hangs the disk. This also applies to
   * the syncs that are waiting, so 0 releases them.
   */
  delaySyncs(ms: number): void {
    writeFileSync(this.#control, Uint32Array.of(Math.min(ms, DELAY_MS_MAX)), { flag: 'r+' });
  }

  /** How many syncs have had to wait, including those that still do. */
  get delayedSyncs(): number {
    return readFileSync(this.#control)[`readUInt32${endianness()}`](4);
  }
}
