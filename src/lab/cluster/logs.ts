/** Finds the cause of a problem in the logs of a lab's programs, and keeps copies of them. */

import { closeSync, existsSync, fstatSync, openSync, readSync, statSync } from 'node:fs';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { withoutSecrets } from '../config/commands.ts';
import { type Directory, logsOf } from '../config/directory.ts';
import { SESSION_MARK } from '../config/files.ts';
import { decisionIn, withoutArguments } from '../observe/timeline.ts';

const TAIL_BYTES = 64 * 1024;
const FOLLOWED_BYTES_MAX = 32 * 1024 * 1024;
const ERROR_LENGTH_MAX = 300;
const LOG_LINES_SHOWN = 15;
/** The number of log lines to search, enough to get past tracebacks and pg_controldata output. */
const LOG_LINES_SEARCHED = 150;

/** PostgreSQL's messages about a standby that has WAL which its primary lacks. */
export const DIVERGED = /forked off|is not a child of|is not in this server's history/;
const ERROR =
  /(?:FATAL|PANIC): {2}(.*)|((?:initdb|pg_rewind|pg_basebackup): (?:error|fatal|unrec).*)/;
/** A message of Patroni or of a query, or the last line of a traceback. */
const OTHER_ERROR =
  /\b(?:ERROR|CRITICAL): +(.+)|INFO: (waiting on etcd|PAUSE: running with empty.*)|^([\w.]*(?:Error|Exception|Failed)\b.*)/;
/** These errors accompany every start, shutdown and client that disconnects. */
const ROUTINE = /^(the database system is|terminating |connection to client lost)/;

/** Returns the file's lines from byte offset `from`, reading at most the last `bytesMax` bytes. */
function linesOf(path: string, from: number, bytesMax: number): string[] {
  if (!existsSync(path)) return [];
  const file = openSync(path, 'r');
  const { size } = fstatSync(file);
  const position = Math.max(size - bytesMax, from);
  const buffer = Buffer.alloc(Math.max(size - position, 1));
  const length = readSync(file, buffer, { position });
  closeSync(file);
  return buffer.toString('utf8', 0, length).trimEnd().split('\n');
}

/**
 * Safety: removes the messages of PostgreSQL's sessions, since a statement or an error can hold a
 * password. Only the first line of a fatal error stays, which says why a login was refused.
 */
function withoutSessions(lines: readonly string[]): string[] {
  // A part of a log can begin in the middle of a message.
  let isInSession = true;
  return lines.filter((line) => {
    // PostgreSQL begins each further line of a message with a tab.
    if (line.startsWith('\t')) return !isInSession;
    const at = line.indexOf(`] ${SESSION_MARK} `);
    isInSession = at >= 0;
    return !isInSession || /^\] \S+ (FATAL|PANIC): /.test(line.slice(at));
  });
}

const tail = (path: string): string[] =>
  withoutSessions(linesOf(path, 0, TAIL_BYTES)).slice(-LOG_LINES_SEARCHED);

/** Returns a function that reads the node's log from offset `from`, by default its current end. */
export function followLog(lab: Directory, node: string, from?: number): () => string[] {
  const logs = logsOf(lab, node).map((path) => {
    return { path, offset: from ?? statSync(path, { throwIfNoEntry: false })?.size ?? 0 };
  });
  return () => logs.flatMap(({ path, offset }) => linesOf(path, offset, FOLLOWED_BYTES_MAX));
}

/**
 * Returns the distinct errors in a node's log, the latest last. Errors that differ only in numbers
 * count as one.
 */
export function errorsIn(lines: readonly string[]) {
  const errors = new Map<string, { kind: string; text: string; count: number }>();
  for (const line of withoutSessions(lines)) {
    const text = (ERROR.exec(line) ?? OTHER_ERROR.exec(line))?.slice(1).find(Boolean);
    if (text === undefined || ROUTINE.test(text)) continue;
    const kind = text.replace(/(0x)?[\da-f]*\d[\da-f]*/gi, '');
    const count = (errors.get(kind)?.count ?? 0) + 1;
    errors.delete(kind);
    errors.set(kind, { kind, text: withoutArguments(text).slice(0, ERROR_LENGTH_MAX), count });
  }
  return [...errors.values()];
}

/** The last error of PostgreSQL or its tools, unless the server has recovered since. */
export function postgresErrorIn(lines: readonly string[]): string | undefined {
  const diverged = lines.findLastIndex((line) => DIVERGED.test(line));
  const recovered = lines.findLastIndex((line) => /started streaming|to accept conn/.test(line));
  if (diverged > recovered) return lines[diverged]?.replace(/^.*?[A-Z]: {2}/, '');
  // libpq adds a line for its second attempt, without TLS, but the first has the cause.
  const recent = lines
    .slice(recovered + 1)
    .filter((line) => !/^\s*connection to server/.test(line));
  const errors = recent.map((line) => ERROR.exec(line)?.slice(1).find(Boolean));
  const error = errors.findLast((text) => text !== undefined && !ROUTINE.test(text));
  if (!/contains errors$|^could not (load \S*hba|create any)/.test(error ?? '')) return error;
  // These errors are generic. The preceding LOG line names the bad setting.
  const details = recent.slice(0, errors.lastIndexOf(error));
  const detail = details.map((line) => /LOG: {2}(.*)/.exec(line)?.[1]).findLast(Boolean);
  return error?.startsWith('could not') && detail ? `${error}: ${detail}` : (detail ?? error);
}

/** Explains a program's exit with PostgreSQL's last error, or else with the end of the log. */
export function whyExited(lab: Directory, name: string): string {
  const logs = logsOf(lab, name);
  const error = postgresErrorIn(logs.flatMap(tail));
  if (error !== undefined) return `PostgreSQL says: ${error}\nSee ${logs.join(' and ')}`;
  return logs.map((log) => [`${log}:`, ...tail(log).slice(-LOG_LINES_SHOWN)].join('\n')).join('\n');
}

/** What Patroni last decided, and any current error of PostgreSQL. */
export function lastMessageOf(lab: Directory, node: string): string {
  const lines = logsOf(lab, node).flatMap(tail);
  const decision = lines.map(decisionIn).findLast(Boolean) ?? 'nothing';
  const error = postgresErrorIn(lines);
  return `Patroni says "${decision}"${error === undefined ? '' : `, PostgreSQL "${error}"`}`;
}

/** Copies pg1.log to `prefix` + "pg1.log", and so on. Safety: a logged command can hold a password. */
export async function keepLogs(folder: string, prefix: string): Promise<void> {
  for (const file of existsSync(folder) ? await readdir(folder) : []) {
    if (!file.endsWith('.log')) continue;
    const lines = withoutSessions((await readFile(join(folder, file), 'utf8')).split('\n'));
    await writeFile(
      prefix + file,
      lines.map((line) => withoutSecrets(withoutArguments(line))).join('\n'),
    );
  }
}
