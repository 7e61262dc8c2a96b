// Each release's own client and test kit tests and doc examples run and compile with this build.
// The slow ones are in slow-programs.long.test.ts.
import { appendFile, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { it } from 'vitest';
import { builtRelease } from '../support/releases.mjs';
import { CONTRADICTIONS } from './contradictions.ts';
import { breaks, EXCEPTIONS } from './exceptions.ts';
import { compile, projectOf, runExamples, runTests } from './project.ts';

const TIMEOUT = { timeout: 1_200_000 };

const FIRST = ['test/embed.test.ts', 'test/embed-cluster.test.ts', 'test/maintenance.test.ts'];
const SECOND = [
  ...FIRST,
  'src/client/client.test.ts',
  'test/client-faults.test.ts',
  'test/disk-faults.test.ts',
  'test/runners.test.ts',
  'test/stories.test.ts',
];
const THIRD = [
  ...SECOND,
  'src/client/resilience.test.ts',
  'src/client/unix-socket.test.ts',
  'src/simulation/simulate.test.ts',
  'test/e2e/directory-lock.test.ts',
  'test/e2e/tls-cluster.test.ts',
  'test/embed-faults.test.ts',
  'test/embed-state.test.ts',
  'test/sim/guide.test.ts',
];
/** A release never changes, so the numbers of tests and of example programs are exact. */
const SUITES = {
  bc62f5b: { files: FIRST, tests: 17, programs: 2 },
  '50064bc': { files: SECOND, tests: 130, programs: 9 },
  eefdbee: { files: THIRD, tests: 271, programs: 4 },
};

const COMMITS = Object.keys(SUITES) as (keyof typeof SUITES)[];

// Concurrent, because the tests spend much of their time waiting.
it.concurrent.for(COMMITS)('keeps the programs of %s', TIMEOUT, async (commit, { expect }) => {
  const { files, ...counts } = SUITES[commit];
  await using project = await projectOf(commit);
  const compiled = await compile(project, files);
  const programs = await runExamples(project);
  const tests = await runTests(project, files);
  const exceptions = EXCEPTIONS.filter((exception) => exception.commit === commit);
  expect(breaks([...compiled, ...programs, ...tests], exceptions)).toEqual([]);
  expect({ tests: tests.length, programs: programs.length }).toEqual(counts);
});

it('reports a build that behaves or compiles differently', TIMEOUT, async ({ expect }) => {
  await using project = await projectOf('eefdbee');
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
});

it('replaces only texts on which the two releases disagree', TIMEOUT, async ({ expect }) => {
  for (const [path, texts] of Object.entries(CONTRADICTIONS)) {
    const before = await readFile(join(await builtRelease('50064bc'), path), 'utf8');
    const after = await readFile(join(await builtRelease('eefdbee'), path), 'utf8');
    for (const [old, text] of Object.entries(texts)) {
      const found = [before.includes(old), after.includes(old), after.includes(text)];
      expect(found, old).toEqual([true, false, true]);
    }
  }
});

it('allows only the listed failure, and only while it fails', ({ expect }) => {
  const exceptions = [{ commit: '', reason: '', tests: { a: 'reworded' } }];
  const after = (failure: string | null) => breaks([{ name: 'a', failure }], exceptions);
  const unused = 'the exception for "a" matches no failure';
  expect(after('reworded')).toEqual([]);
  expect(after('lost')).toEqual(['a: lost', unused]);
  expect(after(null)).toEqual([unused]);
  expect(breaks([], [])).toEqual(['nothing ran']);
});
