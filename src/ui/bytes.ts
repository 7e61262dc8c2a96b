/**
 * Keys and values as the page holds them: strings with one character per byte. They are ordered as
 * etcd orders bytes, and are base64 by way of `btoa`.
 */

export type Bytes = string;

const TEXT = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const ASCII = /^[\t\n\r -~]*$/;
/** Characters that show nothing, or change how others are shown. */
const UNSEEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u;

export function bytesOf(text: string): Bytes {
  if (ASCII.test(text)) return text;
  let bytes = '';
  for (const byte of new TextEncoder().encode(text)) bytes += String.fromCharCode(byte);
  return bytes;
}

/** `null`: these bytes are no text. */
export function textOf(bytes: Bytes): string | null {
  if (ASCII.test(bytes)) return bytes;
  try {
    const text = TEXT.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
    return /[^\P{Cc}\t\n\r]/u.test(text) ? null : text;
  } catch {
    // What is no UTF-8 is shown as bytes.
    return null;
  }
}

/** On one line, whatever the bytes are: what cannot be read is escaped. */
export function shown(bytes: Bytes): string {
  const text = textOf(bytes);
  if (text !== null && !UNSEEN.test(text)) return text;
  return [...(text ?? bytes)].map((one) => (mustEscape(one, text) ? escaped(one) : one)).join('');
}

function mustEscape(character: string, text: string | null): boolean {
  return text === null ? !/[ -~]/.test(character) : UNSEEN.test(character);
}

function escaped(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  return code < 0x100 ? `\\x${code.toString(16).padStart(2, '0')}` : `\\u{${code.toString(16)}}`;
}

/** From `from` on, up to `to`; like etcd, a `to` of one zero byte means that there is no end. */
export interface Span {
  readonly from: Bytes;
  readonly to: Bytes;
}

const NO_END = '\0';
export const EVERYTHING: Span = { from: NO_END, to: NO_END };

export function spanOf(prefix: Bytes): Span {
  return prefix === '' ? EVERYTHING : { from: prefix, to: behind(prefix) };
}

/** Of one key. */
export function only(key: Bytes): Span {
  return { from: key, to: `${key}\0` };
}

/** Where keys begin that come after all with this prefix. */
export function behind(prefix: Bytes): Bytes {
  for (let end = prefix.length - 1; end >= 0; end--) {
    const last = prefix.charCodeAt(end);
    if (last < 0xff) return prefix.slice(0, end) + String.fromCharCode(last + 1);
  }
  return NO_END;
}

export function isBefore(key: Bytes, to: Bytes): boolean {
  return to === NO_END || key < to;
}

/** The part of each span that lies within another one. */
export function within(spans: readonly Span[], { from, to }: Span): readonly Span[] {
  return spans.flatMap((span) => {
    const begin = span.from > from ? span.from : from;
    const end = isBefore(span.to, to) && span.to !== NO_END ? span.to : to;
    return isBefore(begin, end) ? [{ from: begin, to: end }] : [];
  });
}

/** In order, and none touches another. */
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
