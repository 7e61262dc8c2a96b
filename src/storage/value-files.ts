/**
 * Append-only files for large values (`docs/decisions/0005-large-values.md`). Each entry is the
 * length of the key, the length of the value, the LevelDB key and the value. A pointer locates only
 * the value. Garbage collection reads the other three to find the record that may point to it.
 *
 * Invariants: a value is durable before a record points to it. A file is removed only when no
 * record points into it, neither now nor in an open view. A committed file number is never reused.
 */

import { existsSync, statSync } from 'node:fs';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { limits } from '../base/limits.ts';
import { systemDisk } from '../platform/disk.ts';
import { fdatasync } from '../platform/file-sync.ts';
import { corrupt } from './errors.ts';
import { FILE_MODE, syncDirectory } from './files.ts';
import type { Pointer } from './record.ts';
import {
  checksumOnce,
  RandomReader,
  type SequentialReader,
  VALUES_DIRECTORY,
  valueFilePath,
} from './value-reader.ts';

export const ENTRY_HEADER_BYTES = 8;
/**
 * A value file is garbage-collected only if its dead bytes exceed the allowed fraction of its size
 * by at least this margin.
 */
const GARBAGE_BYTES_MIN = 64 * 1024;

export interface ValueFile {
  readonly number: number;
  bytes: number;
  /** Total size of the entries that records still point to. */
  liveBytes: number;
  views: number;
  /** Set once garbage collection has tried this file, so that a damaged file is not tried again. */
  isCollected: boolean;
}

/** The last file number used, and each value file's total and live size. Saved with every batch. */
export interface ValueFilesState {
  readonly lastNumber: number;
  readonly files: readonly (readonly [number: number, bytes: number, liveBytes: number])[];
}

/** The value file to which new values are appended, and its write state. */
interface Tail {
  readonly file: ValueFile;
  handle: FileHandle | null;
  pending: Uint8Array[];
  writtenBytes: number;
  syncedBytes: number;
}

export class ValueFiles {
  readonly reader: RandomReader;
  readonly #database: string;
  readonly #syncs: boolean;
  readonly #files = new Map<number, ValueFile>();
  #lastNumber: number;
  #tail: Tail | null = null;
  #isClosed = false;

  constructor(
    database: string,
    syncs: boolean,
    state: ValueFilesState = { lastNumber: 0, files: [] },
  ) {
    this.reader = new RandomReader(database);
    this.#database = database;
    this.#syncs = syncs;
    this.#lastNumber = state.lastNumber;
    for (const file of state.files) this.#add(...file);
  }

  #add(number: number, bytes: number, liveBytes: number): ValueFile {
    const file = { number, bytes, liveBytes, views: 0, isCollected: false };
    this.#files.set(number, file);
    return file;
  }

  get state(): ValueFilesState {
    const live = [...this.#files.values()].filter(({ liveBytes }) => liveBytes > 0);
    const files = live.map(({ number, bytes, liveBytes }) => [number, bytes, liveBytes] as const);
    return { lastNumber: this.#lastNumber, files };
  }

  get bytes(): number {
    let bytes = 0;
    for (const file of this.#files.values()) bytes += file.bytes;
    return bytes;
  }

  /** Whether a file is still in use. Reading another would keep it open after its removal. */
  has(number: number): boolean {
    return this.#files.has(number);
  }

  /** The numbers of the files that are missing or truncated. */
  incomplete(): ReadonlySet<number> {
    const isShort = ({ number, bytes }: ValueFile): boolean =>
      (statSync(valueFilePath(this.#database, number), { throwIfNoEntry: false })?.size ?? 0) <
      bytes;
    return new Set([...this.#files.values()].filter(isShort).map(({ number }) => number));
  }

  /** Removes the files that the stored state does not list, such as those left by a crash. */
  async removeOrphans(): Promise<void> {
    for (const name of await systemDisk.list(join(this.#database, VALUES_DIRECTORY))) {
      if (!/^\d{1,9}$/.test(name) || this.#files.has(Number(name))) continue;
      this.#lastNumber = Math.max(this.#lastNumber, Number(name));
      await this.#remove(Number(name));
    }
  }

  /** Queues a value and returns its pointer. The value must not change until it is written. */
  append(key: Buffer, value: Uint8Array, checksum: number = checksumOnce(value)): Pointer {
    this.#tail ??= {
      file: this.#add(++this.#lastNumber, 0, 0),
      handle: null,
      pending: [],
      writtenBytes: 0,
      syncedBytes: 0,
    };
    const { file, pending } = this.#tail;
    const header = Buffer.allocUnsafe(ENTRY_HEADER_BYTES + key.length);
    header.set(key, header.writeUInt32LE(value.length, header.writeUInt32LE(key.length, 0)));
    pending.push(header, value);
    const offset = file.bytes + header.length;
    file.bytes += header.length + value.length;
    file.liveBytes += header.length + value.length;
    return { file: file.number, offset, length: value.length, checksum };
  }

  /** Accounts a value as garbage, because its record is being replaced or deleted. */
  release(key: Buffer, pointer: Pointer): void {
    const file = this.#files.get(pointer.file);
    const bytes = ENTRY_HEADER_BYTES + key.length + pointer.length;
    if (file === undefined || file.liveBytes < bytes) {
      throw corrupt(this.#database, 'a record points to a value that was deleted');
    }
    file.liveBytes -= bytes;
  }

  /** If true, await `drain` before the next `append`. */
  get needsDrain(): boolean {
    if (this.#tail === null) return false;
    const { file, writtenBytes } = this.#tail;
    return (
      file.bytes >= limits.valueFileBytes ||
      file.bytes - writtenBytes >= limits.valuePendingBytesMax
    );
  }

  drain(): Promise<void> {
    return (this.#tail?.file.bytes ?? 0) >= limits.valueFileBytes ? this.endTail() : this.#write();
  }

  /** Makes all appended values durable. */
  async sync(): Promise<void> {
    const tail = this.#tail;
    if (tail === null || tail.syncedBytes === tail.file.bytes) return;
    await this.#write();
    if (this.#syncs && tail.handle !== null) await fdatasync(tail.handle);
    tail.syncedBytes = tail.file.bytes;
  }

  /** Syncs and closes the current file. The next value starts a new one. */
  async endTail(): Promise<void> {
    await this.sync();
    await this.#tail?.handle?.close();
    this.#tail = null;
  }

  async #write(): Promise<void> {
    const tail = this.#tail;
    if (tail === null || tail.pending.length === 0) return;
    const handle = tail.handle ?? (await this.#create(tail));
    const parts = tail.pending.splice(0);
    const start = tail.writtenBytes;
    try {
      tail.writtenBytes += (await handle.writev(parts, start)).bytesWritten;
      // Retry the rest of a short write. On a nearly full disk, only the retry reports the error.
      while (tail.writtenBytes < tail.file.bytes) {
        const rest = Buffer.concat(parts).subarray(tail.writtenBytes - start);
        tail.writtenBytes += (await handle.writev([rest], tail.writtenBytes)).bytesWritten;
      }
    } catch (error) {
      // Free the unsynced bytes: no record will point there, and LevelDB needs space to reopen.
      await handle.truncate(tail.syncedBytes).catch(() => {});
      throw error;
    }
  }

  async #create(tail: Tail): Promise<FileHandle> {
    const directory = join(this.#database, VALUES_DIRECTORY);
    if (!existsSync(directory)) {
      await systemDisk.makeDir(directory);
      await syncDirectory(this.#database, this.#syncs);
    }
    tail.handle = await open(valueFilePath(this.#database, tail.file.number), 'wx', FILE_MODE);
    await syncDirectory(directory, this.#syncs);
    return tail.handle;
  }

  /**
   * Removes the finished files that have no live values. A pinned file stays until its last view
   * closes. The caller must first make the last batch durable.
   */
  async removeUnused(): Promise<void> {
    for (const file of this.#files.values()) {
      if (file.liveBytes > 0 || file === this.#tail?.file) continue;
      this.#files.delete(file.number);
      if (file.views === 0) await this.#remove(file.number);
    }
  }

  /** Keeps the files that are now in use from removal until the returned function is called. */
  pin(): () => Promise<void> {
    const files = [...this.#files.values()].filter(({ liveBytes }) => liveBytes > 0);
    for (const file of files) file.views++;
    return async () => {
      for (const file of files) {
        if (--file.views === 0 && !this.#files.has(file.number)) await this.#remove(file.number);
      }
    };
  }

  async #remove(number: number): Promise<void> {
    // After `close`, another process or database may own the directory.
    if (this.#isClosed) return;
    this.reader.closeFile(number);
    await rm(valueFilePath(this.#database, number), { force: true });
  }

  /**
   * Returns the files worth garbage-collecting: those whose dead bytes exceed `fraction` of their
   * size by `GARBAGE_BYTES_MIN`. Skips the file being written, and files already tried.
   */
  sparse(fraction: number): readonly ValueFile[] {
    return [...this.#files.values()].filter(
      (file) =>
        file.bytes - file.liveBytes >= fraction * file.bytes + GARBAGE_BYTES_MIN &&
        file !== this.#tail?.file &&
        !file.isCollected,
    );
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.reader.close();
    await this.#tail?.handle?.close();
  }
}

/** Yields the LevelDB keys in a value file, up to the first invalid header. */
export async function* keysIn(file: ValueFile, reader: SequentialReader): AsyncGenerator<Buffer> {
  for (let at = 0; at + ENTRY_HEADER_BYTES <= file.bytes;) {
    const header = await reader.bytes(file.number, at, ENTRY_HEADER_BYTES);
    const keyBytes = header.readUInt32LE(0);
    const length = keyBytes + header.readUInt32LE(4);
    at += ENTRY_HEADER_BYTES;
    if (keyBytes === 0 || at + length > file.bytes) return;
    yield (await reader.bytes(file.number, at, length)).subarray(0, keyBytes);
    at += length;
  }
}
