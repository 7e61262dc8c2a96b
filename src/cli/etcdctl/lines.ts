/** Reads standard input, and splits input lines into arguments. */

import { isUtf8 } from 'node:buffer';
import { readBlocking, readToEnd } from '../../base/read-blocking.ts';
import type { Key } from '../../base/types.ts';
import { keyOf, keyTextOf } from '../../client/kv/pairs.ts';
import { goUnquote } from '../../config/go-text.ts';
import { CommandError, Exit } from '../commands/command.ts';

/** Limit: the size of a value or line on stdin, so `yes | etcdctl put` cannot exhaust memory. */
const INPUT_MIB_MAX = 256;
const INPUT_BYTES_MAX = INPUT_MIB_MAX * 1024 * 1024;

function tooLong(): never {
  throw new CommandError(Exit.INVALID_INPUT, `the input is longer than ${INPUT_MIB_MAX} MiB`);
}

export function inputBytes(): Buffer {
  return readToEnd(0, INPUT_BYTES_MAX) ?? tooLong();
}

/** Yields stdin's lines with their bytes kept as in a word. Like etcd, drops an unterminated one. */
export async function* inputLines(): AsyncGenerator<string, void, undefined> {
  let partialLine = '';
  for await (const chunk of process.stdin.setEncoding('latin1')) {
    const [rest, ...next]: string[] = chunk.split('\n');
    partialLine += rest;
    if (partialLine.length > INPUT_BYTES_MAX) tooLong();
    for (const line of next) {
      yield keyTextOf(partialLine as Key);
      partialLine = line;
    }
  }
}

const WORD = /"(?:[^"\\]|\\.)*"|'[^']*'|[^'"\t\n\f\r ][^\t\n\f\r ]*[^'"\t\n\f\r ]?/g;

/** Splits a line into words, roughly as a shell does. Double-quoted words use Go's escapes. */
export function wordsOf(line: string): readonly string[] {
  return (line.match(WORD) ?? []).map((word) => {
    if (word.startsWith("'")) return word.slice(1, -1);
    if (!word.startsWith('"')) return word;
    const text = goUnquote(keyOf(word));
    if (text === null) throw new CommandError(Exit.INVALID_INPUT, 'bad quoted string');
    return keyTextOf(text as Key);
  });
}

/** Reads one line from stdin, byte by byte, so that the rest is left for the next reader. */
export function readLine(): string {
  const bytes: number[] = [];
  const byte = Buffer.alloc(1);
  while (readBlocking(0, byte) === 1 && byte[0] !== 0x0a) bytes.push(byte[0] ?? 0);
  return inputText(Buffer.from(bytes));
}

/** Decodes input that the API can only take as text, such as a password. */
export function inputText(bytes: Buffer): string {
  if (isUtf8(bytes)) return bytes.toString();
  throw new CommandError(Exit.INVALID_INPUT, 'the input is not valid UTF-8');
}
