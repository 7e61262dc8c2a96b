/**
 * The file system of a node. Its root is an empty directory of the lab, so any path in the user's
 * file is the node's own. The host's programs are mounted into it read-only.
 */

import {
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { canEnter } from '../cluster/setup.ts';
import { type Host, isWithin } from './host.ts';
import { NoSandbox } from './layout.ts';

/** The home and the working directory of Patroni. */
export const HOME = '/var/lib/postgresql';
/** The directory for the lab's own files on a node's disk. */
export const LAB_DIR = '/.lab';

export class Disk {
  readonly root: string;
  readonly #host: Host;
  /** Nothing of the host is mounted at or below these paths. */
  readonly #own = new Set<string>();
  /** Directories in which the node can create files, next to any that are shared from the host. */
  readonly #writable = new Set<string>();

  constructor(root: string, host: Host) {
    this.root = root;
    this.#host = host;
  }

  /** Translates a path inside the node's machine to its location on the host. */
  outside(path: string): string {
    return join(this.root, resolve(HOME, path));
  }

  /** Reserves a path for the node to create, so that nothing of the host is mounted there. */
  reserve(path: string): void {
    const absolute = resolve(HOME, path);
    if (/^\/(dev|proc)\//.test(absolute)) throw new NoSandbox(`it cannot provide ${absolute}`);
    this.#own.add(absolute);
    this.directory(dirname(absolute));
  }

  directory(path: string): void {
    this.#writable.add(resolve(HOME, path));
    mkdirSync(this.outside(path), { recursive: true });
  }

  /** Appends to a node's file, since a certificate, its key and its CA may share one file. */
  append(path: string, text: string): void {
    this.reserve(path);
    writeFileSync(this.outside(path), text, { mode: 0o600, flag: 'a' });
  }

  /**
   * Returns bubblewrap's mount flags. Safety: call this after all writes to the disk. It creates
   * symlinks to host paths, through which a later write could change the host's files.
   */
  mounts(): string[] {
    return ['--bind', this.root, '/', ...this.#host.shared.flatMap((path) => this.#share(path))];
  }

  /**
   * Returns the mount flags for a host path. A directory that contains a hidden or writable path is
   * mounted entry by entry.
   */
  #share(path: string): string[] {
    if (!existsSync(path) || [...this.#own].some((own) => isWithin(path, own))) return [];
    const real = realpathSync(path);
    const hidden = [...this.#host.hidden.keys()];
    if (hidden.some((one) => isWithin(real, one))) return [];
    const { user } = this.#host.programs;
    const isWritten = [...this.#writable].some((one) => isWithin(one, path));
    if (!isWritten && lstatSync(path).isSymbolicLink()) {
      mkdirSync(dirname(this.outside(path)), { recursive: true });
      symlinkSync(readlinkSync(path), this.outside(path));
      return [];
    }
    // Skip a symlink that leads outside the shared paths: its target was not searched for sockets.
    if (!this.#host.shared.some((one) => isWithin(real, one))) return [];
    if (!isWritten && !hidden.some((one) => isWithin(one, real))) {
      const stats = statSync(path);
      return stats.isFile() || stats.isDirectory() ? ['--ro-bind-try', path, path] : [];
    }
    if (!canEnter(user, path)) return [];
    return readdirSync(path).flatMap((name) => this.#share(join(path, name)));
  }
}
