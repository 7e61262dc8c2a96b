/**
 * What a tree of commands is made of, for programs whose users know etcd's. It knows nothing of
 * what they do and how they are given.
 */

export interface Flag {
  readonly name: string;
  readonly shorthand?: string;
  readonly kind: 'bool' | 'duration' | 'int' | 'string' | 'strings' | 'uint';
  readonly default: string;
  readonly usage: string;
  readonly required?: boolean;
  /** Where it is given, nothing is required. */
  readonly standsAlone?: boolean;
  /** For completion. */
  readonly values?: readonly string[];
  readonly isDirectory?: boolean;
}

export interface Command {
  /** The last part of its name, followed by what it takes. */
  readonly use: string;
  readonly short: string;
  /** Said in its own help instead of `short`. */
  readonly long?: string;
  readonly examples?: string;
  /** etcd's tool has no such command: help does not list it, and only its whole name finds it. */
  readonly isExtra?: boolean;
  /** Help lists it, but only its whole name finds it, so older abbreviations stay unambiguous. */
  readonly needsFullName?: boolean;
  /** The exit code for a wrong flag or argument, where 1 has another meaning. */
  readonly misuseCode?: number;
  /** The heading under which the program lists it. */
  readonly group?: string;
  readonly flags?: readonly Flag[];
  /** Those that the commands below it take as well. */
  readonly sharedFlags?: readonly Flag[];
  readonly commands?: readonly Command[];
  /** The one argument it takes must be among these; absent: `run` looks at them. */
  readonly args?: 'one' | readonly string[];
  /** Absent: it only groups others. */
  readonly run?: (call: Call) => Promise<void> | void;
  /** What its next argument may be, for shells that ask. */
  readonly propose?: (call: Call) => Promise<readonly string[]>;
}

/** The root of a tree. */
export interface Program extends Command {
  /** Headings in their order; the last one has `help`. */
  readonly groups?: readonly string[];
  /** Ends every help, which then lists no flags of the program: a command of its own does. */
  readonly helpEnd?: string;
  /** etcdutl: help is the usage alone, and an error of usage is told once more at the end. */
  readonly isTerse?: boolean;
}

/** What a command is given. Values are as the flags say, checked. */
export interface Call {
  readonly args: readonly string[];
  /** How many of them came before `--`; null without one. */
  readonly dashAt: number | null;
  /** Flags that it has from the commands above it. */
  readonly inherited: readonly Flag[];
  readonly flag: (name: string) => string;
  readonly isSet: (name: string) => boolean;
  /** Whether the flag was among the arguments, with whatever value. */
  readonly isGiven: (name: string) => boolean;
  readonly out: (text: string | Uint8Array) => void;
  readonly err: (text: string) => void;
}

export type Output = Pick<Call, 'out' | 'err'>;

/** A command in its place: the program first. */
export type Path = readonly [Program, ...Command[]];

/** Ends the program with etcd's exit code and its text on stderr; '' where all has been said. */
export class CommandError extends Error {
  override readonly name = 'CommandError';
  readonly exitCode: number;

  constructor(exitCode: number, text: string) {
    super(text);
    this.exitCode = exitCode;
  }
}

export const Exit = {
  ERROR: 1,
  BAD_CONNECTION: 2,
  INVALID_INPUT: 3,
  BAD_FEATURE: 4,
  INTERRUPTED: 5,
  BAD_ARGS: 128,
} as const;

const helpFlag = (name: string): Flag => ({
  name: 'help',
  shorthand: 'h',
  kind: 'bool',
  default: 'false',
  usage: `help for ${name}`,
});

export function nameOf(command: Command): string {
  return command.use.split(' ')[0] ?? '';
}

/** Those that help lists as a command's own. */
export function ownFlags(path: Path): readonly Flag[] {
  const { flags = [], sharedFlags = [], ...command } = last(path);
  return [...flags, ...sharedFlags, helpFlag(nameOf(command))];
}

/** Those that it has from the commands above it, the program's first. */
export function inheritedFlags(path: Path): readonly Flag[] {
  return path.slice(0, -1).flatMap(({ sharedFlags = [] }) => sharedFlags);
}

/** A command looks up dozens of flags. */
const flagsByPath = new WeakMap<Path, readonly Flag[]>();

export function allFlags(path: Path): readonly Flag[] {
  const flags = flagsByPath.get(path) ?? [...ownFlags(path), ...inheritedFlags(path)];
  flagsByPath.set(path, flags);
  return flags;
}

export function last(path: Path): Command {
  return path[path.length - 1] ?? path[0];
}

export function commandPath(path: Path): string {
  return path.map(nameOf).join(' ');
}

export function longFlag(path: Path, name: string): Flag | undefined {
  return allFlags(path).find((flag) => flag.name === name);
}

export function shortFlag(path: Path, letter: string): Flag | undefined {
  return allFlags(path).find(({ shorthand }) => shorthand === letter);
}
