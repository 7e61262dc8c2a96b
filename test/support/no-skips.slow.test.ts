// A stage may skip only the tests that the stage of another tag runs.
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { scratch } from '../storage/rows.ts';
import { CI_TAGS } from './no-skips.ts';

const VITEST = join(import.meta.dirname, '../../node_modules/.bin/vitest');
const [LONG = '', ALONE = ''] = CI_TAGS.map(({ name }) => name);
const FILES = {
  'vitest.config.mjs': `import { CI_TAGS, NoSkips } from '${join(import.meta.dirname, 'no-skips.ts')}';
    export default { test: { globals: true, tags: CI_TAGS, reporters: [new NoSkips()] } };`,
  'a.test.js': `it.skip('plain', () => {});
    it.skip('alone', { tags: '${ALONE}' }, () => {});
    it.skip('both', { tags: ['${ALONE}', '${LONG}'] }, () => {});`,
  // A search for the tag does not find this file.
  'b.test.js': `it.skip('hidden', { tags: atob('${btoa(LONG)}') }, () => {});`,
};

it.each([
  ['', ['alone', 'both', 'hidden', 'plain']],
  ['none', ['hidden', 'plain']],
  [ALONE, ['alone', 'hidden']],
  [LONG, ['both', 'hidden']],
])(
  'a test run with CI_TAG="%s" fails and names the tests that it should not have skipped: %j',
  async (CI_TAG, names) => {
    const cwd = await scratch(onTestFinished);
    for (const [name, text] of Object.entries(FILES)) writeFileSync(join(cwd, name), text);
    const env = { PATH: process.env['PATH'], CI_TAG };
    const { status, stderr } = spawnSync(VITEST, ['run'], {
      cwd,
      env,
      encoding: 'utf8',
      timeout: 120_000,
    });
    expect(stderr.match(/(?<=^FAIL \(skipped\) .* > )\w+/gm)?.sort(), stderr).toEqual(names);
    expect(status).toBe(1);
  },
);
