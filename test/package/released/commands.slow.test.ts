// Every command and flag that a release's help lists is still listed by this build's.
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { builtRelease } from '../../support/releases.mjs';

const run = promisify(execFile);
const ROOT = join(import.meta.dirname, '../../..');
/** Commands that their program's own help does not list. */
const UNLISTED = [
  ...['dev', 'run', 'lab'].map((name) => `etcd ${name}`),
  ...['ls', 'history', 'diff', 'export', 'import', 'manual'].map((name) => `etcdctl ${name}`),
];
const PROXIES = ['etcd gateway', 'etcd grpc-proxy'];
const SINCE_6DEDF14 = ['etcd serve', 'etcdctl du'];

async function helpOf(checkout: string, command: string): Promise<string> {
  const [program, ...words] = command.split(' ');
  const help = command === 'etcdctl options' ? [] : ['--help'];
  const args = [join(checkout, `dist/${program}.js`), ...words, ...help];
  const { stdout, stderr } = await run(process.execPath, args, { timeout: 60_000 });
  return stdout + stderr;
}

function flagsIn(help: string): readonly string[] {
  return help.match(/(?<=^ +(?:-\w, )?|\[)--?[a-z][\w-]*/gim) ?? [];
}

function commandsIn(help: string): readonly string[] {
  const lists = help.match(/^\S.* commands:?\n(?: {2}.*\n)+/gim) ?? [];
  return lists.flatMap((list) => list.match(/(?<=^ {2})[a-z][\w-]*/gm) ?? []);
}

it.each([
  ['bc62f5b', ['etcd', 'etcdutl'], 120],
  ['50064bc', ['etcd', 'etcdutl', 'etcdctl', ...UNLISTED], 350],
  ['eefdbee', ['etcd', 'etcdutl', 'etcdctl', ...UNLISTED, ...PROXIES], 400],
  ['6dedf14', ['etcd', 'etcdutl', 'etcdctl', ...UNLISTED, ...PROXIES, ...SINCE_6DEDF14], 450],
  ['475e55d', ['etcd', 'etcdutl', 'etcdctl', ...UNLISTED, ...PROXIES, ...SINCE_6DEDF14], 450],
])('keeps the commands and flags of %s', { timeout: 600_000 }, async (commit, roots, namesMin) => {
  const release = await builtRelease(commit);
  const commands = [...roots];
  const lost: string[] = [];
  let names = 0;
  for (const command of commands) {
    const [before, now] = await Promise.all([helpOf(release, command), helpOf(ROOT, command)]);
    // An unknown command may print its parent's help.
    expect(now, command).toContain(command.split(' ').slice(1).join(' ').replace('options', ''));
    const listed = new Set([...flagsIn(now), ...commandsIn(now)]);
    for (const name of [...flagsIn(before), ...commandsIn(before)]) {
      names++;
      if (!listed.has(name)) lost.push(`${command} ${name}`);
    }
    const children = commandsIn(before).filter((name) => name !== 'help');
    commands.push(...children.map((name) => `${command} ${name}`));
  }
  expect(lost).toEqual([]);
  expect(names).toBeGreaterThan(namesMin);
});
