/**
 * The logging interface of a member. It writes to a `Logger`, which an embedding program may
 * supply. It adds the call site to each line, hides the passwords of URLs, and drops excess
 * repetitions (`sampling.ts`). Formatting is in `lines.ts`.
 */

import { AssertionError } from '../base/assert.ts';
import { withoutUrlPasswords } from '../base/url-passwords.ts';
import { attempt } from './outputs.ts';
import { sampler, throttle } from './sampling.ts';

/** The severity of a log line, from lowest to highest. */
export type LogLevel = 'debug' | 'info' | 'warn' | 'error' | 'panic' | 'fatal';
/** A field value. The caller must format hex IDs and Go durations as strings itself. */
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
type WriteAndAbort = (msg: string, fields?: LogFields) => never;

export interface Log {
  readonly debug: Write;
  readonly info: Write;
  readonly warn: Write;
  readonly error: Write;
  /** Writes the line and throws an `AssertionError`. */
  readonly panic: WriteAndAbort;
  /** Writes the line and exits the process with code 1. */
  readonly fatal: WriteAndAbort;
  /** Whether a level is enabled. Check it before building expensive fields. */
  readonly enabled: (level: LogLevel) => boolean;
  /** Returns a child log whose lines have a `logger` key, like etcd's "raft" logger. */
  readonly named: (name: string) => Log;
}

/** A pino logger, or any logger with the same method signatures. */
export interface Logger {
  /** Logs details for debugging. */
  debug(fields: object, msg: string): void;
  /** Logs an event of normal operation. */
  info(fields: object, msg: string): void;
  /** Logs an unexpected event that the member can handle. */
  warn(fields: object, msg: string): void;
  /** Logs a failed operation. */
  error(fields: object, msg: string): void;
  /** Logs an error after which the member cannot continue. */
  fatal(fields: object, msg: string): void;
  /** Logs a broken invariant. If this method is missing, `fatal` is used. */
  panic?(fields: object, msg: string): void;
  /** Returns whether a level is logged. If this method is missing, all levels are. */
  isLevelEnabled?(level: string): boolean;
}

/** A log that discards all lines. `panic` still throws, and `fatal` still exits. */
export function silentLog(): Log {
  return logOn(NULL_LOGGER);
}

const NULL_LOGGER: Logger = {
  debug: noop,
  info: noop,
  warn: noop,
  error: noop,
  fatal: noop,
  isLevelEnabled: () => false,
};

interface LogOnOptions {
  readonly now?: () => number;
  readonly exit?: (code: number) => never;
  /** Disables sampling and stack traces, as etcd does for the systemd journal. */
  readonly isPlain?: boolean;
}

/** Creates a `Log` that writes to `logger`, at the logger's level. */
export function logOn(logger: Logger, options: LogOnOptions = {}): Log {
  const { now = Date.now, exit = process.exit, isPlain = false } = options;
  const isSampled = isPlain ? () => true : sampler(now);
  const admit = throttle(now);
  const known = (level: LogLevel) =>
    level === 'panic' && logger.panic === undefined ? 'fatal' : level;
  const enabled = (level: LogLevel): boolean => logger.isLevelEnabled?.(known(level)) ?? true;

  const logOf = (name: string | undefined): Log => {
    const at = <T>(level: LogLevel, end: (msg: string) => T) => {
      const hasStack = !isPlain && ['error', 'panic', 'fatal'].includes(level);
      const write = (msg: string, fields?: LogFields): T => {
        if (!enabled(level)) return end(msg);
        const isThrottled = (level === 'warn' || level === 'error') && !enabled('debug');
        const suppressed = isThrottled ? admit(msg) : 0;
        if (suppressed === null || !(isThrottled || isSampled(level, msg))) return end(msg);
        const frames = callFrames(write, hasStack ? STACK_FRAMES_MAX : 1);
        const record = {
          logger: name,
          caller: shortCaller(frames[0] ?? ''),
          ...redactedFields(fields ?? {}),
          ...(suppressed > 0 ? { suppressed } : {}),
          stacktrace: hasStack ? goStack(frames) : undefined,
        };
        attempt(() => logger[known(level)]?.(record, withoutUrlPasswords(msg)));
        return end(msg);
      };
      return write;
    };
    return {
      debug: at('debug', noop),
      info: at('info', noop),
      warn: at('warn', noop),
      error: at('error', noop),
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

function noop(): void {}

function redactedFields(fields: LogFields): LogFields {
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, redacted(value)]));
}

function redacted(value: LogValue): LogValue {
  if (typeof value === 'string') return withoutUrlPasswords(value);
  if (typeof value !== 'object' || value === null) return value;
  return Array.isArray(value) ? value.map(redacted) : redactedFields(value as LogFields);
}

/**
 * Formats a Unix time as local time in Go's layout 2006-01-02T15:04:05.000000Z0700. The zone is `Z`
 * for UTC, and otherwise ±hhmm.
 */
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

function callFrames(below: (msg: string) => unknown, limit: number): string[] {
  const holder: { stack?: string } = {};
  const before = Error.stackTraceLimit;
  Error.stackTraceLimit = limit;
  Error.captureStackTrace(holder, below);
  const stack = holder.stack ?? '';
  Error.stackTraceLimit = before;
  return stack.split('\n').slice(1);
}

/** Parses `at put (file:///…/server/kv.js:12:3)` into `put` and `…/server/kv.js:12`. */
function parseFrame(frame: string): { readonly name: string; readonly location: string } {
  const match = /^\s*at (?:(.*?) \()?(?:file:\/\/)?(.*?):(\d+):\d+\)?$/.exec(frame);
  if (match === null) return { name: frame.trim(), location: '' };
  return { name: match[1] ?? '', location: `${match[2] ?? ''}:${match[3] ?? ''}` };
}

function shortCaller(frame: string): string {
  const { location } = parseFrame(frame);
  return location.split(/[\\/]/).slice(-2).join('/');
}

/** Formats a stack as Go does: each function, then its location on a tab-indented line. */
function goStack(frames: readonly string[]): string {
  return frames
    .map(parseFrame)
    .map(({ name, location }) => `${name === '' ? '<anonymous>' : name}\n\t${location}`)
    .join('\n');
}
