// A file system in an image file, whose power can be cut. It is mounted only in a mount namespace
// that ends with the test process, and the kernel then releases the loop device.
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect } from 'vitest';
import { Program } from '../../support/program.ts';

const KINDS = {
  // Without noauto_da_alloc, ext4 makes up for a missing sync before a rename.
  ext4: 'loop,data=writeback,noauto_da_alloc',
  xfs: 'loop',
};
export type FileSystem = keyof typeof KINDS;
export const FILE_SYSTEMS = Object.keys(KINDS) as FileSystem[];
const IMAGE_BYTES = 1024 ** 3;

/** The calls at which the power may be cut; see cut.c. */
export interface Span {
  readonly from: string;
  readonly until?: string;
  readonly omit?: string;
}

async function run(...[file = '', ...args]: readonly string[]): Promise<string> {
  return (await promisify(execFile)(file, args, { timeout: 120_000 })).stdout;
}

export class Volume {
  readonly #dir = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'etcd-power-')));
  /** The mount point, for programs that `run` and `spawn` start. */
  readonly path = join(this.#dir, 'mount');
  readonly dataDir = join(this.path, 'data');
  readonly #image = join(this.#dir, 'image');
  readonly #library = join(this.#dir, 'cut.so');
  readonly #trace = join(this.#dir, 'trace');
  readonly #holder = spawn('unshare', [
    '-m',
    '--propagation=private',
    'sh',
    '-c',
    'echo; exec cat',
  ]);
  readonly #enter = ['nsenter', '-m', `--target=${this.#holder.pid}`];
  readonly #programs: Program[] = [];
  readonly #kind: FileSystem;

  constructor(kind: FileSystem) {
    this.#kind = kind;
  }

  async format(): Promise<void> {
    await once(this.#holder.stdout, 'readable', { signal: AbortSignal.timeout(30_000) });
    if (this.#holder.stdout.read() === null) throw new Error('a mount namespace needs root');
    const source = join(import.meta.dirname, 'cut.c');
    await run('cc', '-Wall', '-Werror', '-shared', '-fPIC', '-o', this.#library, source, '-ldl');
    fs.mkdirSync(this.path);
    fs.writeFileSync(this.#image, '');
    fs.truncateSync(this.#image, IMAGE_BYTES);
    await run(`mkfs.${this.#kind}`, '-q', this.#image);
    await this.#mount();
  }

  /** A path on the volume, for the test process. */
  outside(name: string): string {
    return join(`/proc/${this.#holder.pid}/root`, this.path, name);
  }

  /** Durably replaces the content with an empty `backups`, and a copy of `dataDir` as `data`. */
  async reset(dataDir?: string): Promise<void> {
    await this.#killPrograms();
    await this.run('find', this.path, '-mindepth', '1', '-delete');
    fs.mkdirSync(this.outside('backups'));
    if (dataDir !== undefined) await this.run('cp', '-a', dataDir, this.dataDir);
    await this.run('sync', '--file-system', this.path);
  }

  run(...command: readonly string[]): Promise<string> {
    return run(...this.#enter, ...command);
  }

  spawn(command: readonly string[]): Program {
    const program = new Program([...this.#enter, ...command]);
    this.#programs.push(program);
    return program;
  }

  /** Starts a program that loses power just before call number `at` of the span. */
  spawnToCut(
    command: readonly string[],
    { from, until = '^$', omit = '^$' }: Span,
    at: number,
  ): Program {
    const state = join(this.#dir, 'state');
    for (const path of [state, this.#trace]) {
      // New files, since a child of the previous program may not have exited yet.
      fs.rmSync(path, { force: true });
      fs.writeFileSync(path, '');
    }
    return this.spawn([
      // Calls through io_uring would bypass the library.
      ...['env', 'UV_USE_IO_URING=0', `LD_PRELOAD=${this.#library}`],
      ...[`CUT_MOUNT=${this.path}`, `CUT_IMAGE=${this.#image}`, `CUT_AT=${at}`],
      ...[`CUT_FROM=${from}`, `CUT_UNTIL=${until}`, `CUT_OMIT=${omit}`],
      ...[`CUT_STATE=${state}`, `CUT_TRACE=${this.#trace}`],
      ...command,
    ]);
  }

  /** The calls of the last `spawnToCut`, and the one that the cut prevented. */
  get trace(): { readonly calls: readonly string[]; readonly cut: string | null } {
    const calls = fs.readFileSync(this.#trace, 'utf8').split('\n').slice(0, -1);
    const cut = /^CUT (.*)/.exec(calls.at(-1) ?? '')?.[1] ?? null;
    return { calls: cut === null ? calls : calls.with(-1, cut), cut };
  }

  /** Kills the programs, cuts the power unless one of them has, and mounts the volume again. */
  async powerCycle(): Promise<Volume['trace']> {
    if (this.trace.cut !== null) await expect.poll(() => this.#isDown()).toBe(true);
    await this.#killPrograms();
    const { trace } = this;
    if (!this.#isDown()) await this.spawnToCut(['sync', this.path], { from: '.' }, 1).end();
    expect(this.#isDown(), 'the file system is shut down').toBe(true);
    // Busy until the children of the programs have exited too.
    await expect.poll(() => this.run('umount', this.path)).toBe('');
    await this.#released();
    await this.#mount();
    return trace;
  }

  async close(): Promise<void> {
    try {
      await this.#killPrograms();
    } finally {
      this.#holder.kill('SIGKILL');
      await this.#released();
      fs.rmSync(this.#dir, { recursive: true });
    }
  }

  #isDown(): boolean {
    try {
      fs.writeFileSync(this.outside('probe'), 'x');
      return false;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EIO') return true;
      throw error;
    }
  }

  async #mount(): Promise<void> {
    await this.run('mount', '-t', this.#kind, '-o', KINDS[this.#kind], this.#image, this.path);
  }

  async #released(): Promise<void> {
    await expect.poll(() => run('losetup', '--associated', this.#image)).toBe('');
  }

  async #killPrograms(): Promise<void> {
    await Promise.all(this.#programs.splice(0).map((program) => program.close()));
  }
}
