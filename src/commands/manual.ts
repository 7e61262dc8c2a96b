/** The manual page of a program, in troff's language, from the tables that its help comes from. */

import { SERVER_VERSION } from '../base/version.ts';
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

/** Prints the page, for `man -l -`; `program` is known by the time that it is asked for. */
export function manualCommand(program: () => Program): Command {
  return {
    use: 'manual',
    short: 'Prints the manual page',
    isExtra: true,
    run: ({ out }) => out(manualOf(program())),
  };
}

export function manualOf(program: Program): string {
  const name = nameOf(program);
  const { sharedFlags = [], short } = program;
  return [
    `.TH ${name.toUpperCase()} 1 "" "etcd ${SERVER_VERSION}" "User Commands"`,
    '.SH NAME',
    `${name} \\- ${plain(short.replace(/\.$/, ''))}`,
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

/** Those that do something, in the order of their names. */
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
    `.SS "${plain(commandPath(path).split(' ').slice(1).join(' '))}"`,
    '.nf',
    `.B ${plain(useLine(path))}`,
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
  const head = `\\fB${plain(`${short}--${name}`)}\\fR${value}`;
  return ['.TP', head, plain(`${usage}${defaultOf(flag)}`)];
}

/** As it is written, line by line. */
function textLines(text: string): readonly string[] {
  return ['.nf', ...text.trim().split('\n').map(plain), '.fi'];
}

/** Nothing in it is taken for a request or an escape. */
function plain(text: string): string {
  const escaped = text.replaceAll('\\', '\\e').replaceAll('-', '\\-');
  return /^[.']/.test(escaped) ? `\\&${escaped}` : escaped;
}
