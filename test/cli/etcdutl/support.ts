// Runs the command-line tools in the test process, in temporary directories.
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, lstatSync, mkdtempSync, readdirSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { etcdutl } from '../../../src/cli/etcdutl/commands.ts';
import { runCommand } from '../../support/command.ts';

export const DB = 'member/snap/db';

export function utl(...words: readonly string[]) {
  return runCommand(etcdutl, words);
}

export function newDirectory(): string {
  return mkdtempSync(join(tmpdir(), 'offline-'));
}

/** A path that does not exist yet. */
export function newPath(name = 'data'): string {
  return join(newDirectory(), name);
}

export function copyOf(directory: string): string {
  const copy = newPath();
  cpSync(directory, copy, { recursive: true });
  return copy;
}

/** The name, owner, mode, modification time and content of everything in a directory. */
export function stateOf(directory: string): readonly string[] {
  return ['', ...readdirSync(directory, { recursive: true, encoding: 'utf8' })]
    .sort()
    .map((name) => {
      const stats = lstatSync(join(directory, name));
      const bytes = stats.isFile() && stats.size > 0 ? readFileSync(join(directory, name)) : '';
      const hash = createHash('sha256').update(bytes).digest('hex');
      return [name, stats.uid, stats.gid, stats.mode, stats.mtimeMs, hash].join(' ');
    });
}

/** Runs shell lines until one fails, with mounts that end with them. `$V` is `volume`. */
export function inNamespace(lines: readonly string[], volume: string) {
  const { status, stdout, stderr } = spawnSync(
    'unshare',
    ['--mount', 'sh', '-ec', lines.join('\n')],
    {
      env: { ...process.env, V: volume },
      encoding: 'utf8',
      timeout: 110_000,
    },
  );
  return { status, output: stdout + stderr };
}
