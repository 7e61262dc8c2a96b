// The published declarations are complete, and describe only what a user can reach.
import { spawnSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';

const ROOT = join(import.meta.dirname, '../..');

// Users set skipLibCheck, which would turn a missing declaration into `any` without an error.
it('the type declarations compile without skipLibCheck', { timeout: 120_000 }, () => {
  const flags = '--ignoreConfig --noEmit --strict --module nodenext --types node'.split(' ');
  const files = ['index', 'jest', 'node-test'].map((name) => `dist/esm/${name}.d.ts`);
  const args = ['node_modules/typescript/bin/tsc', ...flags, ...files];
  const result = spawnSync(process.execPath, args, {
    cwd: ROOT,
    encoding: 'utf8',
    timeout: 110_000,
  });
  expect(result).toMatchObject({ stdout: '', stderr: '', status: 0 });
});

it('the type declarations leave out the internals of a member', () => {
  const modules = readdirSync(join(ROOT, 'dist/esm'));
  expect(modules).toContain('client');
  for (const name of ['raft', 'mvcc', 'wal', 'peer', 'h2']) expect(modules).not.toContain(name);
});
