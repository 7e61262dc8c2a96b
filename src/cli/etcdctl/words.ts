/**
 * Keeps the bytes of etcdctl's arguments. A word is text in which each byte that is not UTF-8 is a
 * lone surrogate, like a key in the client's results.
 */

import { readFileSync } from 'node:fs';
import { bytesFromKey, type Key } from '../../base/types.ts';
import { keyOf, keyTextOf } from '../../client/kv/pairs.ts';
import { CommandError, ESCAPED_BYTE, Exit } from '../commands/command.ts';

export function bytesOfWord(word: string): Buffer {
  return ESCAPED_BYTE.test(word) ? bytesFromKey(keyOf(word)) : Buffer.from(word);
}

/** The program's arguments. */
export function argumentWords(): readonly string[] {
  const args = process.argv.slice(2);
  return args.map((arg, i) => exact(arg, 'cmdline', (entries) => entries.at(i - args.length)));
}

/** The value of an environment variable, or '' if it is not set. */
export function variableWord(name: string): string {
  const find = (entries: readonly string[]): string | undefined =>
    entries.find((entry) => entry.startsWith(`${name}=`))?.slice(name.length + 1);
  return exact(process.env[name] ?? '', 'environ', find);
}

/**
 * Node replaces bytes that are not UTF-8 with U+FFFD, so text with that character may have lost
 * some. Only Linux still has the original, in a file of /proc/self.
 */
function exact(
  text: string,
  file: 'cmdline' | 'environ',
  find: (entries: readonly string[]) => string | undefined,
): string {
  if (!text.includes('\ufffd')) return text;
  const all = process.platform === 'linux' ? readFileSync(`/proc/self/${file}`, 'latin1') : '';
  const original = (find(all.split('\0').slice(0, -1)) ?? '') as Key;
  const word = keyTextOf(original);
  // npx, npm, pnpm and Yarn run on Node too, so they replace the bytes before they pass them on.
  const mayBeReplaced = 'npm_execpath' in process.env && word.includes('\ufffd');
  // Node's option --title overwrites the arguments.
  if (!mayBeReplaced && bytesFromKey(original).toString() === text) return word;
  throw new CommandError(
    Exit.BAD_ARGS,
    'an argument or variable is not UTF-8 or contains U+FFFD, and its bytes cannot be read here; ' +
      'give it to "etcdctl txn" on standard input, with escapes such as "\\xff"',
  );
}

/** Go's white space: `\s` with U+0085 and without U+FEFF. `\p{White_Space}` would slow the start. */
const SPACE = '(?:[^\\S\\ufeff]|\\x85)';

/** Trims like Go's strings.TrimSpace. */
export function trimSpace(text: string): string {
  return text.replace(new RegExp(`^${SPACE}+|(?<!${SPACE})${SPACE}+$`, 'g'), '');
}
