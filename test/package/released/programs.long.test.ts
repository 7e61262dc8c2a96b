// With this build, the newest release's client and test kit tests compile and pass, and its doc
// examples run. slow-programs.long.test.ts runs the remaining tests.
import { appendFile, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { it } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import { builtRelease, RELEASES } from '../../support/releases.mjs';
import { CONTRADICTIONS } from './contradictions.ts';
import { breaks } from './exceptions.ts';
import { compile, projectOf, runExamples, runTests } from './project.ts';
import { IS_UPDATE, recordedCount } from './recordings.ts';
import { expectProgramsToRun, expectTestsToPass } from './suites.ts';

const TIMEOUT = { timeout: 1_200_000 };
const LONG = { ...TIMEOUT, tags: 'ci-long' };

it.concurrent.for(RELEASES.slice(-1))(
  'the current build passes the tests of release %s',
  LONG,
  (version, { expect }) => expectTestsToPass(version, expect),
);

it.concurrent.for(RELEASES.slice(-1))(
  'the example programs of release %s compile and run against the current build',
  TIMEOUT,
  (version, { expect }) => expectProgramsToRun(version, expect),
);

it(
  "the backward-compatibility check reports planted changes to a build's behaviour and types",
  LONG,
  async ({ expect }) => {
    await using project = await projectOf('0.3.0');
    await appendFile(
      join(project.dir, 'dist/index.mjs'),
      `\nconst first = await startEtcd();
    first.client.constructor.prototype.get = async () => 'planted';
    await first.close();`,
    );
    const declarations = 'export declare function startEtcd(required: number): Promise<never>;';
    await writeFile(join(project.dir, 'dist/esm/index.d.ts'), declarations);
    await writeFile(
      join(project.dir, 'test/idle.test.ts'),
      `it.skip('skips'); it('leaks', () => void Promise.reject(new Error('planted')));`,
    );
    const files = ['test/stories.test.ts'];
    const found = breaks(
      [
        ...(await compile(project, files)),
        ...(await runExamples(project)),
        ...(await runTests(project, [...files, 'test/idle.test.ts', 'test/missing.test.ts'])),
      ],
      [],
    );
    for (const expected of [
      /^compiling the tests: test\/e2e\/projects\/stories.ts.* error TS/,
      /^compiling the examples: examples\/README-1.mjs.* Expected 1 arguments/,
      /^examples\/README-1.mjs: printed\nplanted\n/,
      /^examples\/testing-3.mjs: Command failed.*AssertionError/s,
      /^test\/stories.test.ts > .*planted/s,
      /^test\/idle.test.ts > skips: skipped/,
      /^outside a test: planted/,
      /^test\/missing.test.ts: no test ran/,
    ]) {
      expect(found).toContainEqual(expect.stringMatching(expected));
    }
  },
);

it.for(Object.entries(CONTRADICTIONS))(
  'each patch to the tests of release %s matches a change that the next release made to them',
  LONG,
  async ([version, replacements], { expect }) => {
    const next = must(RELEASES[RELEASES.indexOf(version) + 1], 'a later release holds');
    for (const [path, texts] of Object.entries(replacements)) {
      const before = await readFile(join(await builtRelease(version), path), 'utf8');
      const after = await readFile(join(await builtRelease(next), path), 'utf8');
      for (const [old, text] of Object.entries(texts)) {
        const found = [before.includes(old), after.includes(old), after.includes(text)];
        expect(found, old).toEqual([true, false, true]);
      }
    }
  },
);

it('an entry in the list of allowed failures excuses only that failure, and is reported if unused', ({
  expect,
}) => {
  const exceptions = [{ version: '', reason: '', tests: { a: 'reworded' } }];
  const after = (failure: string | null) => breaks([{ name: 'a', failure }], exceptions);
  const unused = 'the exception for "a" matches no failure';
  expect(after('reworded')).toEqual([]);
  expect(after('lost')).toEqual(['a: lost', unused]);
  expect(after(null)).toEqual([unused]);
  expect(breaks([], [])).toEqual(['nothing ran']);
});

it('a recorded count of tests is never replaced, and only an update adds one', ({ expect }) => {
  expect(recordedCount('0.1.0', 'tests', 16)).toBe(17);
  if (!IS_UPDATE) expect(() => recordedCount('0.1.0', 'other', 1)).toThrow('record-releases');
});
