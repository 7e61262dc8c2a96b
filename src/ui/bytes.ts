/**
 * The web UI holds keys and values as strings with one character per byte. Such strings sort in
 * etcd's byte order, and `btoa` converts them to base64.
 */

export type Bytes = string;

const TEXT = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const ASCII = /^[\t\n\r -~]*$/;
/** Matches characters that are invisible or that change how others are rendered. */
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u;
const SHORT_ESCAPES: Readonly<Record<string, string>> = { '\t': '\\t', '\n': '\\n', '\r': '\\r' };

export function bytesOf(text: string): Bytes {
  if (ASCII.test(text)) return text;
  let bytes = '';
  for (const byte of new TextEncoder().encode(text)) bytes += String.fromCharCode(byte);
  return bytes;
}

/** Decodes UTF-8. Returns null if invalid, or for control characters other than tab, CR and LF. */
export function textOf(bytes: Bytes): string | null {
  if (ASCII.test(bytes)) return bytes;
  try {
    const text = TEXT.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
    return /[^\P{Cc}\t\n\r]/u.test(text) ? null : text;
  } catch {
    // Invalid UTF-8 is shown as bytes.
    return null;
  }
}

/** Formats any bytes as a single line, escaping unprintable characters. */
export function shown(bytes: Bytes): string {
  const text = textOf(bytes);
  if (text !== null && !INVISIBLE.test(text)) return text;
  return [...(text ?? bytes)].map((one) => (mustEscape(one, text) ? escaped(one) : one)).join('');
}

/** Like `shown`, for at most the first `max` bytes. It does not cut within a character. */
export function preview(bytes: Bytes, max: number): string {
  if (bytes.length <= max) return shown(bytes);
  return `${shown(bytes.slice(0, max + 1).replace(/[\xc2-\xf4][\x80-\xbf]{0,3}$|.$/s, ''))}…`;
}

function mustEscape(character: string, text: string | null): boolean {
  return text === null ? !/[ -~]/.test(character) : INVISIBLE.test(character);
}

function escaped(character: string): string {
  const short = SHORT_ESCAPES[character];
  if (short !== undefined) return short;
  const code = character.codePointAt(0) ?? 0;
  return code < 0x100 ? `\\x${code.toString(16).padStart(2, '0')}` : `\\u{${code.toString(16)}}`;
}

/** The key range [from, to). As in etcd, a `to` of one zero byte means no upper bound. */
export interface Span {
  readonly from: Bytes;
  readonly to: Bytes;
}

const NO_END = '\0';
export const EVERYTHING: Span = { from: NO_END, to: NO_END };

export function spanOf(prefix: Bytes): Span {
  return prefix === '' ? EVERYTHING : { from: prefix, to: prefixEnd(prefix) };
}

/** Returns the range that contains only `key`. */
export function only(key: Bytes): Span {
  return { from: key, to: `${key}\0` };
}

/** Returns the range end for `prefix`: the first key after all keys with that prefix. */
export function prefixEnd(prefix: Bytes): Bytes {
  for (let end = prefix.length - 1; end >= 0; end--) {
    const last = prefix.charCodeAt(end);
    if (last < 0xff) return prefix.slice(0, end) + String.fromCharCode(last + 1);
  }
  return NO_END;
}

export function isBefore(key: Bytes, to: Bytes): boolean {
  return to === NO_END || key < to;
}

/** Intersects each of `spans` with the given range, and drops empty results. */
export function within(spans: readonly Span[], { from, to }: Span): readonly Span[] {
  return spans.flatMap((span) => {
    const begin = span.from > from ? span.from : from;
    const end = isBefore(span.to, to) && span.to !== NO_END ? span.to : to;
    return isBefore(begin, end) ? [{ from: begin, to: end }] : [];
  });
}

/** Sorts the spans and merges those that overlap or touch. */
export function merged(spans: readonly Span[]): readonly Span[] {
  const result: Span[] = [];
  for (const span of [...spans].sort((a, b) => (a.from < b.from ? -1 : a.from > b.from ? 1 : 0))) {
    const last = result.at(-1);
    if (last === undefined || (last.to !== NO_END && span.from > last.to)) {
      result.push(span);
    } else if (isBefore(last.to, span.to) && last.to !== NO_END) {
      result[result.length - 1] = { from: last.from, to: span.to };
    }
  }
  return result;
}
