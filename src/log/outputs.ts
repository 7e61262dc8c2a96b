/**
 * Where lines of the log go: the standard streams, files, files that rotate, the journal. A line is
 * with the operating system when `write` returns, unless the reader of a pipe, socket or terminal
 * is behind: then it is queued, and beyond a limit dropped and counted.
 */

import { closeSync, existsSync, openSync } from 'node:fs';
import { dirname, isAbsolute } from 'node:path';
import { fileURLToPath } from 'node:url';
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

/** `record` is the line in JSON, where that is not its form. Throws when it cannot be written. */
type Output = (line: string, record?: string) => void;

interface Opening {
  readonly outputs: readonly string[];
  /** `null`: files grow. */
  readonly rotation: LogRotation | null;
  /**
   * Closed when no output needs it. `null`: the journal's lines go to stderr, which under systemd
   * is the journal too.
   */
  readonly journal: number | null;
  /** Hears of rotated files that could not be compressed or removed. */
  readonly onProblem: (error: unknown) => void;
  /** Called when the reader of an output has caught up. */
  readonly onDropped: (output: string, lines: number) => void;
}

/** An output cannot be written to; the text is Go's. */
export class LogOutputError extends Error {
  override readonly name = 'LogOutputError';
}

const JOURNAL_SOCKET = '/run/systemd/journal/socket';
const JOURNAL = 'systemd/journal';
const FILE_MODE = 0o666;

/** All as one, which does not throw. Throws a `LogOutputError` when one cannot be opened. */
export function openOutputs(opening: Opening): Output {
  const outputs = openEach(opening);
  return (line, record) => {
    for (const output of outputs) attempt(() => output(line, record));
  };
}

/** A standard stream for other lines that may be dropped as the log's are. */
export function standardLog(descriptor: Standard, onDropped: (lines: number) => void): Output {
  const queue = standardQueue(descriptor);
  return queuedOutput(queue, onDropped, (line) => queue.write(Buffer.from(line), () => undefined));
}

/** A log that cannot be written must not stop the member. As zap does, stderr is told. */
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

/** etcd: each output once, and /dev/null silences all of them. */
function openEach(opening: Opening): readonly Output[] {
  const { outputs, journal } = opening;
  const isJournal = outputs.includes(JOURNAL) && !outputs.includes('/dev/null');
  if (journal !== null && !isJournal) closeSync(journal);
  if (outputs.includes('/dev/null')) return [];
  if (isJournal) {
    requireJournal();
    const stderr = openOutput('stderr', opening);
    return [journal === null ? stderr : journalOutput(journal, opening, stderr)];
  }
  const targets = new Set(outputs.map((output) => (output === 'default' ? 'stderr' : output)));
  const opened: Output[] = [];
  const problems: string[] = [];
  for (const target of [...targets].sort()) {
    try {
      opened.push(openOutput(target, opening));
    } catch (error) {
      problems.push(`open sink ${JSON.stringify(target)}: ${reasonOf(target, error)}`);
    }
  }
  if (problems.length > 0) throw new LogOutputError(problems.join('; '));
  return opened;
}

function openOutput(target: string, { rotation, onProblem, onDropped }: Opening): Output {
  const queued = (queue: WriteQueue) => queuedOutput(queue, (lines) => onDropped(target, lines));
  if (target === 'stderr') return queued(standardQueue(STDERR));
  if (target === 'stdout') return queued(standardQueue(STDOUT));
  const path = rotation === null ? pathOf(target) : target;
  const stream = openStream(path);
  if (stream !== null) return queued(stream.queue);
  if (rotation === null) return queued(new WriteQueue(openSync(path, 'a', FILE_MODE)));
  const file = new RotatedFile(path, rotation, onProblem);
  return (line) => file.write(Buffer.from(line, 'utf8'));
}

/** etcd: an output is a URL when it is no absolute path; files alone are known. */
function pathOf(target: string): string {
  const scheme = /^([a-z][a-z0-9+.-]*):/i.exec(target)?.[1]?.toLowerCase();
  if (scheme === undefined || isAbsolute(target)) return target;
  if (scheme !== 'file') throw new LogOutputError(`no sink found for scheme "${scheme}"`);
  return fileURLToPath(target);
}

function reasonOf(target: string, error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  const reason = 'code' in error ? OPEN_REASONS[String(error.code)] : undefined;
  return reason === undefined ? error.message : `open ${target}: ${reason}`;
}

const OPEN_REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'no such file or directory',
  EACCES: 'permission denied',
  EISDIR: 'is a directory',
  ENOTDIR: 'not a directory',
  EROFS: 'read-only file system',
};

function requireJournal(): void {
  if (existsSync(JOURNAL_SOCKET)) return;
  const dial = `dial unixgram ${JOURNAL_SOCKET}: connect: no such file or directory`;
  throw new LogOutputError(`can't find journal (${dial})`);
}

/**
 * Once the queue is full, lines are dropped until the reader has caught up, so that one message
 * reports the gap. A fatal line is the last one, and is always queued.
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

/** etcd: what the journal does not take goes to stderr, entries beyond one datagram among it. */
function journalOutput(descriptor: number, { onDropped }: Opening, stderr: Output): Output {
  const queue = new WriteQueue(descriptor);
  const report = (lines: number): void => onDropped(JOURNAL, lines);
  return queuedOutput(queue, report, (line, record = line) => {
    const { level, caller } = JSON.parse(record);
    queue.write(journalEntry(line, level, caller), (error) => {
      if (error !== null) stderr(line, record);
    });
  });
}

/** etcd: syslog's priorities, where both ways to end are critical. */
const PRIORITIES: Readonly<Record<string, number>> = {
  debug: 7,
  info: 6,
  warn: 4,
  error: 3,
  panic: 2,
  fatal: 2,
};

/**
 * A datagram of the journal's native protocol: fields, each `NAME=value` and a newline, or, where
 * the value holds newlines, the name, a newline, the length in 64 bits little-endian, the value and
 * a newline. `line` is the whole line, `caller` the place `folder/file:line`.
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
