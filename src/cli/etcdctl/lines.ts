/** Reads standard input, and splits input lines into arguments. */

import { readToEnd } from '../../base/read-blocking.ts';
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

/** Yields stdin's lines as latin1, without newlines. Like etcd, drops an unterminated last line. */
export async function* inputLines(): AsyncGenerator<string, void, undefined> {
  let partialLine = '';
  for await (const chunk of process.stdin.setEncoding('latin1')) {
    const [rest, ...next]: string[] = chunk.split('\n');
    partialLine += rest;
    if (partialLine.length > INPUT_BYTES_MAX) tooLong();
    for (const line of next) {
      yield partialLine;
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
    const text = goUnquote(word);
    if (text === null) throw new CommandError(Exit.INVALID_INPUT, 'bad quoted string');
    return text;
  });
}

export function readable(latin1: string): string {
  return Buffer.from(latin1, 'latin1').toString('utf8');
}
