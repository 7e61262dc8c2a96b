/**
 * Writes a command's standard output and standard error. A few megabytes are queued, so that a slow
 * reader does not block a command that has a lease to renew. Once the queue is full, the command
 * waits, so output is never dropped.
 */

import { isatty } from 'node:tty';
import { withoutUrlPasswords } from '../base/url-passwords.ts';
import { QUEUED_BYTES_MAX, STDERR, STDOUT, type Standard, standardQueue } from '../log/streams.ts';
import type { Done } from '../log/write-queue.ts';

/** What a shell reports for a program that SIGPIPE has killed. */
const BROKEN_PIPE = 141;

export const stdio = {
  out: (text: string | Uint8Array): void => write(STDOUT, text, exitOnError),
  /** Writes to standard error. A failed write is ignored, and does not change the exit code. */
  err: (text: string): void => write(STDERR, withoutUrlPasswords(text), () => undefined),
};

/** Node's streams for the terminals in use. They convert text for Windows consoles. */
const terminals = new Map<Standard, NodeJS.WriteStream | null>();

function write(descriptor: Standard, text: string | Uint8Array, done: Done): void {
  if (!terminals.has(descriptor)) {
    const stream = isatty(descriptor) ? process[descriptor === STDOUT ? 'stdout' : 'stderr'] : null;
    terminals.set(descriptor, stream?.on('error', done) ?? null);
  }
  const terminal = terminals.get(descriptor);
  if (terminal) return void terminal.write(text);
  const queue = standardQueue(descriptor);
  queue.write(typeof text === 'string' ? Buffer.from(text) : text, done);
  if (queue.bytes > QUEUED_BYTES_MAX) queue.drain(QUEUED_BYTES_MAX / 2);
}

/**
 * Exits with a non-zero code if a write to standard output failed. A command whose output was lost,
 * such as an export to a full disk, must not appear to succeed.
 */
function exitOnError(error: NodeJS.ErrnoException | null): void {
  if (error === null) return;
  // The reader has closed the pipe, as `head` does.
  if (['EPIPE', 'EOF', 'ECONNRESET'].includes(error.code ?? '')) process.exit(BROKEN_PIPE);
  stdio.err(`Error: cannot write to standard output: ${error.message}\n`);
  process.exit(1);
}

/** Blocks until pipes have taken all output. Call it before a child process writes to them. */
export function drainStdio(): void {
  for (const descriptor of terminals.keys()) {
    if (terminals.get(descriptor) === null) standardQueue(descriptor).drain();
  }
}

/** Waits until all output has been written. Call it before exiting. */
export async function flushStdio(): Promise<void> {
  drainStdio();
  for (const terminal of terminals.values()) {
    if (terminal !== null) await new Promise((resolve) => terminal.write('', resolve));
  }
}
