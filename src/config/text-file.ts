/** Reads a text file as editors and shells save it: UTF-8 or UTF-16, with or without a BOM. */

import { isUtf8 } from 'node:buffer';
import { closeSync, fstatSync, openSync } from 'node:fs';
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
    if (bytes !== null) return { name, text: decodeText(bytes, name) };
    throw new ValueError(`${name}: the file is larger than the limit of ${bytesMax / MIB} MiB`);
  } finally {
    if (path !== STDIN) closeSync(fd);
  }
}

/** Detects the encoding from the BOM or the zero bytes of the first character, as YAML does. */
export function encodingOf(bytes: Buffer): 'utf-8' | 'utf-16le' | 'utf-16be' | 'utf-32' {
  const start = bytes.toString('hex', 0, 4);
  if (/^(0000feff|fffe0000)/.test(start)) return 'utf-32';
  if (/^(feff|00)/.test(start)) return 'utf-16be';
  return /^(fffe|..00)/.test(start) ? 'utf-16le' : 'utf-8';
}

/** Decodes UTF-8 or UTF-16. Invalid bytes throw, because a legacy code page cannot be guessed. */
function decodeText(bytes: Buffer, name: string): string {
  const encoding = encodingOf(bytes);
  const advice = 'save the file as UTF-8';
  if (encoding === 'utf-32') throw new ValueError(`${name}: UTF-32 is not supported; ${advice}`);
  if (encoding === 'utf-8') {
    if (isUtf8(bytes)) return bytes.toString('utf8').replace(/^\ufeff+/, '');
    throw new ValueError(`${name}: line ${firstInvalidLine(bytes)}: invalid UTF-8; ${advice}`);
  }
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch (cause) {
    throw new ValueError(`${name}: invalid UTF-16; ${advice}`, { cause });
  }
}

function firstInvalidLine(bytes: Buffer): number {
  for (let line = 1, start = 0; ; line++) {
    const end = bytes.indexOf('\n', start);
    if (end < 0 || !isUtf8(bytes.subarray(start, end))) return line;
    start = end + 1;
  }
}

/** The line, counted from 1, that contains the character at `offset`. */
export function lineAt(text: string, offset: number): number {
  const lineBreak = /\r\n?|\n/g;
  let line = 1;
  while (lineBreak.test(text) && lineBreak.lastIndex <= offset) line++;
  return line;
}

/** An error that names the file, the line and the cause. */
export function errorAt({ name, text }: TextFile, offset: number, cause: string): ValueError {
  return new ValueError(`${name}: line ${lineAt(text, offset)}: ${cause}`);
}
