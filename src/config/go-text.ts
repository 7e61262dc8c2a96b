/**
 * Parses and quotes values like Go's standard library, with the same error messages. Operators see
 * them in `invalid value "x" for flag -name: …`, and scripts match on them.
 */

const escapes: ReadonlyMap<string, string> = new Map([
  ['\x07', '\\a'],
  ['\b', '\\b'],
  ['\f', '\\f'],
  ['\n', '\\n'],
  ['\r', '\\r'],
  ['\t', '\\t'],
  ['\v', '\\v'],
  ['\\', '\\\\'],
  ['"', '\\"'],
]);

/** Quotes a string like Go's %q. */
export function goQuote(text: string): string {
  const body = text.replace(/[\\"]|\p{C}|(?! )\p{Z}/gu, (character) => {
    const known = escapes.get(character);
    if (known !== undefined) return known;
    const point = character.codePointAt(0) ?? 0;
    if (point < 0x80) return `\\x${point.toString(16).padStart(2, '0')}`;
    if (point < 0x1_0000) return `\\u${point.toString(16).padStart(4, '0')}`;
    return `\\U${point.toString(16).padStart(8, '0')}`;
  });
  return `"${body}"`;
}

/** In a latin1 string, matches one valid UTF-8 sequence or else a single byte. */
const UTF8 = new RegExp(
  [
    '[\\0-\\x7f]',
    '[\\xc2-\\xdf][\\x80-\\xbf]',
    '\\xe0[\\xa0-\\xbf][\\x80-\\xbf]',
    '\\xed[\\x80-\\x9f][\\x80-\\xbf]',
    '[\\xe1-\\xec\\xee\\xef][\\x80-\\xbf]{2}',
    '\\xf0[\\x90-\\xbf][\\x80-\\xbf]{2}',
    '[\\xf1-\\xf3][\\x80-\\xbf]{3}',
    '\\xf4[\\x80-\\x8f][\\x80-\\xbf]{2}',
    '[\\x80-\\xff]',
  ].join('|'),
  'g',
);

/** Go's %q for bytes given as latin1. Invalid UTF-8 is escaped byte by byte. */
export function goQuoteBytes(latin1: string): string {
  const parts = latin1.match(UTF8) ?? [];
  const isOther = (part: string): boolean => part.length === 1 && part > '\x7f';
  return `"${parts
    .map((part) => {
      if (isOther(part)) return `\\x${part.charCodeAt(0).toString(16)}`;
      return goQuote(Buffer.from(part, 'latin1').toString('utf8')).slice(1, -1);
    })
    .join('')}"`;
}

const unescapes: ReadonlyMap<string, string> = new Map(
  [...escapes].map(([character, escaped]) => [escaped, character]),
);
const ESCAPE =
  /\\(?:x([\da-fA-F]{2})|([0-3][0-7]{2})|u([\da-fA-F]{4})|U([\da-fA-F]{8})|[abfnrtv\\"])|\\/g;

/** Go's strconv.Unquote, with latin1 input and output. Returns null for invalid input. */
export function goUnquote(quoted: string): string | null {
  const inner = quoted.slice(1, -1);
  if (quoted.startsWith('`')) return inner.replaceAll('\r', '');
  if (inner.includes('\n')) return null;
  // `replace` would hold all matches in memory at once. No escape is shorter than its bytes.
  const bytes = Buffer.allocUnsafe(inner.length);
  let length = 0;
  let from = 0;
  for (const match of inner.matchAll(ESCAPE)) {
    const text = unescaped(match);
    if (text === null) return null;
    length += bytes.write(inner.slice(from, match.index) + text, length, 'latin1');
    from = match.index + match[0].length;
  }
  return bytes.toString('latin1', 0, length) + inner.slice(from);
}

function unescaped([whole, hex, octal, short, long]: RegExpExecArray): string | null {
  if (hex !== undefined) return String.fromCharCode(Number.parseInt(hex, 16));
  if (octal !== undefined) return String.fromCharCode(Number.parseInt(octal, 8));
  const digits = short ?? long;
  if (digits === undefined) return unescapes.get(whole) ?? null;
  const point = Number.parseInt(digits, 16);
  if (point > 0x10ffff || (point >= 0xd800 && point < 0xe000)) return null;
  return Buffer.from(String.fromCodePoint(point), 'utf8').toString('latin1');
}

export type IntegerResult =
  | { readonly kind: 'value'; readonly value: bigint }
  | { readonly kind: 'syntax' }
  | { readonly kind: 'range' };

/** Go's strconv.ParseInt and ParseUint with base 0: 0x, 0o, 0b, leading 0, `_` between digits. */
export function parseInteger(text: string, min: bigint, max: bigint): IntegerResult {
  const signed = min < 0n;
  const match = /^([+-]?)(.*)$/s.exec(text);
  const sign = match?.[1] ?? '';
  const digits = (match?.[2] ?? '').toLowerCase();
  if (sign !== '' && !signed) return { kind: 'syntax' };
  const plain = integerDigits(digits);
  if (plain === null) return { kind: 'syntax' };
  const value = sign === '-' ? -BigInt(plain) : BigInt(plain);
  return value < min || value > max ? { kind: 'range' } : { kind: 'value', value };
}

/** Rewrites a Go integer literal for `BigInt`, or returns null. `_` may follow a base prefix. */
function integerDigits(text: string): string | null {
  if (/^(0|[1-9](_?\d)*)$/.test(text)) return text.replaceAll('_', '');
  if (/^0x(_?[0-9a-f])+$/.test(text)) return text.replaceAll('_', '');
  if (/^0b(_?[01])+$/.test(text)) return text.replaceAll('_', '');
  if (/^0o?(_?[0-7])+$/.test(text)) return `0o${text.replace(/^0o?/, '').replaceAll('_', '')}`;
  return null;
}

const trueTexts: ReadonlySet<string> = new Set(['1', 't', 'T', 'true', 'TRUE', 'True']);
const falseTexts: ReadonlySet<string> = new Set(['0', 'f', 'F', 'false', 'FALSE', 'False']);

/** Parses like Go's strconv.ParseBool. Returns null for invalid input. */
export function parseBool(text: string): boolean | null {
  if (trueTexts.has(text)) return true;
  return falseTexts.has(text) ? false : null;
}

/** Converts to a number, clamped to ±(2^53 − 1). */
export function saturate(value: bigint): number {
  const limit = BigInt(Number.MAX_SAFE_INTEGER);
  if (value > limit) return Number.MAX_SAFE_INTEGER;
  return value < -limit ? -Number.MAX_SAFE_INTEGER : Number(value);
}

/** Returns the error message of Go's time.ParseDuration for text that `parseDuration` rejects. */
export function durationErrorText(text: string): string {
  const unit = /^[+-]?[\d.]+([^\d.]+)/.exec(text)?.[1];
  if (unit !== undefined && !/^(ns|us|µs|μs|ms|s|m|h)$/.test(unit)) {
    return `time: unknown unit ${goQuote(unit)} in duration ${goQuote(text)}`;
  }
  if (/^[+-]?(\d+\.?\d*|\.\d+)$/.test(text))
    return `time: missing unit in duration ${goQuote(text)}`;
  return `time: invalid duration ${goQuote(text)}`;
}

/** Formats a list of strings like Go's %q. */
export function goList(texts: readonly string[]): string {
  return `[${texts.map(goQuote).join(' ')}]`;
}
