/** Types and helpers for declaring a tree of commands in the style of etcd's tools. */

export interface Flag {
  readonly name: string;
  readonly shorthand?: string;
  readonly kind: 'bool' | 'duration' | 'int' | 'string' | 'strings' | 'uint';
  readonly default: string;
  readonly usage: string;
  readonly required?: boolean;
  /** If this flag is given, the command's required flags may be omitted. */
  readonly waivesRequired?: boolean;
  /** The values that shell completion offers. */
  readonly values?: readonly string[];
  readonly isDirectory?: boolean;
  /** The value if the flag is given without `=`. It then never takes the next word. */
  readonly implied?: string;
  /** Help does not list the flag. */
  readonly isHidden?: boolean;
  /** The value is part of a key, so it need not be UTF-8. */
  readonly takesBytes?: boolean;
}

export interface Command {
  /** The usage line: the command's own name, followed by its arguments. */
  readonly use: string;
  readonly short: string;
  /** The full description, which the command's own help shows instead of the summary `short`. */
  readonly long?: string;
  readonly examples?: string;
  /**
   * Whether etcd's tool lacks this command. Such a command cannot be abbreviated, and help lists it
   * only if it has a `group`.
   */
  readonly isExtra?: boolean;
  /** The command is listed but cannot be abbreviated, so existing abbreviations stay unique. */
  readonly needsFullName?: boolean;
  /** Overrides exit code 1 for usage errors, in commands where 1 means that a check failed. */
  readonly usageExitCode?: number;
  /** The heading under which the program's help lists the command. */
  readonly group?: string;
  readonly flags?: readonly Flag[];
  /** Flags that subcommands inherit. */
  readonly sharedFlags?: readonly Flag[];
  readonly commands?: readonly Command[];
  /**
   * Makes the command require exactly one argument: any value for 'one', or else a value from the
   * list. Without this field, `run` must validate the arguments itself.
   */
  readonly args?: 'one' | readonly string[];
  /** Whether an argument is a key or value, which need not be UTF-8. Any other must be. */
  readonly takesBytes?: (index: number, call: Pick<Call, 'args' | 'dashAt'>) => boolean;
  /** Executes the command. It is absent if the command only groups subcommands. */
  readonly run?: (call: Call) => Promise<void> | void;
  /** Returns shell completions for the last argument of `call`. */
  readonly complete?: (call: Call) => Promise<readonly string[]>;
}

/** The root of a command tree. */
export interface Program extends Command {
  /** The help headings, in order. The `help` command is listed under the last one. */
  readonly groups?: readonly string[];
  /**
   * A footer for every help text. If it is set, help omits the global flags, so the footer should
   * name the command that lists them.
   */
  readonly helpFooter?: string;
  /** etcdutl's style: help has no description, and a usage error is repeated after the usage. */
  readonly isTerse?: boolean;
  /**
   * Whether the error for an unknown flag suggests a similar one. It is off in the tools that etcd
   * has too, because their errors must match etcd's.
   */
  readonly suggestsFlags?: boolean;
  readonly hints?: Hints;
}

/** Hints for the error messages that match a pattern. A hint is printed before its error. */
export type Hints = readonly (readonly [error: RegExp, hint: string])[];

/** One invocation of a command: its arguments, validated flag values and output streams. */
export interface Call {
  readonly args: readonly string[];
  /** The number of `args` before `--`, or null if there is no `--`. */
  readonly dashAt: number | null;
  /** The flags inherited from parent commands. */
  readonly inherited: readonly Flag[];
  readonly flag: (name: string) => string;
  /** Each value of a flag that may be repeated. */
  readonly every: (name: string) => readonly string[];
  readonly isSet: (name: string) => boolean;
  /** Whether the user set the flag explicitly, to any value. */
  readonly isGiven: (name: string) => boolean;
  readonly out: (text: string | Uint8Array) => void;
  readonly err: (text: string) => void;
}

/** A lone surrogate in an argument stands for a byte that is not UTF-8. */
export const ESCAPED_BYTE = /[\udc80-\udcff]/u;

export type Output = Pick<Call, 'out' | 'err'>;

/** The chain of commands from the root program to a subcommand. */
export type Path = readonly [Program, ...Command[]];

/** Makes the program exit with `exitCode`. The message is printed on stderr unless it is empty. */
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

/** Returns the flags that the command itself declares, plus --help. */
export function ownFlags(path: Path): readonly Flag[] {
  const { flags = [], sharedFlags = [], ...command } = last(path);
  return [...flags, ...sharedFlags, helpFlag(nameOf(command))];
}

/** Returns the flags inherited from parent commands, starting with the root's. */
export function inheritedFlags(path: Path): readonly Flag[] {
  return path.slice(0, -1).flatMap(({ sharedFlags = [] }) => sharedFlags);
}

/** Caches `allFlags`, because a command does dozens of flag lookups. */
const flagsByPath = new WeakMap<Path, readonly Flag[]>();

export function allFlags(path: Path): readonly Flag[] {
  return flagsByPath.getOrInsertComputed(path, () => [...ownFlags(path), ...inheritedFlags(path)]);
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
