/** Formats a command's help and usage text as etcd's tools do. */

import { goQuote } from '../../config/go-text.ts';
import {
  type Command,
  commandPath,
  type Flag,
  inheritedFlags,
  last,
  longFlag,
  nameOf,
  ownFlags,
  type Path,
} from './command.ts';

const NAME_COLUMNS_MIN = 11;
const FLAG_GAP = 3;

/** Returns the output of --help and of the `help` command. */
export function helpOf(path: Path): string {
  const [{ isTerse = false, helpFooter = '' }] = path;
  const { long, short } = last(path);
  const text = isTerse ? '' : `${(long ?? short).trimEnd()}\n\n`;
  return `${text}${usageOf(path)}${helpFooter}`;
}

/** Returns a command's usage text. `flags` overrides what is listed under "Flags:". */
export function usageOf(path: Path, flags: readonly Flag[] = ownFlags(path)): string {
  const { run, examples, commands: all = [] } = last(path);
  const commands = all.filter(({ isExtra, group }) => isExtra !== true || group !== undefined);
  const [{ helpFooter }] = path;
  const name = commandPath(path);
  let text = 'Usage:\n';
  if (run !== undefined) text += `  ${useLine(path)}\n`;
  if (commands.length > 0) text += `  ${name} [command]\n`;
  if (examples !== undefined) text += `\nExamples:\n${examples}\n`;
  if (commands.length > 0) text += commandLists(path, commands);
  const isHidden = path.length === 1 && helpFooter !== undefined;
  if (!isHidden) text += `\nFlags:\n${flagLines(flags.filter((flag) => !flag.isHidden))}`;
  // A command's own flag hides an inherited flag of the same name.
  const inherited = inheritedFlags(path).filter((flag) => longFlag(path, flag.name) === flag);
  const shown = inherited.filter((flag) => helpFooter === undefined || !isOf(path[0], flag));
  if (shown.length > 0) text += `\nGlobal Flags:\n${flagLines(shown)}`;
  if (commands.length > 0) {
    text += `\nUse "${name} [command] --help" for more information about a command.\n`;
  }
  return text;
}

function isOf({ sharedFlags = [] }: Command, flag: Flag): boolean {
  return sharedFlags.includes(flag);
}

export function useLine(path: Path): string {
  const { use, args } = last(path);
  const parents = path.slice(0, -1).map(nameOf);
  // As in etcd, a command with a fixed list of valid arguments omits "[flags]".
  const flags = Array.isArray(args) || use.includes('[flags]') ? '' : ' [flags]';
  return `${[...parents, use].join(' ')}${flags}`;
}

function commandLists(path: Path, commands: readonly Command[]): string {
  const groups = path.length === 1 ? path[0].groups : undefined;
  const columns = Math.max(NAME_COLUMNS_MIN, ...commands.map((one) => nameOf(one).length));
  const lines = (listed: readonly Command[]): string =>
    sorted(listed, nameOf)
      .map((command) => `  ${nameOf(command).padEnd(columns)} ${command.short}\n`)
      .join('');
  if (groups === undefined) return `\nAvailable Commands:\n${lines(commands)}`;
  return groups
    .map((title) => `\n${title}\n${lines(commands.filter(({ group }) => group === title))}`)
    .join('');
}

export function flagLines(flags: readonly Flag[]): string {
  const heads = new Map(flags.map((flag) => [flag, headOf(flag)]));
  const columns = Math.max(...[...heads.values()].map((head) => head.length)) + FLAG_GAP;
  return sorted(flags, ({ name }) => name)
    .map((flag) => `${heads.get(flag)?.padEnd(columns)}${flag.usage}${defaultOf(flag)}\n`)
    .join('');
}

function headOf({ name, shorthand, kind }: Flag): string {
  const short = shorthand === undefined ? '    ' : `-${shorthand}, `;
  return `  ${short}--${name}${kind === 'bool' ? '' : ` ${kind}`}`;
}

export function defaultOf({ kind, default: value }: Flag): string {
  if (value === '' || value === 'false' || (value === '0' && kind !== 'string')) return '';
  if (kind === 'strings') return ` (default [${value}])`;
  return ` (default ${kind === 'string' ? goQuote(value) : value})`;
}

function sorted<T>(items: readonly T[], key: (item: T) => string): readonly T[] {
  return items.toSorted((a, b) => (key(a) < key(b) ? -1 : 1));
}
