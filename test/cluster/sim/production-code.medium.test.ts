/** The programs about production code in docs/testing, each in its own process, on the built package. */

import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { firstCode } from '../../support/markdown.ts';

const ROOT = join(import.meta.dirname, '../../..');
const node = (file: string) => promisify(execFile)(process.execPath, [file]);

it("the simulator finds two simultaneous leaders in the etcd3 package's election", async () => {
  await expect(node(join(ROOT, 'docs/testing/simulation/etcd3-election.mjs'))).rejects.toThrow(
    /seed 1: w\d failed: two leaders.*It still fails with/s,
  );
});

it('each simulated worker can load a fresh copy of a module, whose etcd client is simulated too', async () => {
  const page = readFileSync(join(ROOT, 'docs/testing/simulating-production-code.md'), 'utf8');
  const dir = mkdtempSync(join(tmpdir(), 'etcd-fresh-'));
  for (const name of ['app', 'node_modules']) mkdirSync(join(dir, name));
  symlinkSync(ROOT, join(dir, 'node_modules/etcd-node'), 'junction');
  const files = {
    'test.mjs': firstCode(page, 'js', { after: '## Fresh module state' }),
    'app/shared.cjs': `
      exports.client = require('etcd-node').connect('etcd.invalid:2379', { timeoutMs: 100000 });
      exports.sleep = require('node:util').promisify(setTimeout);
      exports.runs = 0;`,
    'app/main.cjs': `
      const shared = require('./shared.cjs');
      exports.run = async () => {
        await shared.sleep(10);
        console.log(await shared.client.get('a') + ' ' + ++shared.runs);
      };`,
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(dir, name), text);
  const { stdout } = await node(join(dir, 'test.mjs'));
  expect(stdout).toBe('null 1\n'.repeat(10));
});
