/**
 * Converts a value to and from the editor's text. A textarea turns every CR into LF, so the text
 * must have none.
 */

import { type Bytes, bytesOf, textOf } from './bytes.ts';

export interface Notation {
  readonly name: string;
  readonly write: (value: Bytes) => string;
  readonly read: (text: string) => Bytes;
}

export const CR_MARK = '␍';

const LINES: Notation = {
  name: 'Value',
  write: (value) => textOf(value) ?? '',
  read: bytesOf,
};
const DOS_LINES: Notation = {
  name: 'Value (CRLF line endings)',
  write: (value) => LINES.write(value).replaceAll('\r\n', '\n'),
  read: (text) => bytesOf(text.replaceAll('\n', '\r\n')),
};
const MARKED_LINES: Notation = {
  name: `Value (${CR_MARK} is a carriage return)`,
  write: (value) => LINES.write(value).replaceAll('\r', CR_MARK),
  read: (text) => bytesOf(text.replaceAll(CR_MARK, '\r')),
};
export const BASE64: Notation = {
  name: 'Value (base64)',
  write: (value) => btoa(value),
  read(text) {
    try {
      return atob(text);
    } catch {
      throw new Error('the value is not valid base64');
    }
  },
};

/** Returns the most readable notation that keeps every byte of `value`. */
export function notationOf(value: Bytes): Notation {
  const keepsBytes = ({ read, write }: Notation): boolean => {
    const text = write(value);
    return !text.includes('\r') && read(text) === value;
  };
  return [LINES, DOS_LINES, MARKED_LINES].find(keepsBytes) ?? BASE64;
}
