/**
 * Shell completion. The shell script passes the words typed so far to `__complete`, which prints
 * one candidate per line, with a tab before its description. The last line is a colon and a
 * directive: also offer files (0), directories (16), nothing else (4), or nothing else and append
 * no space (6).
 */

import {
  allFlags,
  type Call,
  type Command,
  type Flag,
  inheritedFlags,
  last,
  longFlag,
  nameOf,
  type Output,
  ownFlags,
  type Path,
  type Program,
} from './command.ts';
import { find, withoutFlags } from './find.ts';

const Directive = { FILES: 0, NO_FILES: 4, NO_SPACE: 6, DIRECTORIES: 16 } as const;

/** Parses the words before the one being completed. Returns null on a usage error. */
type ReadWords = (words: readonly string[]) => Omit<Call, keyof Output> | null;

/** Returns the output for a completion request, or null if `args` are not such a request. */
export async function completionOf(
  program: Program,
  args: readonly string[],
  read: ReadWords,
): Promise<string | null> {
  const [name, ...words] = args;
  if (words.length === 0 || (name !== '__complete' && name !== '__completeNoDesc')) return null;
  const before = words.slice(0, -1);
  const toComplete = words.at(-1) ?? '';
  const { candidates, directive } =
    (await completeArgument(program, before, toComplete, read)) ??
    propose([program], before, toComplete);
  const lines = candidates.map(([word, description]) =>
    description === '' || name === '__completeNoDesc' ? word : `${word}\t${description}`,
  );
  return [...lines, `:${directive}`].map((line) => `${line}\n`).join('');
}

interface Completions {
  readonly candidates: readonly (readonly [string, string])[];
  readonly directive: number;
}

/** Returns candidates from the command's `complete` hook, or null if no hook applies. */
async function completeArgument(
  program: Program,
  words: readonly string[],
  toComplete: string,
  read: ReadWords,
): Promise<Completions | null> {
  const { path } = find([program], words);
  const { complete: ask } = last(path);
  if (ask === undefined || toComplete.startsWith('-')) return null;
  if (flagAwaitingValue(path, words.at(-1) ?? '', toComplete) !== null) return null;
  const call = read(words);
  if (call === null) return null;
  const found = await ask({ ...call, args: [...call.args, toComplete], out() {}, err() {} });
  const candidates = found.map((word): readonly [string, string] => [word, '']);
  return { candidates, directive: Directive.NO_SPACE };
}

function propose(root: Path, words: readonly string[], toComplete: string): Completions {
  const { path, rest } = find(root, words);
  const command = last(path);
  const isUnknown = path.length === 1 && withoutFlags(rest, path).length > 0;
  if (isUnknown) return { candidates: [], directive: Directive.FILES };
  const flag = flagAwaitingValue(path, words.at(-1) ?? '', toComplete);
  if (flag !== null) return valuesOf(flag);
  const starting = (list: readonly (readonly [string, string])[]) =>
    list.filter(([word]) => word.startsWith(toComplete));
  if (toComplete.startsWith('-')) {
    const flags = [...namesOf(inheritedFlags(path)), ...namesOf(ownFlags(path))];
    return { candidates: starting(flags), directive: Directive.NO_FILES };
  }
  const { commands = [] } = command;
  const isNone = commands.length === 0 && !Array.isArray(command.args);
  if (isNone) return { candidates: [], directive: Directive.FILES };
  const names = commands
    .map((one): readonly [string, string] => [nameOf(one), one.short])
    .sort(([a], [b]) => (a < b ? -1 : 1));
  const allowed: readonly string[] = Array.isArray(command.args) ? command.args : [];
  const args = allowed.map((word): readonly [string, string] => [word, '']);
  return { candidates: starting([...names, ...args]), directive: Directive.NO_FILES };
}

/** Returns the flag whose value is being completed, if any. */
function flagAwaitingValue(path: Path, before: string, toComplete: string): Flag | null {
  const inOne = /^--([^=]+)=/.exec(toComplete)?.[1];
  if (inOne !== undefined) return longFlag(path, inOne) ?? null;
  if (toComplete.startsWith('-') || before.includes('=')) return null;
  const flag = allFlags(path).find(
    ({ name, shorthand }) =>
      before === `--${name}` || (shorthand !== undefined && before === `-${shorthand}`),
  );
  return flag === undefined || flag.kind === 'bool' ? null : flag;
}

function valuesOf({ values = [], isDirectory = false }: Flag): Completions {
  return {
    candidates: values.map((value): readonly [string, string] => [value, '']),
    directive: isDirectory ? Directive.DIRECTORIES : Directive.FILES,
  };
}

function namesOf(flags: readonly Flag[]): readonly (readonly [string, string])[] {
  return [...flags]
    .sort((a, b) => (a.name < b.name ? -1 : 1))
    .flatMap(({ name, shorthand, usage }): (readonly [string, string])[] => {
      const long: readonly [string, string] = [`--${name}`, usage];
      return shorthand === undefined ? [long] : [long, [`-${shorthand}`, usage]];
    });
}

const bash = (name: string): string => `# bash completion for ${name}
_${name}() {
  local word="\${COMP_WORDS[COMP_CWORD]}" line directive=0
  COMPREPLY=()
  while IFS= read -r line; do
    case "$line" in
      :*) directive="\${line#:}" ;;
      "$word"*) COMPREPLY+=("\${line%%$'\\t'*}") ;;
    esac
  done < <("\${COMP_WORDS[0]}" __complete "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
  case "$directive" in
    0) compopt -o default ;;
    6) compopt -o nospace ;;
    16) compopt -o dirnames ;;
  esac
}
complete -F _${name} ${name}
`;

const zsh = (name: string): string => `#compdef ${name}
_${name}() {
  local line directive=0
  local -a found
  while IFS= read -r line; do
    case "$line" in
      :*) directive="\${line#:}" ;;
      *) found+=("\${\${line//:/\\\\:}/$'\\t'/:}") ;;
    esac
  done < <("\${words[1]}" __complete "\${(@)words[2,CURRENT]}" 2>/dev/null)
  local -a ending
  [[ $directive = 6 ]] && ending=(-S '')
  (( \${#found} )) && _describe ${name} found $ending
  case "$directive" in
    0) (( \${#found} )) || _files ;;
    16) _files -/ ;;
  esac
}
compdef _${name} ${name}
`;

const fish = (name: string): string => `# fish completion for ${name}
function __${name}_complete
  set -l words (commandline -opc) (commandline -ct)
  set -l found ($words[1] __complete $words[2..-1] 2>/dev/null)
  switch "$found[-1]"
    case ':0'
      __fish_complete_path (commandline -ct)
    case ':16'
      __fish_complete_directories (commandline -ct)
  end
  string match -v -r '^:' -- $found
end
complete -c ${name} -f -a '(__${name}_complete)'
`;

const powershell = (name: string): string => `# PowerShell completion for ${name}
Register-ArgumentCompleter -Native -CommandName ${name} -ScriptBlock {
  param($word, $line, $cursor)
  $words = @($line.CommandElements | Select-Object -Skip 1 | ForEach-Object { "$_" })
  if ($word -eq '') { $words += '""' }
  ${name} __complete @words 2>$null | Where-Object { $_ -notmatch '^:' } | ForEach-Object {
    $name, $text = $_ -split [char]9, 2
    if (-not $text) { $text = $name }
    [System.Management.Automation.CompletionResult]::new($name, $name, 'ParameterValue', $text)
  }
}
`;

const scripts: Readonly<Record<string, (name: string) => string>> = { bash, zsh, fish, powershell };

/** Builds the command that prints a shell's completion script for the program `name`. */
export function completionCommand(name: string): Command {
  return {
    use: 'completion [bash|zsh|fish|powershell]',
    short: 'Generate completion script',
    args: Object.keys(scripts),
    run({ args, out }) {
      out(scripts[args[0] ?? '']?.(name) ?? '');
    },
  };
}
