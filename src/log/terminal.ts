/**
 * The log format for terminals: the time, the message coloured by level, and as many fields as fit
 * on one line. Warnings and errors show all fields. The call site and its stack are omitted,
 * because an unexpected error has its own stack in its fields.
 */

const COLUMNS = 100;
const DIM = 2;
const RED = 31;
const YELLOW = 33;
const COLOURS: Readonly<Record<string, number>> = {
  debug: DIM,
  warn: YELLOW,
  error: RED,
  panic: RED,
  fatal: RED,
};

/** The properties of the output terminal. `process.stderr` provides them. */
interface Screen {
  readonly columns?: number;
  hasColors?(): boolean;
}

/** Converts a JSON log line to the terminal format. */
export function terminalLine(line: string, screen: Screen = process.stderr): string {
  const { level, ts, msg, ...others } = JSON.parse(quoteLargeIntegers(line));
  const { caller: _caller, stacktrace: _stack, ...fields } = others;
  const hasColours = screen.hasColors?.() ?? false;
  const painted = (text: string, colour: number | undefined): string =>
    hasColours && colour !== undefined && text !== '' ? `\x1b[${colour}m${text}\x1b[0m` : text;
  const isBad = level !== 'info' && level !== 'debug';
  const time = ts.slice(11, 19);
  const message = isBad ? `${level}: ${msg}` : msg;
  const details = Object.entries(fields)
    .map(([name, value]) => ` ${name}=${formatValue(value)}`)
    .join('');
  // A terminal of unknown size reports 0 columns.
  const width = Math.max(1, (screen.columns || COLUMNS) - `${time} ${message}`.length);
  const part = isBad || details.length <= width ? details : `${details.slice(0, width - 1)}…`;
  return `${painted(time, DIM)} ${painted(message, COLOURS[level])}${painted(part, DIM)}\n`;
}

/** Quotes integers of 16 or more digits, so that `JSON.parse` does not round 64-bit IDs. */
function quoteLargeIntegers(json: string): string {
  return json.replace(/"(?:[^"\\]|\\.)*"|-?\d{16,}/g, (token) =>
    token.startsWith('"') ? token : `"${token}"`,
  );
}

/** Formats a value with control characters escaped, so client input cannot control the terminal. */
function formatValue(value: unknown): string {
  const isPlain = typeof value === 'string' && /^[\w./:@%+-]+$/.test(value);
  if (isPlain) return value;
  const escaped = (found: string) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(value).replace(/[\x7f-\x9f]/g, escaped);
}
