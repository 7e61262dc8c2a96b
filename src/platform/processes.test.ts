import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { IS_POSIX } from '../../test/support/posix.ts';
import { must } from '../base/assert.ts';
import { Processes } from './processes.ts';

it('closing the lab kills a child process even if it is frozen', async ({ skip }) => {
  skip(!IS_POSIX);
  const dir = mkdtempSync(join(tmpdir(), 'etcd-lab-guard-'));
  const lost: string[] = [];
  const processes = new Processes(dir, (name) => lost.push(name));
  onTestFinished(async () => {
    await processes.end('sleeper', 'SIGKILL');
    rmSync(dir, { recursive: true });
  });
  await processes.start('sleeper', ['sleep', '600'], {});
  processes.adopt('sleeper', [must(processes.pidOf('sleeper'), 'it runs')], true);
  expect(processes.isActive('sleeper')).toBe(false);
  processes.close();
  await expect.poll(() => lost).toEqual(['sleeper']);
});
