// The measurement itself, on a project of one file. It needs the npm registry once, for Stryker.

import { mkdirSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { type Measurement, measure } from './measure.ts';
import { type Mutant, sample } from './population.ts';

const SOURCE = `
export const isLarge = (n) => n > 10;
export function countDown(n) { while (n > 0) n--; return n; }
export const untested = () => 'text';
`;
const TESTS = `
it('compares', () => expect([isLarge(1), isLarge(20)]).toEqual([false, true]));
it('counts', () => expect(countDown(3)).toBe(0));
`;

async function measured(tests: string, changes: string[], more: Partial<Measurement> = {}) {
  const root = mkdtempSync(join(tmpdir(), 'project-'));
  mkdirSync(join(root, 'src'));
  writeFileSync(join(root, 'src/a.ts'), SOURCE);
  // The comment makes the test file new to the cache.
  const imports = `import { expect, it } from 'vitest'; import { countDown, isLarge } from './a.ts';`;
  writeFileSync(join(root, 'src/a.test.ts'), `${imports} // ${root}\n${tests}`);
  const lines: string[] = [];
  const code = await measure({
    root,
    sources: ['src/a.ts'],
    tests: ['src/a.test.ts'],
    others: [],
    setupFiles: [join(import.meta.dirname, 'probe.ts')],
    equivalents: new Set(),
    budgetMs: 5000,
    deadlineMs: Number.POSITIVE_INFINITY,
    choose: (all) =>
      changes.flatMap((change) => all.filter(({ from, to }) => `${from} -> ${to}` === change)),
    print: (line) => lines.push(line),
    ...more,
  });
  expect(readFileSync(join(root, 'src/a.ts'), 'utf8')).toBe(SOURCE);
  return { code, lines };
}

it('the mutation tester classifies mutants as caught, timed out, survived or unreached, and fails on the last two', async () => {
  const changes = ['n > 10 -> true', 'n-- -> n++', 'n > 10 -> n >= 10', `'text' -> ""`];
  const { code, lines } = await measured(TESTS, changes);
  expect(lines.slice(1, 5).map((line) => line.slice(0, 11).trim())).toEqual([
    'caught',
    'timeout',
    'survived',
    'not reached',
  ]);
  expect([lines.at(-1), code]).toEqual([
    'The tests notice 2 of the 4 mutants that change behaviour.',
    1,
  ]);
  const equivalents = new Set(lines.slice(3, 5).map((line) => line.slice(12, 22)));
  const listed = await measured(TESTS, changes.toSpliced(1, 1), { equivalents });
  expect([listed.lines.at(-1), listed.code]).toEqual([
    'The tests notice 1 of the 1 mutants that change behaviour.',
    0,
  ]);
});

it('the mutation tester refuses to run if a test fails without a mutant', async () => {
  const broken = `${TESTS} it('is broken', () => expect(1).toBe(2));`;
  await expect(measured(broken, ['n > 10 -> true'])).rejects.toThrow(
    'src/a.test.ts fails without a mutant: is broken',
  );
});

it('the mutation tester does not count a mutant as caught by a test that fails without the mutant too', async () => {
  const dependent = `let count = 0; it('first', () => count++); it('second', () => expect(isLarge(20) && count).toBe(1));`;
  const { lines } = await measured(dependent, ['n > 10 -> n >= 10']);
  expect(lines[1]).toMatch(/^survived .* failed without it too$/);
});

it('the mutation tester continues after a mutant crashes the test process', async () => {
  const crashing = `it('aborts', () => isLarge(1) && process.kill(process.pid, 'SIGABRT'));`;
  const { lines } = await measured(crashing, ['n > 10 -> true', 'n > 10 -> n >= 10']);
  expect(lines.at(-2)).toBe('caught: 1, timeout: 0, survived: 1, not reached: 0, equivalent: 0');
});

it('the mutation tester stops at its deadline without a result', async () => {
  expect((await measured(TESTS, ['n > 10 -> true'], { deadlineMs: 0 })).code).toBe(75);
});

it('the mutation tester samples the same mutants for the same seed, and disjoint sets for different seeds', () => {
  const all = Array.from({ length: 1000 }, (_, i) => ({ id: i.toString(16) }) as Mutant);
  expect(sample(all.toReversed(), 1, 20)).toEqual(sample(all, 1, 20));
  expect(new Set([1, 2, 3].flatMap((seed) => sample(all, seed, 20))).size).toBe(60);
  expect(() => sample(all, 1, 51)).toThrow('seed 1 has only 50 mutants');
});
