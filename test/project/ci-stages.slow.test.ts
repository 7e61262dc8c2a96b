// .ci/long runs every long test, and its stages are listed wherever they need to be.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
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

it("the stage `dcs` runs the test that needs Patroni 5 once, and others on Debian's Patroni too", () => {
  const run = testsOf('dcs');
  const runsOf = (name: string) => run.filter((path) => path.includes(name)).length;
  expect([runsOf('withdrawn-rights'), runsOf('restore')]).toEqual([1, 2]);
});
