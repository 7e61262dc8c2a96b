// Records the files below a directory at every sync that this process makes. Import it before any
// module of `src`, because `platform/disk.ts` keeps the functions that it finds in `node:fs`.
import fs from 'node:fs';
import { join } from 'node:path';
import { ClassicLevel } from 'classic-level';
import { afterAll, vi } from 'vitest';

export interface Entry {
  readonly parent: number;
  readonly name: string;
  /** A directory has no content. */
  readonly content: Buffer | null;
}

/** The files and directories below the root, by inode. */
export type Tree = ReadonlyMap<number, Entry>;

/** What a sync makes durable: these inodes, as they were at the moment with the index `since`. */
export interface Sync {
  readonly inodes: readonly number[];
  readonly since: number;
  readonly path: string;
  readonly caller: Error | null;
}

export interface Moment {
  readonly tree: Tree;
  /** At `acknowledged`, an operation has reported success. No power loss is tried at `native`. */
  readonly kind: 'working' | 'acknowledged' | 'native';
  /** The sync that completes right after this moment. */
  readonly sync?: Sync;
}

/** Closing a lock file would release its lock, and `LOG` holds only diagnostics. */
const IGNORED = /^(lock|LOCK|LOG(\.old)?|probe-.*)$/;
const STACK_FRAMES = 30;

let active: Recorder | null = null;

export class Recorder {
  readonly moments: Moment[] = [];
  readonly root: string;
  readonly rootInode: number;
  /** Open descriptors keep the file system from reusing an inode. */
  readonly #descriptors = new Map<number, number>();
  readonly #paths = new Map<number, string>();
  #isKilledAt: (path: string) => boolean = () => false;

  /** Begins to record. What `root` holds now counts as durable. */
  constructor(root: string) {
    this.root = root;
    this.rootInode = fs.statSync(root).ino;
    this.#paths.set(this.rootInode, root);
    this.acknowledge();
    active = this;
  }

  acknowledge(): void {
    this.#note('acknowledged');
  }

  /** Ends `work` at a sync that `isAt` selects, and leaves unsynced what a killed process would. */
  async kill(isAt: (path: string) => boolean, work: () => Promise<unknown> | null): Promise<void> {
    this.#isKilledAt = isAt;
    const [outcome] = await Promise.allSettled([work()]);
    this.#isKilledAt = () => false;
    if (outcome.status === 'fulfilled') throw new Error('the work succeeded without its sync');
  }

  stop(): void {
    active = null;
    for (const fd of this.#descriptors.values()) fs.closeSync(fd);
  }

  /** Returns the function that completes the sync. */
  beginSync(inode: number, caller: Error): () => void {
    const since = this.#note('working');
    const path = this.#paths.get(inode) ?? '';
    if (this.#isKilledAt(path)) throw new Error('killed');
    return () => void this.#note('working', { inodes: [inode], since, path, caller });
  }

  /** LevelDB syncs what it writes to open or compact. `../power-loss.slow.test.ts` checks that. */
  async trustLevelDb(path: string, work: () => Promise<void>): Promise<void> {
    if (!path.startsWith(this.root) || path.split('/').some((name) => IGNORED.test(name)))
      return work();
    const before = this.moments[this.#note('working')]?.tree;
    await work();
    const directory = fs.statSync(path).ino;
    const written = [...this.#read()]
      .filter(([inode, entry]) => entry.parent === directory && entry !== before?.get(inode))
      .map(([inode]) => inode);
    const since = this.moments.length;
    this.#note('native', { inodes: [directory, ...written], since, path, caller: null });
  }

  #note(kind: Moment['kind'], sync?: Sync): number {
    return this.moments.push({ tree: this.#read(), kind, ...(sync && { sync }) }) - 1;
  }

  /** An entry or a content that has not changed stays the same object. */
  #read(directory = this.root, parent = this.rootInode, tree = new Map<number, Entry>()): Tree {
    for (const name of fs.readdirSync(directory).filter((name) => !IGNORED.test(name))) {
      const path = join(directory, name);
      try {
        const stats = fs.statSync(path);
        const { ino } = stats;
        if (!this.#descriptors.has(ino)) this.#descriptors.set(ino, fs.openSync(path, 'r'));
        this.#paths.set(ino, path);
        const old = this.moments.at(-1)?.tree.get(ino);
        let content: Buffer | null = stats.isFile() ? fs.readFileSync(path) : null;
        if (old?.content && content?.equals(old.content)) content = old.content;
        const isSame = old?.content === content && old.name === name && old.parent === parent;
        tree.set(ino, isSame ? old : { parent, name, content });
        if (content === null) this.#read(path, ino, tree);
      } catch (error) {
        // The thread pool may be removing the file.
        if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
      }
    }
    return tree;
  }
}

function here(): Error {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = STACK_FRAMES;
  const error = new Error();
  Error.stackTraceLimit = stackTraceLimit;
  return error;
}

const begin = (fd: number) => active?.beginSync(fs.fstatSync(fd).ino, here());

for (const name of ['fsync', 'fdatasync'] as const) {
  vi.spyOn(fs, `${name}Sync`).mockImplementation((fd) => begin(fd)?.());
  vi.spyOn(fs, name).mockImplementation((fd, done) => {
    const complete = begin(fd);
    // The delay lets a caller that does not wait for the sync run ahead of it.
    setTimeout(() => {
      complete?.();
      done(null);
    }, 1);
  });
}

interface Binding {
  readonly location: string;
  open(...args: unknown[]): Promise<void>;
  compactRange(...args: unknown[]): Promise<void>;
  batch(...args: unknown[]): { write(options?: { sync?: boolean }): Promise<void> };
}
const binding = ClassicLevel.prototype as unknown as Binding;

for (const name of ['open', 'compactRange'] as const) {
  const original = binding[name];
  vi.spyOn(binding, name).mockImplementation(function (this: Binding, ...args) {
    const work = () => original.apply(this, args);
    return active?.trustLevelDb(this.location, work) ?? work();
  });
}

const { batch } = binding;
vi.spyOn(binding, 'batch').mockImplementation(function (this: Binding, ...args) {
  const chain = batch.apply(this, args);
  const { write } = chain;
  chain.write = async (options) => {
    const caller = here();
    await write.call(chain);
    if (options?.sync !== true) return;
    const log = fs
      .readdirSync(this.location)
      .sort()
      .findLast((name) => name.endsWith('.log'));
    active?.beginSync(fs.statSync(`${this.location}/${log}`).ino, caller)();
  };
  return chain;
});

afterAll(() => {
  vi.restoreAllMocks();
});
