import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../base/assert.ts';
import { Processes } from './processes.ts';

it('has its guard end a frozen program', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'etcd-lab-guard-'));
  const lost: string[] = [];
  const processes = new Processes(dir, (name) => lost.push(name));
  onTestFinished(async () => {
    await processes.end('sleeper', 'SIGKILL');
    rmSync(dir, { recursive: true });
  });
  await processes.start('sleeper', ['sleep', '600'], null);
  processes.adopt('sleeper', [must(processes.pidOf('sleeper'), 'it runs')], true);
  expect(processes.isActive('sleeper')).toBe(false);
  processes.close();
  await expect.poll(() => lost).toEqual(['sleeper']);
});
