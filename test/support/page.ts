// Follows a page of the manual as its reader would: runs its blocks in order in one shell, verbatim
// except for ports, and compares the output with what the page shows.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, open, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { expect, onTestFinished } from 'vitest';
import { blocksOf, codeOf } from './markdown.ts';
import { freePort } from './ports.ts';

/** Only detects a hang: a page starts up to 200 programs, and CI runs other suites meanwhile. */
export const PAGE_MS_MAX = 900_000;
const END_MS_MAX = 30_000;
const END_POLL_MS = 100;
const OUTPUT_LINES_SHOWN = 80;

/** A command that is meant to fail. */
const FAILING = /^(.*\S) +# exits with code (\d+)$/gm;
/** Ports that pages name, at whatever address. */
const PORT = /(?<=:)([12]?2379|[12]?2380|2381)\b/g;
/** A block whose first line is a comment with only a file name is saved under that name. */
const FILE_NAME = /^(?:\/\/|#) ([\w.-]+\.\w+)\n/;

const PRELUDE = `
set -eu
PS4='+ $SECONDS s: '
exits_with() {
  local code=0
  "\${@:2}" || code=$?
  [ $code = $1 ]
}
# Started by root, PostgreSQL runs as another user.
chmod 755 .
set -x
`;

/** The commands of a page. JavaScript without a file name is a program, and is run. */
export function scriptOf(page: string, atHeading = (_title: string) => ''): string {
  const commands = blocksOf(page).map(({ kind, text }, i) => {
    const saveAs = (file: string) => `cat >${file} <<'END OF FILE'\n${text}END OF FILE\n`;
    if (kind === 'heading') return atHeading(text);
    if (kind === 'sh') return text.replace(FAILING, 'exits_with $2 $1');
    const name = FILE_NAME.exec(text)?.[1];
    if (name !== undefined) return saveAs(name);
    return kind === 'js' ? `${saveAs(`example${i}.mjs`)}node example${i}.mjs\n` : '';
  });
  return commands.join('');
}

/**
 * The lines that a page shows and `output` lacks. Those of `text` blocks must come in order, and
 * `...` stands for omitted ones. A comment after `console.log` shows output too. Whatever matches
 * `varying` may differ, as may the width of spaces.
 */
export function missingOutput(page: string, output: string, varying?: RegExp): string[] {
  const plain = (line: string): string =>
    (varying ? line.replace(varying, '') : line).replace(/\s+/g, ' ').trim();
  const printed = output.split('\n').map(plain);
  const missing = [...page.matchAll(/console\.log\(.*\); \/\/ (.*)/g)]
    .flatMap(([, comment = '']) => comment.split(', '))
    .filter((line) => !printed.includes(plain(line)));
  const shown = codeOf(page, 'text').flatMap((text) => text.split('\n'));
  let next = 0;
  for (const line of shown.filter((one) => !['', '...'].includes(one.trim()))) {
    const index = printed.indexOf(plain(line), next);
    if (index === -1) missing.push(line);
    else next = index + 1;
  }
  return missing;
}

/** Creates `directory` with this build's programs under the names that npm installs. */
export async function linkPrograms(directory: string): Promise<void> {
  const root = join(import.meta.dirname, '../..');
  const { bin } = JSON.parse(await readFile(join(root, 'package.json'), 'utf8'));
  await mkdir(directory);
  for (const [name, path] of Object.entries<string>(bin)) {
    const script = `#!/bin/sh\nexec node '${join(root, path)}' "$@"\n`;
    await writeFile(join(directory, name), script, { mode: 0o755 });
  }
}

/** An empty directory, which is removed after the test. */
export async function pageDirectory(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'etcd-pages-'));
  onTestFinished(() => rm(directory, { recursive: true, force: true }));
  return directory;
}

/** Runs `script` on free ports, and returns its standard output with the page's ports in it. */
export async function runScript(script: string, cwd: string): Promise<string> {
  const ports = new Map<string, string>();
  for (const port of new Set(script.match(PORT))) ports.set(port, String(await freePort()));
  const commands = PRELUDE + script.replace(PORT, (port) => ports.get(port) ?? port);
  await using stdout = await open(join(cwd, 'output'), 'w');
  await using stderr = await open(join(cwd, 'trace'), 'w');
  const shell = spawn('bash', ['-c', commands], {
    cwd,
    detached: true,
    // Shorter than the test's timeout, so that the failure shows the last commands.
    timeout: PAGE_MS_MAX - 2 * END_MS_MAX,
    stdio: ['ignore', stdout.fd, stderr.fd],
  });
  const [code] = await once(shell, 'exit');
  if (shell.pid !== undefined) await endGroup(shell.pid);
  const output = await readFile(join(cwd, 'output'), 'utf8');
  const trace = await readFile(join(cwd, 'trace'), 'utf8');
  expect(code, [output, trace].map(lastLines).join('\n')).toBe(0);
  const shown = new Map([...ports].map(([port, free]) => [free, port]));
  return output.replace(/(?<=:)\d+/g, (port) => shown.get(port) ?? port);
}

function lastLines(text: string): string {
  return text.split('\n').slice(-OUTPUT_LINES_SHOWN).join('\n');
}

/** Sends SIGTERM first, so that Patroni stops PostgreSQL, which has its own process group. */
async function endGroup(group: number): Promise<void> {
  if (!signalGroup(group, 'SIGTERM')) return;
  for (let waited = 0; waited < END_MS_MAX; waited += END_POLL_MS) {
    if (!signalGroup(group, 0)) return;
    await setTimeout(END_POLL_MS);
  }
  signalGroup(group, 'SIGKILL');
}

/** Returns false if the process group is empty. */
function signalGroup(group: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(-group, signal);
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ESRCH') return false;
    throw error;
  }
}
