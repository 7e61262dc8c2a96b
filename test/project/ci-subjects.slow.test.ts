// .ci/long runs every long test, and repeats a stage after a change of any file that its tests use.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { expect, it } from 'vitest';

const read = (path: string): string => readFileSync(path, 'utf8');

function bash(script: string, ...args: string[]): string[] {
  const words = ['-ec', `. .ci/long-stages.sh; ${script}`, 'bash', ...args];
  return execFileSync('bash', words, { encoding: 'utf8' }).split('\n').slice(0, -1);
}

const STAGES = bash('compgen -A function stage_').map((name) => name.replace('stage_', ''));
const FILES = bash('git ls-files -co --exclude-standard');
const TESTS = FILES.filter(
  (path) =>
    /\.(long|cluster)\.test\.ts$/.test(path) ||
    (path.endsWith('.test.ts') && /['" ]ci-(long)\b/.test(read(path))),
);

/** The test files that a stage gives to Vitest, which is replaced here, as are all other programs. */
function testsOf(stage: string): string[] {
  const script = `STAGE=$1
    suite() {
      if [[ $# = 1 || $2 = */ ]]; then git ls-files "$2*.$1.test.ts"; else printf '%s\\n' "$@"; fi
    }
    cluster_suite() { suite cluster; }
    step() { [[ ! $* =~ own_tests|suite ]] || "$@"; }
    together() { for line; do step eval "$line"; done; }
    only() { "\${@:2}"; }
    offline() { "$@"; }; on_current_patroni() { "$@"; }
    use_archive() { :; }; use_shipped_settings() { :; }
    "stage_$STAGE"`;
  return bash(script, stage).filter((word) => word.endsWith('.test.ts'));
}

/** These files, what they import from outside `src`, and the pages of the manual that they name. */
function usedBy(tests: readonly string[]): string[] {
  const used = new Set(tests);
  for (const path of used) {
    if (path.endsWith('.md')) continue;
    const code = read(path);
    for (const [, target = ''] of code.matchAll(/(?:from |import\()'(\.[^']+)'/g)) {
      const file = join(dirname(path), target);
      if (FILES.includes(file) && !file.startsWith('src/')) used.add(file);
    }
    for (const [name] of code.matchAll(/[a-z-]+\.md(?=')/g)) {
      for (const page of FILES.filter((file) => basename(file) === name)) used.add(page);
    }
  }
  return [...used];
}

function ignoredBy(stage: string, files: readonly string[]): string[] {
  return bash(`for file; do affects ${stage} "$file" || echo "$file"; done`, ...files);
}

const SUBJECTS = STAGES.filter((stage) => stage !== 'tools' && stage !== 'build');

it('the long CI run has at most 20 stages, each named in .ci/long, the workflow and the page on CI', () => {
  expect(STAGES.length).toBeLessThanOrEqual(20);
  const phases = read('.ci/long').replace(/^#.*/gm, '');
  for (const text of [phases, read('.github/workflows/long.yml'), read('docs/internals/ci.md')]) {
    expect(text.match(/[\w-]+/g)).toEqual(expect.arrayContaining(STAGES));
  }
});

it('every long test belongs to at least one CI stage', () => {
  const run = SUBJECTS.flatMap(testsOf);
  expect(TESTS).toContain('test/storage/power-loss.slow.test.ts');
  expect(TESTS.filter((test) => !run.includes(test))).toEqual([]);
});

it('the stage `project` runs each of its test files once', () => {
  const run = testsOf('project');
  expect(run).toContain('bench/faults.long.test.ts');
  expect(run).toEqual([...new Set(run)]);
});

it.each(SUBJECTS)('CI reruns the stage %s after a change of a file that its tests use', (stage) => {
  expect(ignoredBy(stage, usedBy(testsOf(stage)))).toEqual([]);
});

it('the check of CI stage inputs detects a documentation page that tests read but a stage ignores', () => {
  expect(ignoredBy('leaks', usedBy(testsOf('simulation')))).toContain('docs/testing/simulation.md');
});

/** Matches the command `lab`, a path in its directory, and a search of all sources. */
const USES_LAB = /['"` ]lab['"` ]|\blab\/|readdirSync\(SRC/;

function labUsersOf(stage: string): string[] {
  const code = usedBy(testsOf(stage)).filter((path) => !path.endsWith('.md'));
  return code.filter((path) => USES_LAB.test(read(path)));
}

it('a change to the lab alone spares only stages whose tests do not use the lab', () => {
  const spared = STAGES.filter((stage) => ignoredBy(stage, ['src/lab/patroni.ts']).length > 0);
  expect(spared).toContain('cluster');
  expect(spared).not.toContain('build');
  expect(spared.flatMap(labUsersOf)).toEqual([]);
  for (const stage of ['lab', 'package', 'storage']) expect(labUsersOf(stage)).not.toEqual([]);
});

it('only the command `lab` loads the sources of the lab', () => {
  const sources = FILES.filter((path) => /^(src\/(?!lab\/)|packaging\/).*\.tsx?$/.test(path));
  const imports = sources.flatMap((path) => read(path).match(/.*'[^']*\blab\/.*/g) ?? []);
  expect(imports).toEqual([`  ['lab', async () => (await import('./lab/patroni.ts')).lab],`]);
});
