/**
 * The log as all parts of a member know it: by means of a logger, which may be that of an embedding
 * program. Each line knows where it comes from; repetitions beyond `sampling.ts`'s limits are not
 * written. What lines look like is `lines.ts`'s affair.
 */

import { AssertionError } from '../base/assert.ts';
import { attempt } from './outputs.ts';
import { sampler, throttle } from './sampling.ts';

export type LogLevel = 'debug' | 'info' | 'warn' | 'error' | 'panic' | 'fatal';
/** Ids that etcd prints in hex, and durations in Go's text, are turned into text by the caller. */
type LogValue =
  | string
  | number
  | bigint
  | boolean
  | null
  | undefined
  | readonly LogValue[]
  | { readonly [key: string]: LogValue };
export type LogFields = Readonly<Record<string, LogValue>>;

type Write = (msg: string, fields?: LogFields) => void;
type WriteAndEnd = (msg: string, fields?: LogFields) => never;

export interface Log {
  readonly debug: Write;
  readonly info: Write;
  readonly warn: Write;
  readonly error: Write;
  /** Writes the line and throws: a violated expectation. */
  readonly panic: WriteAndEnd;
  /** Writes the line and ends the process with code 1. */
  readonly fatal: WriteAndEnd;
  /** Whether lines of a level are written: ask before building costly fields. */
  readonly enabled: (level: LogLevel) => boolean;
  /** The same log with a `logger` key, as etcd has for raft. */
  readonly named: (name: string) => Log;
}

/** A pino logger, or any logger with the same method signatures. */
export interface Logger {
  debug(fields: object, msg: string): void;
  info(fields: object, msg: string): void;
  warn(fields: object, msg: string): void;
  error(fields: object, msg: string): void;
  fatal(fields: object, msg: string): void;
  panic?(fields: object, msg: string): void;
  isLevelEnabled?(level: string): boolean;
}

/** Discards everything but still throws and exits. */
export function silentLog(): Log {
  return logOn(NOBODY);
}

const NOBODY: Logger = {
  debug: goOn,
  info: goOn,
  warn: goOn,
  error: goOn,
  fatal: goOn,
  isLevelEnabled: () => false,
};

interface Manner {
  readonly now?: () => number;
  readonly exit?: (code: number) => never;
  /** etcd: what goes to the journal is not sampled and carries no stack. */
  readonly isPlain?: boolean;
}

/** The log by means of a logger, whose level decides what is written. */
export function logOn(logger: Logger, manner: Manner = {}): Log {
  const { now = Date.now, exit = process.exit, isPlain = false } = manner;
  const isSampled = isPlain ? () => true : sampler(now);
  const admit = throttle(now);
  const known = (level: LogLevel) =>
    level === 'panic' && logger.panic === undefined ? 'fatal' : level;
  const enabled = (level: LogLevel): boolean => logger.isLevelEnabled?.(known(level)) ?? true;

  const logOf = (name: string | undefined): Log => {
    const at = <T>(level: LogLevel, end: (msg: string) => T) => {
      const isFault = !isPlain && ['error', 'panic', 'fatal'].includes(level);
      const write = (msg: string, fields?: LogFields): T => {
        if (!enabled(level)) return end(msg);
        const isThrottled = (level === 'warn' || level === 'error') && !enabled('debug');
        const suppressed = isThrottled ? admit(msg) : 0;
        if (suppressed === null || !(isThrottled || isSampled(level, msg))) return end(msg);
        const frames = callFrames(write, isFault ? STACK_FRAMES_MAX : 1);
        const record = {
          logger: name,
          caller: shortCaller(frames[0] ?? ''),
          ...fields,
          ...(suppressed > 0 ? { suppressed } : {}),
          stacktrace: isFault ? goStack(frames) : undefined,
        };
        attempt(() => logger[known(level)]?.(record, msg));
        return end(msg);
      };
      return write;
    };
    return {
      debug: at('debug', goOn),
      info: at('info', goOn),
      warn: at('warn', goOn),
      error: at('error', goOn),
      panic: at('panic', (msg) => {
        throw new AssertionError(msg);
      }),
      fatal: at('fatal', () => exit(1)),
      enabled,
      named: (child) => logOf(name === undefined ? child : `${name}.${child}`),
    };
  };
  return logOf(undefined);
}

function goOn(): void {}

/** Go's 2006-01-02T15:04:05.000000Z0700: Z in UTC, otherwise the offset as ±hhmm. */
export function timestamp(milliseconds: number): string {
  const whole = Math.floor(milliseconds);
  const micros = Math.min(999, Math.floor((milliseconds - whole) * 1000));
  const minutes = -new Date(whole).getTimezoneOffset();
  const local = new Date(whole + minutes * 60_000).toISOString();
  const base = `${local.slice(0, 23)}${String(micros).padStart(3, '0')}`;
  if (minutes === 0) return `${base}Z`;
  const size = Math.abs(minutes);
  const hours = String(Math.floor(size / 60)).padStart(2, '0');
  return `${base}${minutes < 0 ? '-' : '+'}${hours}${String(size % 60).padStart(2, '0')}`;
}

const STACK_FRAMES_MAX = 16;

/** What called the log; the frames above `below` are left out. */
function callFrames(below: (msg: string) => unknown, limit: number): string[] {
  const holder: { stack?: string } = {};
  const before = Error.stackTraceLimit;
  Error.stackTraceLimit = limit;
  Error.captureStackTrace(holder, below);
  const stack = holder.stack ?? '';
  Error.stackTraceLimit = before;
  return stack.split('\n').slice(1);
}

/** `    at put (file:///…/server/kv.js:12:3)` as name and `…/server/kv.js:12`. */
function parseFrame(frame: string): { readonly name: string; readonly location: string } {
  const match = /^\s*at (?:(.*?) \()?(?:file:\/\/)?(.*?):(\d+):\d+\)?$/.exec(frame);
  if (match === null) return { name: frame.trim(), location: '' };
  return { name: match[1] ?? '', location: `${match[2] ?? ''}:${match[3] ?? ''}` };
}

function shortCaller(frame: string): string {
  const { location } = parseFrame(frame);
  return location.split(/[\\/]/).slice(-2).join('/');
}

/** As Go prints stacks: function, then tab and position. */
function goStack(frames: readonly string[]): string {
  return frames
    .map(parseFrame)
    .map(({ name, location }) => `${name === '' ? '<anonymous>' : name}\n\t${location}`)
    .join('\n');
}
