/**
 * Where lines of the log go: the standard streams, files, files that rotate, the journal. A line is
 * with the operating system when `write` returns. It refuses to know what a line says.
 */

import { closeSync, existsSync, openSync, writeSync } from 'node:fs';
import { dirname, isAbsolute } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type LogRotation, RotatedFile } from './rotation.ts';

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
}

/** An output cannot be written to; the text is Go's. */
export class LogOutputError extends Error {
  override readonly name = 'LogOutputError';
}

const JOURNAL_SOCKET = '/run/systemd/journal/socket';
const [STDOUT, STDERR] = [1, 2];
const FILE_MODE = 0o666;
/** Limit: waits of 1 ms for a full pipe before a line is dropped. */
const FULL_PIPE_WAITS_MAX = 1000;

/** All as one, which does not throw. Throws a `LogOutputError` when one cannot be opened. */
export function openOutputs(opening: Opening): Output {
  const outputs = openEach(opening);
  return (line, record) => {
    for (const output of outputs) attempt(() => output(line, record));
  };
}

/** A log that cannot be written must not stop the member. As zap does, stderr is told. */
export function attempt(write: () => void): void {
  try {
    write();
  } catch (error) {
    try {
      writeSync(STDERR, `${new Date().toISOString()} write error: ${(error as Error).message}\n`);
    } catch {
      // Nobody is left to be told.
    }
  }
}

/** etcd: each output once, and /dev/null silences all of them. */
function openEach(opening: Opening): readonly Output[] {
  const { outputs, journal } = opening;
  const isJournal = outputs.includes('systemd/journal') && !outputs.includes('/dev/null');
  if (journal !== null && !isJournal) closeSync(journal);
  if (outputs.includes('/dev/null')) return [];
  if (isJournal) {
    requireJournal();
    return [journal === null ? descriptorOutput(STDERR) : journalOutput(journal)];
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

function openOutput(target: string, { rotation, onProblem }: Opening): Output {
  if (target === 'stderr') return descriptorOutput(STDERR);
  if (target === 'stdout') return descriptorOutput(STDOUT);
  if (rotation === null) return descriptorOutput(openSync(pathOf(target), 'a', FILE_MODE));
  const file = new RotatedFile(target, rotation, onProblem);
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

function descriptorOutput(descriptor: number): Output {
  return (line) => writeAll(descriptor, Buffer.from(line, 'utf8'));
}

/** etcd: what the journal does not take goes to stderr, entries beyond one datagram among it. */
function journalOutput(descriptor: number): Output {
  return (line, record = line) => {
    const { level, caller } = JSON.parse(record);
    try {
      writeAll(descriptor, journalEntry(line, level, caller));
    } catch {
      writeAll(STDERR, Buffer.from(line, 'utf8'));
    }
  };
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

/** A pipe may be non-blocking and full: its reader gets a moment to catch up. */
function writeAll(descriptor: number, bytes: Uint8Array): void {
  let at = 0;
  let waits = 0;
  while (at < bytes.length) {
    try {
      at += writeSync(descriptor, bytes, at);
    } catch (error) {
      const full = error instanceof Error && 'code' in error && error.code === 'EAGAIN';
      if (!full || ++waits > FULL_PIPE_WAITS_MAX) throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
    }
  }
}
