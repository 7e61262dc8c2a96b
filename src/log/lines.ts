/**
 * etcd's log lines: one JSON object per line with etcd's keys in etcd's order (level, ts, [logger],
 * caller, msg, fields), or the same separated by tabs for the console, or less of it for a
 * terminal. pino writes them, and is loaded by whoever imports this file.
 *
 * Invariants: logging never waits for a reader (`outputs.ts`); a line never spans two lines unless
 * it carries a console stack trace.
 */

import { pino } from 'pino';
import { type Log, type LogFields, type LogLevel, logOn, timestamp } from './log.ts';
import { openOutputs } from './outputs.ts';
import type { LogRotation } from './rotation.ts';
import { terminalLine } from './terminal.ts';

/** Etcd's two, and ours for whoever looks on. */
type LogFormat = 'json' | 'console' | 'terminal';

export interface LogOptions {
  readonly level: LogLevel;
  readonly format: LogFormat;
  /** `default`, `stderr`, `stdout`, `systemd/journal`, `/dev/null` or paths of files. */
  readonly outputs: readonly string[];
  /** For the file among the outputs; absent: it is left to grow. */
  readonly rotation?: LogRotation | null;
  /** A datagram socket of the journal that the process was started with. */
  readonly journal?: number | null;
  /** Milliseconds since the epoch with microseconds after the point. */
  readonly now?: () => number;
  readonly exit?: (code: number) => never;
  /** Replaces the outputs: each line with its newline. */
  readonly write?: (line: string) => void;
}

/** Throws a `LogOutputError` when an output cannot be opened. */
export function createLog(options: LogOptions): Log {
  const { level, format, outputs, rotation = null, journal = null, exit } = options;
  const now = options.now ?? microsecondClock();
  const onProblem = (error: unknown): void =>
    log.warn('failed to compress or remove rotated log files', { error: String(error) });
  const onDropped = (output: string, lines: number): void =>
    log.error('dropped log lines; the reader of the log was too slow', { output, lines });
  const write = options.write ?? openOutputs({ outputs, rotation, journal, onProblem, onDropped });
  const lines = pino(
    {
      level,
      customLevels: { panic: 55 },
      base: null,
      formatters: { level: (label) => ({ level: label }) },
      timestamp: () => `,"ts":"${timestamp(now())}"`,
      hooks: {
        // etcd: the message stands before the fields, where pino puts it behind them.
        logMethod([record, msg], method) {
          const { logger, caller, ...fields } = record as LogFields;
          method.call(this, { logger, caller, msg, ...fields });
        },
      },
    },
    { write: format === 'json' ? write : (line) => write(FORMS[format](line), line) },
  );
  const isJournal = outputs.includes('systemd/journal');
  const log = logOn(lines, { now, isPlain: isJournal, ...(exit === undefined ? {} : { exit }) });
  if (isJournal && journal === null) {
    log.warn('the journal can only be reached by the packaged program; writing to stderr');
  }
  return log;
}

const FORMS = { console: consoleLine, terminal: terminalLine };

/** A JSON line as zap writes it for people: columns, and a stack on lines of its own. */
function consoleLine(line: string): string {
  const { level, ts, logger, caller, msg, stacktrace } = JSON.parse(line);
  const head = JSON.stringify({ level, ts, logger, caller, msg });
  const stack = stacktrace === undefined ? '' : `,"stacktrace":${JSON.stringify(stacktrace)}`;
  // As they stand in the line, since ids have more digits than a number can hold.
  const fields = line.slice(head.length, line.length - stack.length - '}\n'.length);
  const columns = [ts, level, ...(logger === undefined ? [] : [logger]), caller, msg];
  if (fields !== '') columns.push(`{${fields.replace(TOKEN, spaced)}}`);
  return `${columns.join('\t')}\n${stacktrace === undefined ? '' : `${stacktrace}\n`}`;
}

/** A text of JSON, or what is followed by a space. */
const TOKEN = /"(?:[^"\\]|\\.)*"|[,:]/g;

function spaced(token: string): string {
  return token.length === 1 ? `${token} ` : token;
}

/** Wall time with the microseconds of the monotonic clock: lines of one burst are in order. */
function microsecondClock(): () => number {
  let offset = Date.now() - performance.now();
  return () => {
    const wall = Date.now();
    const fine = offset + performance.now();
    if (Math.abs(fine - wall) < 2) return fine;
    offset = wall - performance.now();
    return wall;
  };
}
