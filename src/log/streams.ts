/** Write queues for the standard streams, and for paths that name a pipe, socket or device. */

import {
  type BigIntStats,
  closeSync,
  constants,
  fstatSync,
  lstatSync,
  openSync,
  readlinkSync,
  statSync,
} from 'node:fs';
import { isatty } from 'node:tty';
import { WriteQueue } from './write-queue.ts';

export const STDOUT = 1;
export const STDERR = 2;
export type Standard = typeof STDOUT | typeof STDERR;

/** The maximum number of bytes that a log queues for a slow reader. */
export const QUEUED_BYTES_MAX = 4 * 1024 * 1024;
/** Lines that the logs of this process have lost. */
export const droppedLines = { server: 0, audit: 0 };

const NON_BLOCKING = constants.O_WRONLY | constants.O_NONBLOCK | constants.O_NOCTTY;
const IS_LINUX = process.platform === 'linux';
const standard = new Map<Standard, WriteQueue>();

/** Returns the queue for stdout or stderr. After `2>&1` they share one, so lines do not mix. */
export function standardQueue(descriptor: Standard): WriteQueue {
  let queue = standard.get(descriptor);
  if (queue === undefined) {
    const stats = statsOf(descriptor);
    const isJoined = descriptor === STDERR && !stats.isFile() && isSame(stats, STDOUT);
    queue = isJoined ? standardQueue(STDOUT) : new WriteQueue(nonBlocking(descriptor, stats));
    standard.set(descriptor, queue);
  }
  return queue;
}

function nonBlocking(descriptor: Standard, stats: BigIntStats): number {
  const isTerminal = isatty(descriptor);
  if (!isTerminal && !stats.isFIFO() && !stats.isSocket()) return descriptor;
  try {
    // Reopen it to get a private O_NONBLOCK flag, which other users of the pipe cannot change.
    const path = `/proc/self/fd/${descriptor}`;
    if (!readlinkSync(path).endsWith('/ptmx')) return openSync(path, NON_BLOCKING);
  } catch {
    // Reopening fails outside Linux, for a socket, and for another user's pipe. In those cases,
    // accessing Node's own stream makes the descriptor non-blocking.
    if (!isTerminal)
      return (descriptor === STDOUT ? process.stdout : process.stderr).fd ?? descriptor;
  }
  return descriptor;
}

export interface OpenStream {
  readonly queue: WriteQueue;
  close(): void;
}

/** Opens a pipe, socket or device. Returns null for a regular or missing file. May throw. */
export function openStream(path: string): OpenStream | null {
  const stats = statSync(path, { bigint: true, throwIfNoEntry: false });
  if (stats === undefined || stats.isDirectory()) return null;
  const isAlias = /^\/(dev\/(fd\/|std(out|err)$)|proc\/)/.test(path);
  if (stats.isFile() && !isAlias && !lstatSync(path).isSymbolicLink()) return null;
  if (path === '/dev/stdout' || isSame(stats, STDOUT)) return borrowed(STDOUT);
  if (path === '/dev/stderr' || isSame(stats, STDERR)) return borrowed(STDERR);
  if (stats.isFile() && !isAlias) return null;
  // As in etcd, opening a named pipe waits for its reader.
  const blocking = openSync(path, 'a');
  try {
    const descriptor = openSync(path, NON_BLOCKING | constants.O_APPEND);
    const queue = new WriteQueue(descriptor);
    return {
      queue,
      close() {
        queue.abort(new Error('the log is closed'));
        closeSync(descriptor);
      },
    };
  } finally {
    closeSync(blocking);
  }
}

function borrowed(descriptor: Standard): OpenStream {
  return { queue: standardQueue(descriptor), close() {} };
}

/** Whether both are the same file. False outside Linux, where pipes may share inode numbers. */
function isSame({ dev, ino }: BigIntStats, descriptor: Standard): boolean {
  const other = statsOf(descriptor);
  return IS_LINUX && dev === other.dev && ino === other.ino;
}

function statsOf(descriptor: number): BigIntStats {
  return fstatSync(descriptor, { bigint: true });
}
