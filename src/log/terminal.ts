/**
 * A line of the log for somebody who looks on: the time, what happened, and as many of the fields
 * as fit on one line of the terminal; of warnings and errors all of them. Colours say how bad.
 * Where the log was called is left out: an error that is a bug has its own stack among the fields.
 */

const COLUMNS = 100;
const [DIM, RED, YELLOW] = [2, 31, 33];
const COLOURS: Readonly<Record<string, number>> = {
  debug: DIM,
  warn: YELLOW,
  error: RED,
  panic: RED,
  fatal: RED,
};

/** Of the terminal that lines go to; node's own stream for it in the program. */
export interface Screen {
  readonly columns?: number;
  hasColors?(): boolean;
}

/** `line` is the log's JSON. */
export function terminalLine(line: string, screen: Screen = process.stderr): string {
  const { level, ts, msg, ...others } = JSON.parse(exact(line));
  const { caller: _caller, stacktrace: _stack, ...fields } = others;
  const hasColours = screen.hasColors?.() ?? false;
  const painted = (text: string, colour: number | undefined): string =>
    hasColours && colour !== undefined && text !== '' ? `\x1b[${colour}m${text}\x1b[0m` : text;
  const isBad = level !== 'info' && level !== 'debug';
  const time = ts.slice(11, 19);
  const message = isBad ? `${level}: ${msg}` : msg;
  const details = Object.entries(fields)
    .map(([name, value]) => ` ${name}=${shown(value)}`)
    .join('');
  // A terminal that does not know its size says 0.
  const room = Math.max(1, (screen.columns || COLUMNS) - `${time} ${message}`.length);
  const part = isBad || details.length <= room ? details : `${details.slice(0, room - 1)}…`;
  return `${painted(time, DIM)} ${painted(message, COLOURS[level])}${painted(part, DIM)}\n`;
}

/** Ids have more digits than a number can hold. */
function exact(json: string): string {
  return json.replace(/"(?:[^"\\]|\\.)*"|-?\d{16,}/g, (token) =>
    token.startsWith('"') ? token : `"${token}"`,
  );
}

/** Whatever a client has sent, it moves no cursor: what controls terminals is escaped. */
function shown(value: unknown): string {
  const isPlain = typeof value === 'string' && /^[\w./:@%+-]+$/.test(value);
  if (isPlain) return value;
  const escaped = (found: string) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(value).replace(/[\x7f-\x9f]/g, escaped);
}
