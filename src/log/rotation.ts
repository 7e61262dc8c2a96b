/**
 * Size-based log rotation with the names and rules of lumberjack, which etcd uses. `etcd.log`
 * becomes `etcd-2026-01-02T15-04-05.000.log`. Old backups are removed, and the rest may be
 * compressed.
 *
 * Invariants: a line never spans two files. Rotation renames the file and never copies it. Backups
 * are cleaned up in the background, which never delays a write.
 */

import {
  chownSync,
  closeSync,
  createReadStream,
  createWriteStream,
  fstatSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  renameSync,
  type Stats,
  statSync,
  writeSync,
} from 'node:fs';
import { chown, readdir, rm, stat } from 'node:fs/promises';
import { basename, dirname, extname, join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { createGzip } from 'node:zlib';

export interface LogRotation {
  /** The maximum file size in MiB. 0 means 100. */
  readonly maxSize: number;
  /** The maximum age of a rotated file in days. 0 means no limit. */
  readonly maxAge: number;
  /** The number of rotated files to keep. 0 keeps all. */
  readonly maxBackups: number;
  /** Use local time instead of UTC in file names. */
  readonly localTime: boolean;
  readonly compress: boolean;
}

interface Backup {
  readonly name: string;
  readonly timeMs: number;
}

const MEGABYTE = 1024 * 1024;
const SIZE_DEFAULT = 100;
const DAY_MS = 24 * 3600 * 1000;
const COMPRESSED = '.gz';
const FILE_MODE = 0o600;
const DIR_MODE = 0o755;
const TIME = /^(\d{4}-\d{2}-\d{2})T(\d{2})-(\d{2})-(\d{2}\.\d{3})$/;

export class RotatedFile {
  readonly #path: string;
  readonly #rotation: LogRotation;
  readonly #onProblem: (error: unknown) => void;
  readonly #now: () => number;
  readonly #bytesMax: number;
  #descriptor: number | null = null;
  #bytes = 0;
  /** The unwritten end of a partly written line, kept if truncating the written part failed. */
  #unfinished: Uint8Array = new Uint8Array(0);
  #closed = false;
  #cleanup: Promise<void> | null = null;
  #cleanupAgain = false;

  constructor(
    path: string,
    rotation: LogRotation,
    onProblem: (error: unknown) => void,
    now: () => number = Date.now,
  ) {
    this.#path = path;
    this.#rotation = rotation;
    this.#onProblem = onProblem;
    this.#now = now;
    this.#bytesMax = (rotation.maxSize === 0 ? SIZE_DEFAULT : rotation.maxSize) * MEGABYTE;
  }

  /**
   * Appends a line, rotating first if needed. Throws if it exceeds `maxSize` or the write fails.
   */
  write(line: Uint8Array): void {
    if (this.#closed) throw new Error('the log is closed');
    if (line.length > this.#bytesMax) {
      throw new Error(`write length ${line.length} exceeds maximum file size ${this.#bytesMax}`);
    }
    if (this.#descriptor !== null) this.#finishLine(this.#descriptor);
    const descriptor = this.#fileFor(line.length);
    this.#unfinished = line;
    try {
      this.#finishLine(descriptor);
    } catch (error) {
      this.#truncatePartialLine(descriptor, line.length - this.#unfinished.length);
      throw error;
    }
  }

  #finishLine(descriptor: number): void {
    while (this.#unfinished.length > 0) {
      const count = writeSync(descriptor, this.#unfinished);
      this.#unfinished = this.#unfinished.subarray(count);
      this.#bytes += count;
    }
  }

  /** Truncates a partial line, as left by a full disk, so that it cannot corrupt the next one. */
  #truncatePartialLine(descriptor: number, bytes: number): void {
    try {
      if (bytes > 0) ftruncateSync(descriptor, fstatSync(descriptor).size - bytes);
      this.#bytes -= bytes;
      this.#unfinished = new Uint8Array(0);
    } catch {
      // Truncating fails on an append-only file or a failing disk. The next write then completes
      // the partial line first.
    }
  }

  close(): void {
    this.#closed = true;
    this.#closeFile();
  }

  /** Resolves when the background compression and removal of rotated files has finished. */
  async cleanupDone(): Promise<void> {
    while (this.#cleanup !== null) await this.#cleanup;
  }

  #fileFor(bytes: number): number {
    if (this.#descriptor === null) return this.#openFirst(bytes);
    return this.#bytes + bytes > this.#bytesMax ? this.#rotate() : this.#descriptor;
  }

  /** As in lumberjack, an existing file is rotated even if the first line would exactly fill it. */
  #openFirst(bytes: number): number {
    const before = statOf(this.#path);
    if (before !== null && before.size + bytes >= this.#bytesMax) return this.#rotate();
    const descriptor = before === null ? this.#open(null) : openSync(this.#path, 'a');
    this.#descriptor = descriptor;
    this.#bytes = before?.size ?? 0;
    this.#startCleanup();
    return descriptor;
  }

  #rotate(): number {
    this.#closeFile();
    const before = statOf(this.#path);
    if (before !== null) renameSync(this.#path, this.#backupPath());
    const descriptor = this.#open(before);
    this.#startCleanup();
    return descriptor;
  }

  /** Creates the log file, with the mode and owner of the previous one if there was one. */
  #open(before: Stats | null): number {
    mkdirSync(dirname(this.#path), { recursive: true, mode: DIR_MODE });
    const descriptor = openSync(this.#path, 'a', before?.mode ?? FILE_MODE);
    if (before !== null) chownSync(this.#path, before.uid, before.gid);
    this.#descriptor = descriptor;
    this.#bytes = 0;
    return descriptor;
  }

  #closeFile(): void {
    if (this.#descriptor !== null) closeSync(this.#descriptor);
    this.#descriptor = null;
  }

  #backupPath(): string {
    const now = this.#now();
    const minutes = this.#rotation.localTime ? -new Date(now).getTimezoneOffset() : 0;
    const time = new Date(now + minutes * 60_000).toISOString().slice(0, 23).replaceAll(':', '-');
    const { prefix, extension } = this.#nameParts();
    return join(dirname(this.#path), `${prefix}${time}${extension}`);
  }

  #nameParts(): { readonly prefix: string; readonly extension: string } {
    const extension = extname(this.#path);
    return { prefix: `${basename(this.#path, extension)}-`, extension };
  }

  /** Starts a background cleanup. Calls during a cleanup are coalesced into one further run. */
  #startCleanup(): void {
    const { maxAge, maxBackups, compress } = this.#rotation;
    if (maxAge === 0 && maxBackups === 0 && !compress) return;
    if (this.#cleanup !== null) {
      this.#cleanupAgain = true;
      return;
    }
    this.#cleanup = this.#cleanBackups()
      .catch(this.#onProblem)
      .then(() => {
        this.#cleanup = null;
        if (!this.#cleanupAgain) return;
        this.#cleanupAgain = false;
        this.#startCleanup();
      });
  }

  async #cleanBackups(): Promise<void> {
    const { maxAge, maxBackups, compress } = this.#rotation;
    const directory = dirname(this.#path);
    const counted = new Set<string>();
    for (const { name, timeMs } of await this.#backups()) {
      const plain = name.endsWith(COMPRESSED) ? name.slice(0, -COMPRESSED.length) : name;
      // A file and its compressed form count as one.
      counted.add(plain);
      const tooMany = maxBackups > 0 && counted.size > maxBackups;
      const tooOld = maxAge > 0 && timeMs < this.#now() - maxAge * DAY_MS;
      if (tooMany || tooOld) await rm(join(directory, name), { force: true });
      else if (compress && plain === name) await compressFile(join(directory, name));
    }
  }

  /** Lists the rotated files, newest first. */
  async #backups(): Promise<readonly Backup[]> {
    const { prefix, extension } = this.#nameParts();
    const found: Backup[] = [];
    for (const entry of await readdir(dirname(this.#path), { withFileTypes: true })) {
      if (entry.isDirectory() || !entry.name.startsWith(prefix)) continue;
      for (const ending of [extension, extension + COMPRESSED]) {
        if (!entry.name.endsWith(ending)) continue;
        const timeMs = timeOf(entry.name.slice(prefix.length, entry.name.length - ending.length));
        if (timeMs !== null) found.push({ name: entry.name, timeMs });
      }
    }
    return found.sort((a, b) => b.timeMs - a.timeMs);
  }
}

/** As in lumberjack, the time in a file name is parsed as UTC even if it is local time. */
function timeOf(text: string): number | null {
  const match = TIME.exec(text);
  if (match === null) return null;
  const [, day, hours, minutes, seconds] = match;
  const timeMs = Date.parse(`${day}T${hours}:${minutes}:${seconds}Z`);
  return Number.isNaN(timeMs) ? null : timeMs;
}

/** Replaces a file with its gzipped form, overwriting the output of any earlier attempt. */
async function compressFile(path: string): Promise<void> {
  const { mode, uid, gid } = await stat(path);
  const target = path + COMPRESSED;
  await pipeline(createReadStream(path), createGzip(), createWriteStream(target, { mode }));
  await chown(target, uid, gid);
  await rm(path, { force: true });
}

function statOf(path: string): Stats | null {
  return statSync(path, { throwIfNoEntry: false }) ?? null;
}
