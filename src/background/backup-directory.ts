/**
 * One member's backup files, in a directory that other members may share.
 *
 * Safety: every call to the file system is asynchronous, unlike some of `systemDisk`'s, because
 * the directory may be a network mount that stops responding.
 */

import { readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { syncOutputDir } from '../platform/disk.ts';

interface Backup {
  readonly path: string;
  /** A counter that orders one member's backups even if the wall clock jumps. */
  readonly sequence: number;
  /** The wall-clock time of the backup in milliseconds, rounded down to a whole second. */
  readonly takenMs: number;
}

const NAME = /^etcd-(\d{8}T\d{6}Z)-(.+)-(\d{1,15})\.db(\.part)?$/;
const PART = '.part';

export class BackupDirectory {
  readonly #path: string;
  readonly #owner: string;

  /** Only files with `owner` in their names are listed or deleted. */
  constructor(path: string, owner: string) {
    this.#path = path;
    this.#owner = owner;
  }

  /** The finished backups, oldest first. */
  async list(): Promise<readonly Backup[]> {
    return (await this.#files()).filter(({ path }) => !path.endsWith(PART));
  }

  /** Adds a backup, which `write` creates under a temporary name. A failure removes the file. */
  async add(nowMs: number, write: (path: string) => Promise<void>): Promise<Backup> {
    const files = await this.#files();
    for (const { path } of files) if (path.endsWith(PART)) await rm(path, { force: true });
    const sequence = (files.at(-1)?.sequence ?? 0) + 1;
    const time = new Date(nowMs).toISOString().replace(/[-:]|\.\d+/g, '');
    const path = join(this.#path, `etcd-${time}-${this.#owner}-${sequence}.db`);
    try {
      await write(path + PART);
      await rename(path + PART, path);
      await syncOutputDir(this.#path);
    } catch (error) {
      // Ignore cleanup errors, which would hide the cause.
      await Promise.allSettled([rm(path + PART), rm(path)]);
      throw error;
    }
    return { path, sequence, takenMs: parseTime(time) };
  }

  /** Deletes all but the newest `count`; 0 keeps all. One failure does not stop the rest. */
  async prune(count: number, failed: (error: unknown) => void): Promise<void> {
    if (count === 0) return;
    for (const { path } of (await this.list()).slice(0, -count)) {
      await rm(path, { force: true }).catch(failed);
    }
  }

  async #files(): Promise<readonly Backup[]> {
    const files: Backup[] = [];
    for (const entry of await readdir(this.#path, { withFileTypes: true })) {
      const [, time = '', owner, sequence] = NAME.exec(entry.name) ?? [];
      if (owner !== this.#owner || !entry.isFile()) continue;
      const path = join(this.#path, entry.name);
      files.push({ path, sequence: Number(sequence), takenMs: parseTime(time) });
    }
    return files.sort((a, b) => a.sequence - b.sequence);
  }
}

function parseTime(time: string): number {
  return Date.parse(time.replace(/(....)(..)(..)T(..)(..)/, '$1-$2-$3T$4:$5:'));
}
