// Help names the program as it was called. Expects a fresh build.
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

const SCRIPT = resolve('dist/etcd.js');

function helpOf(argv0: string, script: string, command: string): string {
  const args = [script, 'help', ...command.split(' ')];
  const { stdout, stderr } = spawnSync(process.execPath, args, { argv0, timeout: 60_000 });
  return `${stdout}${stderr}`;
}

it.each(['help', 'gateway', 'lab patroni check', 'dev', 'run', 'serve', 'go-package'])(
  'the usage text of %s shows the name of the executable',
  (command) => {
    const help = helpOf('/opt/bin/my-etcd', SCRIPT, command);
    expect(help).toMatch(/^usage:\s+my-etcd /im);
    expect(help).not.toMatch(/etcd-node (--|lab|dev|run|serve)/);
  },
);

it('the usage text shows the name of a symlink to the script, or else etcd-node', () => {
  const dir = mkdtempSync(join(tmpdir(), 'program-name-'));
  onTestFinished(() => rmSync(dir, { recursive: true }));
  symlinkSync(SCRIPT, join(dir, 'etcd'));
  expect(helpOf('node', join(dir, 'etcd'), 'lab')).toContain('  etcd lab');
  expect(helpOf('node', SCRIPT, 'lab')).toContain('  etcd-node lab');
});
