/**
 * Formats log lines. The JSON format has etcd's keys in etcd's order (level, ts, [logger], caller,
 * msg, fields). The console format is tab-separated, and the terminal format is abbreviated.
 * Importing this file loads pino, which writes the lines.
 *
 * Invariants: logging never waits for a reader (`outputs.ts`), and a record is a single line unless
 * it has a stack trace in the console format.
 */

import { pino } from 'pino';
import { type Log, type LogFields, type LogLevel, logOn, timestamp } from './log.ts';
import { openOutputs } from './outputs.ts';
import type { LogRotation } from './rotation.ts';
import { terminalLine } from './terminal.ts';

/** 'json' and 'console' are etcd's formats. 'terminal' is an extension for interactive use. */
type LogFormat = 'json' | 'console' | 'terminal';

export interface LogOptions {
  readonly level: LogLevel;
  readonly format: LogFormat;
  /** `default`, `stderr`, `stdout`, `systemd/journal`, `/dev/null` or paths of files. */
  readonly outputs: readonly string[];
  /** Rotation settings for the file output. If absent, the file is not rotated. */
  readonly rotation?: LogRotation | null;
  /** The inherited file descriptor of a datagram socket connected to the systemd journal. */
  readonly journal?: number | null;
  /** Returns fractional milliseconds since the epoch, with microsecond precision. */
  readonly now?: () => number;
  readonly exit?: (code: number) => never;
  /** If set, receives each line, including its newline, instead of `outputs`. */
  readonly write?: (line: string) => void;
}

/** Opens the outputs and returns a log on them. Throws `LogOutputError` if one cannot be opened. */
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
        // etcd puts the message before the fields, whereas pino would put it after them.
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

/** Converts a JSON line to zap's console format: tab-separated columns, then any stack trace. */
function consoleLine(line: string): string {
  const { level, ts, logger, caller, msg, stacktrace } = JSON.parse(line);
  const head = JSON.stringify({ level, ts, logger, caller, msg });
  const stack = stacktrace === undefined ? '' : `,"stacktrace":${JSON.stringify(stacktrace)}`;
  // Slice the fields from the original text, because parsing would round 64-bit IDs.
  const fields = line.slice(head.length, line.length - stack.length - '}\n'.length);
  const columns = [ts, level, ...(logger === undefined ? [] : [logger]), caller, msg];
  if (fields !== '') columns.push(`{${fields.replace(TOKEN, spaced)}}`);
  return `${columns.join('\t')}\n${stacktrace === undefined ? '' : `${stacktrace}\n`}`;
}

/** Matches a JSON string, or a comma or colon outside of strings. */
const TOKEN = /"(?:[^"\\]|\\.)*"|[,:]/g;

function spaced(token: string): string {
  return token.length === 1 ? `${token} ` : token;
}

/** A wall clock that takes its microseconds from the monotonic clock, to order lines in a burst. */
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
