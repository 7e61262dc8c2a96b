/** Generates a program's man page in troff from its command tree. */

import { SERVER_VERSION } from '../../base/version.ts';
import {
  type Command,
  commandPath,
  type Flag,
  last,
  nameOf,
  type Path,
  type Program,
} from './command.ts';
import { defaultOf, useLine } from './usage.ts';

/**
 * Builds the `manual` command, which prints the man page for `man -l -`. `program` is a function
 * because the program contains this command.
 */
export function manualCommand(program: () => Program): Command {
  return {
    use: 'manual',
    short: 'Prints the manual page',
    isExtra: true,
    run: ({ out }) => out(manualOf(program())),
  };
}

function manualOf(program: Program): string {
  const name = nameOf(program);
  const { sharedFlags = [], short } = program;
  return [
    `.TH ${name.toUpperCase()} 1 "" "etcd ${SERVER_VERSION}" "User Commands"`,
    '.SH NAME',
    `${name} \\- ${escapeTroff(short.replace(/\.$/, ''))}`,
    '.SH SYNOPSIS',
    `.B ${name}`,
    '.RI [ options ] " command " [ arguments ]',
    '.SH OPTIONS',
    'These options apply to all commands.',
    ...sharedFlags.flatMap(flagLines),
    '.SH COMMANDS',
    ...commandsOf([program]).flatMap(commandLines),
    '',
  ].join('\n');
}

/** Returns the runnable commands at and below `path`, sorted by name. */
function commandsOf(path: Path): readonly Path[] {
  const { commands = [], run } = last(path);
  const below = [...commands]
    .sort((a, b) => (nameOf(a) < nameOf(b) ? -1 : 1))
    .flatMap((command) => commandsOf([...path, command]));
  return run === undefined ? below : [path, ...below];
}

function commandLines(path: Path): readonly string[] {
  const { short, long = short, examples, flags = [] } = last(path);
  const shared = path.slice(1).flatMap(({ sharedFlags = [] }) => sharedFlags);
  return [
    `.SS "${escapeTroff(commandPath(path).split(' ').slice(1).join(' '))}"`,
    '.nf',
    `.B ${escapeTroff(useLine(path))}`,
    '.fi',
    '.PP',
    ...textLines(long),
    ...[...flags, ...shared].flatMap(flagLines),
    ...(examples === undefined ? [] : ['.PP', ...textLines(examples)]),
  ];
}

function flagLines(flag: Flag): readonly string[] {
  const { name, shorthand, kind, usage } = flag;
  const short = shorthand === undefined ? '' : `-${shorthand}, `;
  const value = kind === 'bool' ? '' : ` \\fI${kind}\\fR`;
  const head = `\\fB${escapeTroff(`${short}--${name}`)}\\fR${value}`;
  return ['.TP', head, escapeTroff(`${usage}${defaultOf(flag)}`)];
}

/** Renders `text` with its line breaks preserved. */
function textLines(text: string): readonly string[] {
  return ['.nf', ...text.trim().split('\n').map(escapeTroff), '.fi'];
}

/** Escapes `text` so that troff reads no part of it as a request or an escape sequence. */
function escapeTroff(text: string): string {
  const escaped = text.replaceAll('\\', '\\e').replaceAll('-', '\\-');
  return /^[.']/.test(escaped) ? `\\&${escaped}` : escaped;
}
