/** Lines that are typed or piped in while a command runs, and how they fall into words. */

import { readToEnd } from '../base/read-blocking.ts';
import { CommandError, Exit } from '../commands/command.ts';
import { goUnquote } from '../config/go-text.ts';

/** Limit: a value or line of standard input. It ends `yes | etcdctl put` before memory does. */
const INPUT_MIB_MAX = 256;
const INPUT_BYTES_MAX = INPUT_MIB_MAX * 1024 * 1024;

function tooLong(): never {
  throw new CommandError(Exit.INVALID_INPUT, `the input is longer than ${INPUT_MIB_MAX} MiB`);
}

/** All of standard input. */
export function inputBytes(): Buffer {
  return readToEnd(0, INPUT_BYTES_MAX) ?? tooLong();
}

/** One character a byte, without their ends. etcd: a last line without an end is none. */
export async function* inputLines(): AsyncGenerator<string, void, undefined> {
  let begun = '';
  for await (const chunk of process.stdin.setEncoding('latin1')) {
    const [rest, ...next]: string[] = chunk.split('\n');
    begun += rest;
    if (begun.length > INPUT_BYTES_MAX) tooLong();
    for (const line of next) {
      yield begun;
      begun = line;
    }
  }
}

const WORD = /"(?:[^"\\]|\\.)*"|'[^']*'|[^'"\t\n\f\r ][^\t\n\f\r ]*[^'"\t\n\f\r ]?/g;

/** As a shell would, more or less; what stands in double quotes has Go's escapes. */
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
