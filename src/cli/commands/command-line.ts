/**
 * Parses and dispatches a command line as etcd's tools do: flags may appear anywhere, a command may
 * be abbreviated to any unambiguous prefix, and usage errors have the same messages.
 */

import { errorMessage, firstError } from '../../base/errors.ts';
import { suggestFlag } from '../../base/spelling.ts';
import {
  durationErrorText,
  goQuote,
  type IntegerResult,
  parseBool,
  parseInteger,
} from '../../config/go-text.ts';
import { parseDuration } from '../../go-forms/duration.ts';
import {
  allFlags,
  type Call,
  type Command,
  CommandError,
  commandPath,
  ESCAPED_BYTE,
  Exit,
  type Flag,
  inheritedFlags,
  last,
  longFlag,
  nameOf,
  type Output,
  type Path,
  type Program,
  shortFlag,
} from './command.ts';
import { completionOf } from './completion.ts';
import { find, withoutFlags } from './find.ts';
import { suggestions } from './suggestions.ts';
import { helpOf, usageOf } from './usage.ts';

/** A successfully parsed command line. */
interface ParsedCommand {
  readonly path: Path;
  readonly call: Omit<Call, keyof Output>;
}

/** A usage error, and the usage text to print after it. */
interface UsageError {
  readonly problem: string;
  readonly usage: string;
}

/** Runs the command that `args` select, and resolves with the exit code. */
export async function execute(
  tree: Program,
  args: readonly string[],
  output: Output,
): Promise<number> {
  const program = withHelp(tree);
  const completions = await completionOf(program, args, (words) => {
    const invocation = readCommand(program, words);
    return 'problem' in invocation ? null : invocation.call;
  });
  if (completions !== null) {
    output.out(completions);
    return 0;
  }
  const invocation = readCommand(program, args);
  if ('problem' in invocation) {
    const { problem, usage } = invocation;
    const again = program.isTerse === true ? `Error: ${problem}\n` : '';
    output.err(`Error: ${problem}\n${usage}${again}`);
    return last(find([program], args).path).usageExitCode ?? Exit.ERROR;
  }
  const { path, call } = invocation;
  const { run } = last(path);
  if (call.isSet('help') || run === undefined) {
    output.out(helpOf(path));
    return 0;
  }
  try {
    await run({ ...call, ...output });
    return 0;
  } catch (error) {
    const text = errorMessage(error);
    const hint = program.hints?.find(([pattern]) => pattern.test(text));
    if (hint !== undefined) output.err(`Hint: ${hint[1]}\n`);
    if (text !== '') output.err(`Error: ${text}\n`);
    const first = firstError(error);
    return first instanceof CommandError ? first.exitCode : Exit.ERROR;
  }
}

export function readCommand(program: Program, args: readonly string[]): ParsedCommand | UsageError {
  const { path, rest } = find([program], args);
  const [unknown] = withoutFlags(rest, path);
  if (unknown !== undefined && hasCommands(path)) return unknownCommand(path, unknown);
  const usageError = (problem: string): UsageError => ({ problem, usage: `${usageOf(path)}\n` });
  const parsed = parse(path, rest);
  if (typeof parsed === 'string') return usageError(parsed);
  const { values, positional } = parsed;
  // Check for an unknown subcommand again: `withoutFlags` skips empty words and those after `--`.
  const [stray] = positional;
  if (stray !== undefined && hasCommands(path)) return unknownCommand(path, stray);
  const binary = bytesProblem(path, parsed);
  if (binary !== null) return { problem: binary, usage: '' };
  const call = callOf(path, parsed);
  if (call.isSet('help') || last(path).run === undefined) return { path, call };
  const problem = argsProblem(path, positional) ?? requiredProblem(path, values);
  return problem === null ? { path, call } : usageError(problem);
}

function hasCommands(path: Path): boolean {
  return last(path).commands !== undefined;
}

function unknownCommand(path: Path, word: string): UsageError {
  const name = commandPath(path);
  const problem = `unknown command ${goQuote(word)} for "${name}"${suggestions(word, last(path))}`;
  return { problem, usage: `Run '${name} --help' for usage.\n` };
}

function callOf(path: Path, { values, positional: args, dashAt }: Parsed): ParsedCommand['call'] {
  const flag = (name: string): string => {
    const given = values.get(name);
    if (given === undefined) return defaultOf(longFlag(path, name));
    return longFlag(path, name)?.kind === 'strings' ? given.join() : (given.at(-1) ?? '');
  };
  return {
    args,
    dashAt,
    inherited: inheritedFlags(path),
    flag,
    every: (name) => values.get(name) ?? [],
    isSet: (name) => flag(name) === 'true',
    isGiven: (name) => values.has(name),
  };
}

function defaultOf(flag: Flag | undefined): string {
  const read = flag === undefined ? { problem: '' } : readValue(flag, flag.default);
  return 'value' in read ? read.value : '';
}

function withHelp(tree: Program): Program {
  const help: Command = {
    use: 'help [command]',
    short: 'Help about any command',
    long:
      'Help provides help for any command in the application.\n' +
      `Simply type ${nameOf(tree)} help [path to command] for full details.`,
    ...(tree.groups === undefined ? {} : { group: tree.groups.at(-1) ?? '' }),
    run({ args, out, err }) {
      const { path, rest } = find([root], args);
      if (!hasCommands(path) || withoutFlags(rest, path).length === 0) {
        out(helpOf(path));
        return;
      }
      err(`Unknown help topic [${args.map((arg) => `\`${arg}\``).join(' ')}]\n`);
      // After an unknown help topic, etcd's usage text omits the --help flag.
      err(usageOf([root], root.sharedFlags ?? []));
      throw new CommandError(Exit.ERROR, '');
    },
  };
  const root: Program = { ...tree, commands: [...(tree.commands ?? []), help] };
  return root;
}

interface Parsed {
  readonly values: ReadonlyMap<string, readonly string[]>;
  readonly positional: readonly string[];
  readonly dashAt: number | null;
}

/** Splits `args` into flag values and positional arguments, or returns an error message. */
function parse(path: Path, args: readonly string[]): Parsed | string {
  const values = new Map<string, string[]>();
  const positional: string[] = [];
  const rest = [...args];
  let dashAt: number | null = null;
  for (let arg = rest.shift(); arg !== undefined; arg = rest.shift()) {
    if (arg === '--') {
      dashAt = positional.length;
      positional.push(...rest);
      break;
    }
    if (!arg.startsWith('-') || arg === '-') {
      positional.push(arg);
      continue;
    }
    const problem = arg.startsWith('--')
      ? parseLong(path, arg, rest, values)
      : parseShort(path, arg, rest, values);
    if (problem !== null) return problem;
  }
  return { values, positional, dashAt };
}

function parseLong(
  path: Path,
  arg: string,
  rest: string[],
  values: Map<string, string[]>,
): string | null {
  const [name = '', ...parts] = arg.slice(2).split('=');
  if (name === '' || name.startsWith('-')) return `bad flag syntax: ${arg}`;
  const flag = longFlag(path, name);
  if (flag === undefined) {
    const known = path[0].suggestsFlags === true ? allFlags(path).map((each) => each.name) : [];
    return `unknown flag: --${name}${suggestFlag(name, known)}`;
  }
  const given = arg.includes('=') ? parts.join('=') : undefined;
  const value = given ?? flag.implied ?? (flag.kind === 'bool' ? 'true' : rest.shift());
  if (value === undefined) return `flag needs an argument: --${name}`;
  return set(flag, value, values);
}

function parseShort(
  path: Path,
  arg: string,
  rest: string[],
  values: Map<string, string[]>,
): string | null {
  for (let letters = arg.slice(1); letters !== '';) {
    const letter = letters[0] ?? '';
    const flag = shortFlag(path, letter);
    if (flag === undefined) return `unknown shorthand flag: ${goRune(letter)} in -${letters}`;
    const tail = letters.slice(1);
    if (flag.kind === 'bool' && !tail.startsWith('=')) {
      set(flag, 'true', values);
      letters = tail;
      continue;
    }
    const value = tail === '' ? rest.shift() : tail.length > 1 ? tail.replace(/^=/, '') : tail;
    if (value === undefined) return `flag needs an argument: ${goRune(letter)} in -${letters}`;
    return set(flag, value, values);
  }
  return null;
}

/** Quotes a character like Go's %q, but without escapes. */
function goRune(letter: string): string {
  return `'${letter}'`;
}

function set(flag: Flag, text: string, values: Map<string, string[]>): string | null {
  const read = readValue(flag, text);
  if ('problem' in read) {
    const short = flag.shorthand === undefined ? '' : `-${flag.shorthand}, `;
    const place = goQuote(`${short}--${flag.name}`);
    return `invalid argument ${goQuote(text)} for ${place} flag: ${read.problem}`;
  }
  values.getOrInsert(flag.name, []).push(read.value);
  return null;
}

type ParsedValue = { readonly value: string } | { readonly problem: string };

const INT64_MAX = (1n << 63n) - 1n;
const UINT64_MAX = (1n << 64n) - 1n;

/** Validates and normalizes a flag value: integers to decimal, durations to milliseconds. */
export function readValue({ kind }: Flag, text: string): ParsedValue {
  switch (kind) {
    case 'string':
    case 'strings':
      return { value: text };
    case 'bool': {
      const value = parseBool(text);
      if (value !== null) return { value: String(value) };
      return { problem: `strconv.ParseBool: parsing ${goQuote(text)}: invalid syntax` };
    }
    case 'duration': {
      const value = parseDuration(text);
      return value === null ? { problem: durationErrorText(text) } : { value: String(value) };
    }
    case 'int':
      return integerValue('ParseInt', text, parseInteger(text, -INT64_MAX - 1n, INT64_MAX));
    case 'uint':
      return integerValue('ParseUint', text, parseInteger(text, 0n, UINT64_MAX));
  }
}

function integerValue(parser: string, text: string, result: IntegerResult): ParsedValue {
  if (result.kind === 'value') return { value: String(result.value) };
  const what = result.kind === 'range' ? 'value out of range' : 'invalid syntax';
  return { problem: `strconv.${parser}: parsing ${goQuote(text)}: ${what}` };
}

function argsProblem(path: Path, args: readonly string[]): string | null {
  const { args: allowed } = last(path);
  if (allowed === undefined) return null;
  if (args.length !== 1) return `accepts 1 arg(s), received ${args.length}`;
  if (allowed === 'one' || allowed.includes(args[0] ?? '')) return null;
  return `invalid argument ${goQuote(args[0] ?? '')} for ${goQuote(commandPath(path))}`;
}

/** Refuses bytes where Node would replace them: in names, passwords, paths and programs. */
function bytesProblem(path: Path, { values, positional: args, dashAt }: Parsed): string | null {
  for (const [i, arg] of args.entries()) {
    if (!ESCAPED_BYTE.test(arg) || last(path).takesBytes?.(i, { args, dashAt })) continue;
    return `argument ${i + 1} of "${commandPath(path)}" is not valid UTF-8`;
  }
  for (const [name, given] of values) {
    if (!ESCAPED_BYTE.test(given.join()) || longFlag(path, name)?.takesBytes) continue;
    return `the value of --${name} is not valid UTF-8`;
  }
  return null;
}

function requiredProblem(path: Path, values: Parsed['values']): string | null {
  const flags = allFlags(path);
  if (flags.some(({ name, waivesRequired }) => waivesRequired === true && values.has(name)))
    return null;
  const missing = flags
    .filter(({ name, required }) => required === true && !values.has(name))
    .map(({ name }) => goQuote(name));
  return missing.length === 0 ? null : `required flag(s) ${missing.join(', ')} not set`;
}
