/** Resolves command-line arguments to a command in the tree. */

import { type Command, last, longFlag, nameOf, type Path, shortFlag } from './command.ts';

interface Found {
  readonly path: Path;
  readonly rest: readonly string[];
}

/** Returns the deepest command that `args` name, and `args` without the command names. */
export function find(path: Path, args: readonly string[]): Found {
  const [name] = withoutFlags(args, path);
  const next = name === undefined ? null : child(last(path), name);
  if (next === null || name === undefined) return { path, rest: args };
  const at = positionOf(args, path, name);
  return find([...path, next], [...args.slice(0, at), ...args.slice(at + 1)]);
}

function child(command: Command, name: string): Command | null {
  const { commands = [] } = command;
  const exact = commands.find((one) => nameOf(one) === name);
  if (exact !== undefined) return exact;
  const prefixMatches = commands.filter(
    (one) => one.isExtra !== true && one.needsFullName !== true && nameOf(one).startsWith(name),
  );
  return prefixMatches.length === 1 ? (prefixMatches[0] ?? null) : null;
}

function positionOf(args: readonly string[], path: Path, name: string): number {
  for (let i = 0; i < args.length; i++) {
    const arg = args[i] ?? '';
    if (takesNext(arg, path)) i++;
    else if (arg === name) return i;
  }
  return args.length;
}

/** Returns the non-empty positional arguments before `--`. Assumes unknown flags take a value. */
export function withoutFlags(args: readonly string[], path: Path): readonly string[] {
  const names: string[] = [];
  for (let i = 0; i < args.length; i++) {
    const arg = args[i] ?? '';
    if (arg === '--') break;
    if (takesNext(arg, path)) i++;
    else if (arg !== '' && !arg.startsWith('-')) names.push(arg);
  }
  return names;
}

function takesNext(arg: string, path: Path): boolean {
  if (arg.includes('=')) return false;
  const isLong = arg.startsWith('--') && arg.length > 2;
  if (!isLong && !(arg.length === 2 && arg.startsWith('-') && arg !== '--')) return false;
  const flag = isLong ? longFlag(path, arg.slice(2)) : shortFlag(path, arg.slice(1));
  return flag?.kind !== 'bool';
}
