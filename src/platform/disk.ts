/**
 * The real disk. As in etcd, files are private to their owner (0600, directories 0700).
 *
 * Small writes and directory lookups run on the event loop: they usually hit the kernel's caches,
 * which is faster than using a thread. Reads, syncs and large writes use the thread pool, except
 * `readNow` and `syncNow`. Errors are never retried. The owner stops the member, because the
 * contents of the device are unknown after a failed fsync.
 */

import fs, { constants } from 'node:fs';
import { rename, rm } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { promisify } from 'node:util';
import { assert } from '../base/assert.ts';
import { errorCode } from '../base/errors.ts';
import type { Disk, DiskFile, OpenMode } from '../base/ports.ts';
import { errnoText } from '../go-forms/errno.ts';
import type { Log } from '../log/log.ts';

const FILE_MODE = 0o600;
const DIR_MODE = 0o700;
const FLAGS: Readonly<Record<OpenMode, string>> = { read: 'r', write: 'r+', create: 'wx+' };
/**
 * Preallocation writes and syncs this many zeros at a time. The step is small because the fsync of
 * a concurrent append must also write out the file's unsynced zeros.
 */
const ALLOCATE_STEP_BYTES = 256 * 1024;
/** Allocated once, because every new buffer brings V8's next full collection closer. */
const ZEROS = Buffer.alloc(ALLOCATE_STEP_BYTES);

const open = promisify(fs.open);
const close = promisify(fs.close);
const fstat = promisify(fs.fstat);
const fsync = promisify(fs.fsync);
const fdatasync = promisify(fs.fdatasync);
const ftruncate = promisify(fs.ftruncate);
const read = promisify(fs.read);
const write = promisify(fs.write);

export const systemDisk = createDisk({ syncs: true });

/** For --unsafe-no-fsync: never syncs, so writes survive a process crash but not a power loss. */
export const unsyncedDisk = createDisk({ syncs: false });

function createDisk({ syncs }: { readonly syncs: boolean }): Disk {
  return {
    makeDir: async (path) => {
      makeDirs(path);
    },
    list: async (path) => {
      try {
        return fs.readdirSync(path).sort();
      } catch (cause) {
        if (isMissing(cause)) return [];
        throw cause;
      }
    },
    open: async (path, mode) => {
      const fd = await open(path, FLAGS[mode], FILE_MODE);
      return new SystemFile(fd, mode === 'read' ? fd : fs.openSync(path, FLAGS.write), syncs);
    },
    rename,
    remove: async (path) => {
      if (fs.lstatSync(path, { throwIfNoEntry: false }))
        await rm(path, { recursive: true, force: true });
    },
    syncDir: async (path) => {
      // Windows refuses to sync a directory that is open for reading; NTFS journals its entries.
      if (process.platform === 'win32') return;
      const fd = fs.openSync(path, 'r');
      try {
        if (syncs) await fsync(fd);
      } catch (cause) {
        if (!isUnsupported(cause)) throw cause;
        const message = `the file system of ${path} cannot sync a directory, which a data directory needs`;
        throw Object.assign(new Error(message), { code: errorCode(cause) ?? '' });
      } finally {
        fs.closeSync(fd);
      }
    },
  };
}

/**
 * Creates a directory and its parents. Node's recursive mkdir is avoided because it loops forever
 * on a file system that refuses new directories, like /proc.
 */
function makeDirs(path: string): void {
  if (isDir(path)) return;
  const parent = dirname(path);
  if (parent !== path) makeDirs(parent);
  try {
    fs.mkdirSync(path, { mode: DIR_MODE });
  } catch (cause) {
    // Another process may have created it first.
    if (!isDir(path)) throw cause;
  }
}

/** Lists the directories on the way to `path`, inclusive, that do not exist yet, deepest first. */
export function missingDirs(path: string): readonly string[] {
  const dir = resolve(path);
  return fs.existsSync(dir) || dirname(dir) === dir ? [] : [dir, ...missingDirs(dirname(dir))];
}

/** Makes the names of new directories durable, except in a parent that may not be read. */
export async function storeNames(disk: Disk, created: readonly string[]): Promise<void> {
  for (const dir of created) {
    await disk.syncDir(dirname(dir)).catch((cause: NodeJS.ErrnoException) => {
      if (cause.code !== 'EACCES') throw cause;
    });
  }
}

/**
 * Makes the name of a file for the user, such as a backup, as durable as its file system allows.
 * Some, like VirtualBox's shared folders, cannot sync a directory.
 */
export async function syncOutputDir(path: string): Promise<void> {
  await trySyncDir(path);
}

/** Syncs a directory. Resolves with false if its file system cannot. */
export async function trySyncDir(path: string): Promise<boolean> {
  try {
    await systemDisk.syncDir(path);
    return true;
  } catch (cause) {
    if (isUnsupported(cause)) return false;
    throw cause;
  }
}

function isDir(path: string): boolean {
  return fs.statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
}

function isMissing(cause: unknown): boolean {
  return ['ENOENT', 'ENOTDIR'].includes(errorCode(cause) ?? '');
}

function isUnsupported(cause: unknown): boolean {
  return ['EINVAL', 'ENOTSUP'].includes(errorCode(cause) ?? '');
}

/** Fills `target` from `offset` on. Returns the number of bytes, which is less only at the end. */
export function readFully(fd: number, offset: number, target: Uint8Array): number {
  let filled = 0;
  while (filled < target.length) {
    const bytes = fs.readSync(fd, target, filled, target.length - filled, offset + filled);
    if (bytes === 0) break;
    filled += bytes;
  }
  return filled;
}

class SystemFile implements DiskFile {
  readonly #fd: number;
  /**
   * A separate descriptor for preallocation. Linux reports a writeback error once per open file, so
   * a sync of the zeros could otherwise consume an error that `sync` must see.
   */
  readonly #zeroingFd: number;
  readonly #syncs: boolean;
  /** The offset from which `allocate` is writing zeros. Other writes must stay below it. */
  #zeroingFrom = Number.POSITIVE_INFINITY;

  constructor(fd: number, zeroingFd: number, syncs: boolean) {
    this.#fd = fd;
    this.#zeroingFd = zeroingFd;
    this.#syncs = syncs;
  }

  async size(): Promise<number> {
    return (await fstat(this.#fd)).size;
  }

  async read(offset: number, length: number): Promise<Uint8Array> {
    const available = Math.max(0, Math.min(length, (await this.size()) - offset));
    const bytes = Buffer.allocUnsafeSlow(available);
    let filled = 0;
    while (filled < available) {
      const { bytesRead } = await read(
        this.#fd,
        bytes,
        filled,
        available - filled,
        offset + filled,
      );
      if (bytesRead === 0) break;
      filled += bytesRead;
    }
    return bytes.subarray(0, filled);
  }

  readNow(offset: number, target: Uint8Array): number {
    return readFully(this.#fd, offset, target);
  }

  write(offset: number, bytes: Uint8Array): void {
    assert(offset + bytes.length <= this.#zeroingFrom, 'no write into space being reserved');
    let written = 0;
    while (written < bytes.length) {
      written += fs.writeSync(this.#fd, bytes, written, bytes.length - written, offset + written);
    }
  }

  async writeLarge(offset: number, bytes: Uint8Array): Promise<void> {
    assert(offset + bytes.length <= this.#zeroingFrom, 'no write into space being reserved');
    for (let at = 0; at < bytes.length;) {
      at += (await write(this.#fd, bytes, at, bytes.length - at, offset + at)).bytesWritten;
    }
  }

  async sync(): Promise<void> {
    if (this.#syncs) await fdatasync(this.#fd);
  }

  syncNow(): void {
    if (this.#syncs) fs.fdatasyncSync(this.#fd);
  }

  truncate(size: number): Promise<void> {
    return ftruncate(this.#fd, size);
  }

  /**
   * Extends the file to `size` by writing zeros. Node has no fallocate, and ftruncate allocates no
   * blocks, so later syncs would have to allocate them (`docs/decisions/0002-wal-sync.md`).
   */
  async allocate(size: number): Promise<void> {
    assert(this.#zeroingFrom === Number.POSITIVE_INFINITY, 'one allocation at a time');
    // Synchronous, so that no write can extend the file before zeroing starts at its end.
    let at = fs.fstatSync(this.#fd).size;
    if (at >= size) return;
    this.#zeroingFrom = at;
    try {
      while (at < size) {
        const length = Math.min(ZEROS.length, size - at);
        const { bytesWritten } = await write(this.#zeroingFd, ZEROS, 0, length, at);
        at += bytesWritten;
        if (this.#syncs) await fdatasync(this.#zeroingFd);
      }
    } finally {
      this.#zeroingFrom = Number.POSITIVE_INFINITY;
    }
  }

  async close(): Promise<void> {
    if (this.#zeroingFd !== this.#fd) await close(this.#zeroingFd);
    await close(this.#fd);
  }
}

// Like etcd, `touchDir` checks that a data directory is private and writable. It creates a missing
// one with mode 0700, and only warns about other permissions.

const PERMISSIONS = 0o777;
const PRIVATE = 0o700;
const PRIVATE_FILE = 0o600;
const BITS = 'rwxrwxrwx';
const { S_IFMT, S_IFDIR } = constants;
const KINDS = [
  ['d', S_IFMT, S_IFDIR],
  ['u', 0o4000, 0o4000],
  ['g', 0o2000, 0o2000],
  ['t', 0o1000, 0o1000],
] as const;

/** Creates `dir` if it is missing, and checks that it is writable. Errors have Go's text. */
export function touchDir(dir: string, log: Log): void {
  const mode = modeOf(dir);
  if (mode === null) {
    withGoError('mkdir', dir, () => makeDirs(dir));
  } else if (process.platform !== 'win32' && (mode & PERMISSIONS) !== PRIVATE) {
    log.warn('check file permission', { error: advice(dir, mode) });
  }
  const file = resolve(dir, '.touch');
  withGoError('open', file, () => fs.writeFileSync(file, '', { mode: PRIVATE_FILE }));
  withGoError('remove', file, () => fs.unlinkSync(file));
}

function modeOf(dir: string): number | null {
  try {
    return fs.statSync(dir).mode;
  } catch {
    // etcd: ignores the stat error, since mkdir then reports the problem.
    return null;
  }
}

function advice(dir: string, mode: number): string {
  return (
    `directory ${JSON.stringify(dir)} exist, but the permission is "${goMode(mode)}". The ` +
    'recommended permission is "-rwx------" to prevent possible unprivileged access to the data'
  );
}

/** Formats a mode like Go's `FileMode.String`: type letters, then permissions. */
function goMode(mode: number): string {
  const kinds = [...KINDS].flatMap(([letter, mask, kind]) =>
    (mode & mask) === kind ? letter : [],
  );
  const bits = [...BITS].map((bit, i) => (mode & (1 << (BITS.length - 1 - i)) ? bit : '-'));
  return (kinds.join('') || '-') + bits.join('');
}

function withGoError(call: string, path: string, act: () => unknown): void {
  try {
    act();
  } catch (cause) {
    const reason = errnoText(errorCode(cause));
    if (reason === undefined) throw cause;
    throw new Error(`${call} ${path}: ${reason}`, { cause });
  }
}
