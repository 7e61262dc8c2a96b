/** Keeps a lab's record and clock, and copies Patroni's decisions from its logs into the record. */

import { closeSync, fstatSync, openSync, readSync, statSync } from 'node:fs';
import { SESSION_MARK } from '../config/files.ts';
import { emptyRecord, type LabRecord, type Message, seconds, trim } from './record.ts';

const POLL_MS = 250;
const READ_BYTES_MAX = 256 * 1024;
/** Limit: the most messages remembered per source in order to suppress duplicates. */
const SEEN_MAX = 500;
const MESSAGE_LENGTH_MAX = 200;

/** Matches Patroni's log lines, but not PostgreSQL's, which have two spaces after the level. */
const LOG_LINE = /\b(?:INFO|WARNING|ERROR|CRITICAL)\b(?!: {2})[\]:|\s-]*([^\]:|\s-].*)/;
/** Patroni's messages about retries and housekeeping, which the timeline omits. */
const NOISE = new RegExp(
  '^(Lock owner|Retrying|Reconnection allowed|Selected new|Request to server|Failed to get list|' +
    'Got response|watchprefix|establishing a new|closed patroni|postmaster pid|Local timeline|' +
    'primary_timeline|primary: history|cleared rewind|Could not activate Linux watchdog|' +
    'Loop time exceeded|get_cluster|watch$|pg_controldata|KVCache|updated leader lock|' +
    'No PostgreSQL configuration items|.*thread_(pool|stack)_size)',
);

export class Timeline {
  readonly record: LabRecord;
  readonly #logs: { readonly file: string; readonly source: string; offset: number }[];
  readonly #seen = new Map<string, Set<string>>();
  readonly #listeners = new Set<(message: Message) => void>();
  readonly #buffer = Buffer.allocUnsafe(READ_BYTES_MAX);
  #originMs = performance.now();
  #timer: NodeJS.Timeout | undefined;

  /** `logs` has each node's log files. Nodes may share one. */
  constructor(logs: ReadonlyMap<string, readonly string[]>) {
    const nodes = [...logs.keys()];
    this.record = emptyRecord(nodes);
    this.#logs = [...new Set([...logs.values()].flat())].map((file) => {
      const source = nodes.filter((node) => logs.get(node)?.includes(file)).join('/');
      return { file, source, offset: 0 };
    });
  }

  /** Sets the clock to zero, and reads the logs from their current end. */
  begin(): void {
    this.#originMs = performance.now();
    for (const log of this.#logs) {
      log.offset = statSync(log.file, { throwIfNoEntry: false })?.size ?? 0;
    }
    this.#timer = setInterval(() => {
      this.#readLogs();
      trim(this.record);
    }, POLL_MS);
  }

  now(): number {
    return performance.now() - this.#originMs;
  }

  /** Records an action of the lab, and resets the suppression of Patroni's duplicate messages. */
  action(text: string): void {
    this.#seen.clear();
    this.add('lab', text);
  }

  /** Forgets which of the node's messages were seen, so that they are recorded again. */
  forget(node: string): void {
    this.#seen.delete(node);
  }

  add(source: string, text: string): void {
    const message = { atMs: this.now(), source, text: text.slice(0, MESSAGE_LENGTH_MAX) };
    this.record.messages.push(message);
    for (const listener of this.#listeners) listener(message);
  }

  /** Calls `listener` for each new message, until the returned function is called. */
  listen(listener: (message: Message) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #readLogs(): void {
    for (const log of this.#logs) {
      try {
        for (const line of this.#newLines(log)) this.#addOnce(log.source, decisionIn(line));
      } catch (error) {
        this.#addOnce('lab', `the timeline lacks messages of ${log.source}: ${error}`);
      }
    }
  }

  #newLines(log: { readonly file: string; offset: number }): string[] {
    const file = openSync(log.file, 'r');
    try {
      // If the file has shrunk, Patroni has rotated it (with `log.dir`), so read from the start.
      if (fstatSync(file).size < log.offset) log.offset = 0;
      const read = this.#buffer.subarray(0, readSync(file, this.#buffer, { position: log.offset }));
      const length = read.length === READ_BYTES_MAX ? read.length : read.lastIndexOf('\n') + 1;
      log.offset += length;
      return read.toString('utf8', 0, length).split('\n');
    } finally {
      closeSync(file);
    }
  }

  #addOnce(source: string, text: string | undefined): void {
    const seen = this.#seen.get(source) ?? new Set();
    if (text === undefined || seen.has(text)) return;
    if (seen.size >= SEEN_MAX) seen.clear();
    this.#seen.set(source, seen.add(text));
    this.add(source, text);
  }
}

/** The message of a line of Patroni's log, plain or JSON, unless it is noise. */
export function decisionIn(line: string): string | undefined {
  // Safety: a statement that PostgreSQL logs can look like such a line, and hold a password.
  if (line.startsWith('\t') || line.includes(SESSION_MARK)) return undefined;
  const pattern = line.startsWith('{') ? /"message": ?"((?:[^"\\]|\\.)*)"/ : LOG_LINE;
  const text = pattern.exec(line)?.[1];
  return text === undefined || NOISE.test(text)
    ? undefined
    : withoutArguments(text).slice(0, MESSAGE_LENGTH_MAX);
}

/** Removes the arguments, which may be secrets, from the command lines that Patroni logs. */
export const withoutArguments = (text: string): string =>
  text.replace(
    /(Failed to execute \[?|using method \S+: |script `|before_stop command `|archive command was: |_command "|Trying to (?:archive \S+|fetch the missing wal): |bootstrap script: |post_init script |when calling `|ERROR: callback )(\S+) .*?( exited with.*| returned non-zero.*| failed)?$/,
    '$1$2$3',
  );

export function lineOf({ atMs, source, text }: Message, originMs = 0): string {
  return `${seconds(atMs - originMs).padStart(8)}  ${source.padEnd(6)}  ${text}\n`;
}
