/**
 * Log outputs: standard streams, files, rotated files and the systemd journal. Writes are
 * synchronous unless the reader of a pipe, socket or terminal is behind. Lines are then queued up
 * to a limit, beyond which they are dropped and counted.
 */

import { closeSync, existsSync, openSync } from 'node:fs';
import { dirname, isAbsolute } from 'node:path';
import { fileURLToPath } from 'node:url';
import { errorCode, errorMessage } from '../base/errors.ts';
import { errnoText } from '../go-forms/errno.ts';
import { type LogRotation, RotatedFile } from './rotation.ts';
import {
  droppedLines,
  openStream,
  QUEUED_BYTES_MAX,
  STDERR,
  STDOUT,
  type Standard,
  standardQueue,
} from './streams.ts';
import { WriteQueue } from './write-queue.ts';

/** Writes a line, or throws. `record` is its JSON form, if `line` is in another format. */
type Output = (line: string, record?: string) => void;

interface OutputOptions {
  readonly outputs: readonly string[];
  readonly rotation: LogRotation | null;
  /**
   * The journal's socket, which is closed if no output needs it. If `null`, journal lines go to
   * stderr, which systemd also sends to the journal.
   */
  readonly journal: number | null;
  /** Called when a rotated file cannot be compressed or removed. */
  readonly onProblem: (error: unknown) => void;
  /** Reports the number of dropped lines, once the output's reader has caught up. */
  readonly onDropped: (output: string, lines: number) => void;
  /**
   * Called for each opened file with a function that closes it, for use before the process exits.
   */
  readonly onOpened?: (close: () => void) => void;
}

/** An output cannot be opened. The message matches etcd's. */
export class LogOutputError extends Error {
  override readonly name = 'LogOutputError';
}

const JOURNAL_SOCKET = '/run/systemd/journal/socket';
const JOURNAL = 'systemd/journal';
const FILE_MODE = 0o666;

/** Opens all outputs, or throws `LogOutputError`. The returned writer never throws. */
export function openOutputs(options: OutputOptions): Output {
  const outputs = openEach(options);
  return (line, record) => {
    for (const output of outputs) attempt(() => output(line, record));
  };
}

/** Returns a writer to stdout or stderr that, like the log, drops lines if the reader is slow. */
export function standardLog(descriptor: Standard, onDropped: (lines: number) => void): Output {
  const queue = standardQueue(descriptor);
  return queuedOutput(queue, onDropped, (line) => queue.write(Buffer.from(line), () => undefined));
}

/** Runs `write`. A failure must not stop the member, so it is reported on stderr, as zap does. */
export function attempt(write: () => void): void {
  try {
    write();
  } catch (error) {
    reportFailure(error as Error);
  }
}

function reportFailure(error: Error | null): void {
  if (error === null) return;
  droppedLines.server++;
  const stderr = standardQueue(STDERR);
  const line = Buffer.from(`${new Date().toISOString()} write error: ${error.message}\n`);
  if (stderr.bytes < QUEUED_BYTES_MAX) stderr.write(line, () => undefined);
}

/** As in etcd, duplicate outputs are opened once, and /dev/null disables all outputs. */
function openEach(options: OutputOptions): readonly Output[] {
  const { outputs, journal } = options;
  const isJournal = outputs.includes(JOURNAL) && !outputs.includes('/dev/null');
  if (journal !== null && !isJournal) closeSync(journal);
  if (outputs.includes('/dev/null')) return [];
  if (isJournal) {
    requireJournal();
    const stderr = openOutput('stderr', options);
    return [journal === null ? stderr : journalOutput(journal, options, stderr)];
  }
  const targets = new Set(outputs.map((output) => (output === 'default' ? 'stderr' : output)));
  const opened: Output[] = [];
  const problems: string[] = [];
  for (const target of [...targets].sort()) {
    try {
      opened.push(openOutput(target, options));
    } catch (error) {
      problems.push(`open sink ${JSON.stringify(target)}: ${reasonOf(target, error)}`);
    }
  }
  if (problems.length > 0) throw new LogOutputError(problems.join('; '));
  return opened;
}

function openOutput(target: string, options: OutputOptions): Output {
  const { rotation, onProblem, onDropped, onOpened } = options;
  const queued = (queue: WriteQueue) => queuedOutput(queue, (lines) => onDropped(target, lines));
  if (target === 'stderr') return queued(standardQueue(STDERR));
  if (target === 'stdout') return queued(standardQueue(STDOUT));
  const path = rotation === null ? pathOf(target) : target;
  const stream = openStream(path);
  if (stream !== null) {
    onOpened?.(() => stream.close());
    return queued(stream.queue);
  }
  if (rotation === null) {
    const descriptor = openSync(path, 'a', FILE_MODE);
    onOpened?.(() => closeSync(descriptor));
    return queued(new WriteQueue(descriptor));
  }
  const file = new RotatedFile(path, rotation, onProblem);
  onOpened?.(() => file.close());
  return (line) => file.write(Buffer.from(line, 'utf8'));
}

/** As in etcd, an output may be a URL, but only the file scheme is supported. */
function pathOf(target: string): string {
  const scheme = /^([a-z][a-z0-9+.-]*):/i.exec(target)?.[1]?.toLowerCase();
  if (scheme === undefined || isAbsolute(target)) return target;
  if (scheme !== 'file') throw new LogOutputError(`no sink found for scheme "${scheme}"`);
  return fileURLToPath(target);
}

function reasonOf(target: string, error: unknown): string {
  const reason = errnoText(errorCode(error));
  return reason === undefined ? errorMessage(error) : `open ${target}: ${reason}`;
}

function requireJournal(): void {
  if (existsSync(JOURNAL_SOCKET)) return;
  const dial = `dial unixgram ${JOURNAL_SOCKET}: connect: no such file or directory`;
  throw new LogOutputError(`can't find journal (${dial})`);
}

/**
 * Returns an output that writes to `queue`. Once the queue is full, it drops all lines until the
 * reader has caught up, and then calls `onDropped` once. A fatal line is never dropped, because it
 * is the last line of the process.
 */
function queuedOutput(
  queue: WriteQueue,
  onDropped: (lines: number) => void,
  write: Output = (line) => queue.write(Buffer.from(line, 'utf8'), reportFailure),
): Output {
  let dropped = 0;
  const endGap = (): void => {
    const lines = dropped;
    dropped = 0;
    onDropped(lines);
  };
  return (line, record = line) => {
    const hasRoom = dropped === 0 && queue.bytes < QUEUED_BYTES_MAX;
    if (hasRoom || record.startsWith('{"level":"fatal"')) return write(line, record);
    droppedLines.server++;
    if (dropped++ === 0) queue.afterQueued(endGap);
  };
}

/** As in etcd, entries that the journal rejects, such as oversized ones, go to stderr. */
function journalOutput(descriptor: number, { onDropped }: OutputOptions, stderr: Output): Output {
  const queue = new WriteQueue(descriptor);
  const report = (lines: number): void => onDropped(JOURNAL, lines);
  return queuedOutput(queue, report, (line, record = line) => {
    const { level, caller } = JSON.parse(record);
    queue.write(journalEntry(line, level, caller), (error) => {
      if (error !== null) stderr(line, record);
    });
  });
}

/** The syslog priority of each level. As in etcd, panic and fatal are both critical. */
const PRIORITIES: Readonly<Record<string, number>> = {
  debug: 7,
  info: 6,
  warn: 4,
  error: 3,
  panic: 2,
  fatal: 2,
};

/**
 * Encodes a datagram of the journal's native protocol. A field is `NAME=value\n`. If the value
 * contains newlines, it is `NAME\n`, a 64-bit little-endian length, the value and `\n`. `caller`
 * has the form `directory/file:line`.
 */
export function journalEntry(line: string, level: string, caller: string): Buffer {
  return Buffer.concat([
    journalField('PRIORITY', String(PRIORITIES[level])),
    journalField('MESSAGE', line),
    journalField('PACKAGE', dirname(caller)),
    journalField('SYSLOG_IDENTIFIER', 'etcd'),
  ]);
}

function journalField(name: string, value: string): Buffer {
  if (!value.includes('\n')) return Buffer.from(`${name}=${value}\n`, 'utf8');
  const bytes = Buffer.from(value, 'utf8');
  const length = Buffer.alloc(8);
  length.writeBigUInt64LE(BigInt(bytes.length));
  return Buffer.concat([Buffer.from(`${name}\n`, 'utf8'), length, bytes, Buffer.from('\n')]);
}
