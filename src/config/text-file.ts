/** Reads a text file in UTF-8, or in UTF-16 with a BOM. */

import { isUtf8 } from 'node:buffer';
import { closeSync, fstatSync, openSync } from 'node:fs';
import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js';
import { readToEnd } from '../base/read-blocking.ts';
import { ValueError } from '../base/value-error.ts';

export const MIB = 1024 * 1024;
export const STDIN = 0;

/** A file's content, and the name under which errors report it. */
export interface TextFile {
  readonly name: string;
  readonly text: string;
}

/**
 * Reads a file or stdin as text. Throws a `ValueError` if it exceeds `bytesMax` or is not text.
 * Errors of node:fs pass through.
 */
export function readTextFile(path: string | typeof STDIN, bytesMax: number): TextFile {
  const name = path === STDIN ? 'standard input' : path;
  const fd = path === STDIN ? path : openSync(path, 'r');
  try {
    // `fstat` reports no size for a pipe, so `readToEnd` enforces the limit while it reads.
    const bytes = fstatSync(fd).size > bytesMax ? null : readToEnd(fd, bytesMax);
    if (bytes !== null) return decode(bytes, name);
    throw new ValueError(`${name}: the file is larger than the limit of ${bytesMax / MIB} MiB`);
  } finally {
    if (path !== STDIN) closeSync(fd);
  }
}

/** Uses the Encoding Standard's "decode", which follows a BOM and otherwise assumes UTF-8. */
function decode(bytes: Buffer, name: string): TextFile {
  // Some of the parsers do not take a lone CR for a line break.
  const file = { name, text: legacyHookDecode(bytes).replace(/\r(?!\n)/g, '\n') };
  // Invalid bytes have become U+FFFD, and other Unicode encodings show as NUL characters.
  const invalid = file.text.search(isUtf8(bytes) ? /\0/ : /[\0\ufffd]/);
  if (invalid < 0) return file;
  throw errorAt(file, invalid, 'invalid UTF-8; save the file as UTF-8');
}

/** The line, counted from 1, that contains the character at `offset`. */
export function lineAt(text: string, offset: number): number {
  const lineBreak = /\n/g;
  let line = 1;
  while (lineBreak.test(text) && lineBreak.lastIndex <= offset) line++;
  return line;
}

/** An error that names the file, the line and the cause. */
export function errorAt({ name, text }: TextFile, offset: number, cause: string): ValueError {
  return new ValueError(`${name}: line ${lineAt(text, offset)}: ${cause}`);
}
