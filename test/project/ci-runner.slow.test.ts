// The runner of .ci/long, with small stages in a repository of its own.
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { scratch } from '../storage/rows.ts';

const FILES = {
  '.ci/long': `. "$(dirname "$0")/runner.sh"
    REMEMBER=1
    phase build
    phase a,b:1/2
    phase c
    run_phases "$@"`,
  '.ci/stage': `echo $1 >>out/ran
    case $1 in
      build) mkdir -p dist && cp source dist ;;
      b) eval "$B" ;;
    esac`,
  '.gitignore': 'dist\nnode_modules\nout',
  'node_modules/.package-lock.json': '{}',
  'test/seeds.ts': `process.env['SEEDS']`,
  source: 'first',
};
const ALL = ['build', 'a', 'b', 'c'];
/** Publishes its process group, and exits with 0 on SIGTERM. */
const WAIT = `trap 'touch out/ended; exit 0' TERM
  ps -o pgid= $$ >out/new && mv out/new out/group
  for i in {1..600}; do sleep 0.1; done`;
const COMMIT = 'git add . && git -c user.name=a -c user.email=a@b commit -qm a --allow-empty';
const ENV = { PATH: process.env['PATH'] };

let cwd: string;
const read = (path: string): string => readFileSync(join(cwd, path), 'utf8');
const sh = (script: string) => execFileSync('bash', ['-ec', script], { cwd, env: ENV });

beforeEach(async () => {
  cwd = await scratch(onTestFinished);
  cpSync(join(import.meta.dirname, '../../.ci'), join(cwd, '.ci'), { recursive: true });
  for (const name of ['node_modules', 'out', 'test']) mkdirSync(join(cwd, name));
  for (const [path, text] of Object.entries(FILES)) writeFileSync(join(cwd, path), text);
  sh(`git init -qb main && ${COMMIT}`);
});

function start(args: readonly string[] = [], more = {}) {
  writeFileSync(join(cwd, 'out/ran'), '');
  const env = { ...ENV, TMPDIR: join(cwd, 'out'), ...more };
  const child = spawn('bash', ['.ci/long', ...args], { cwd, env, detached: true });
  onTestFinished(() => void child.kill());
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (text) => {
      output += text;
    });
  const result = once(child, 'close').then(([code]) => ({
    code,
    output,
    ran: read('out/ran').match(/\w+/g) ?? [],
    owed: [...output.matchAll(/^still owed.*?: (.*)/gm)].at(-1)?.[1],
  }));
  return { pid: Number(child.pid), result };
}

const run = (...args: Parameters<typeof start>) => start(...args).result;

it('the CI runner runs each stage only once on a commit, and records its duration', async () => {
  expect(await run(['a'])).toMatchObject({ code: 0, ran: ['build', 'a'], owed: 'b:1/2 c' });
  expect(await run(['--owed'])).toMatchObject({ code: 1, ran: [], owed: 'b:1/2 c' });
  expect(await run()).toMatchObject({ code: 0, ran: ['b', 'c'], owed: 'nothing' });
  expect(await run(['--owed'])).toMatchObject({ code: 0, ran: [] });
  expect(read('.git/ci/times.tsv')).toMatch(/^(\S+\t\w+\t\S+\tok\t\d+\t\d+\n){4}$/);
  sh(`echo second >source && ${COMMIT}`);
  expect(await run()).toMatchObject({ code: 0, ran: ALL });
});

/** Returns the exit code of `--record`, and what it prints on stdout. */
function record() {
  const { status, stdout } = spawnSync('bash', ['.ci/long', '--record'], { cwd, env: ENV });
  return { status, stdout: String(stdout) };
}
const NO_RECORD = { status: 1, stdout: '' };

it('the record of a release names the commit and its stages, once the last of them has passed', async () => {
  expect(await run(['a', 'c'])).toMatchObject({ code: 0 });
  expect(record()).toEqual(NO_RECORD);
  expect(await run([], { B: 'exit 1' })).toMatchObject({ code: 1 });
  expect(record()).toEqual(NO_RECORD);
  await run();
  const commit = String(sh('git rev-parse HEAD')).trim();
  expect(record()).toEqual({
    status: 0,
    stdout: `.ci/long passed on ${commit}\n\nbuild\na\nb:1/2\nc\n`,
  });
});

it.each([
  ['a later failure', 'AGAIN=1 B=false TMPDIR=$PWD/out bash .ci/long b || true'],
  ['an uncommitted change', 'echo second >source'],
  ['another commit', COMMIT],
])('a full pass yields no record after %s', async (_, change) => {
  expect(await run()).toMatchObject({ code: 0, owed: 'nothing' });
  sh(change);
  expect(record()).toEqual(NO_RECORD);
});

it('a run with uncommitted changes yields no record, even once they are undone', async () => {
  await run(['build']);
  sh('touch new');
  expect(await run()).toMatchObject({ code: 0, ran: ALL });
  expect(record()).toEqual(NO_RECORD);
  sh('rm new');
  expect(record()).toEqual(NO_RECORD);
});

it.each([
  ['step true; together true true', 0],
  ['step fails_early; step true', 1],
  ['together true fails_early true; together true', 1],
  ["together 'A=1 fails_early'", 1],
])(
  'a CI stage runs to its end, and fails only if a step failed (steps: "%s", exit code: %i)',
  async (steps, code) => {
    const B = `set -e; . .ci/steps.sh; fails_early() { false; true; }
    ${steps}; echo last >>out/ran; report_steps`;
    expect(await run(['b'], { B })).toMatchObject({ code, ran: ['build', 'b', 'last'] });
  },
);

it('the CI runner reruns a stage that failed, even if it had passed before', async () => {
  await run();
  expect(await run(['b'], { AGAIN: '1', B: 'exit 1' })).toMatchObject({ code: 1, owed: 'b:1/2' });
  expect(await run()).toMatchObject({ code: 0, ran: ['b'] });
});

it.each([
  ['SIGINT', 'group', ['b', 'c']],
  ['SIGTERM', 'runner', ['b', 'c']],
  ['SIGHUP', 'group', ['b', 'c']],
  ['SIGKILL', 'group', ['b', 'c']],
  ['SIGKILL', 'runner', ['b', 'c']],
  ['SIGTERM', 'stage', ['b']],
] as const)(
  'after %s is sent to the %s, the next CI run repeats the interrupted stage even if it exited with 0',
  async (signal, to, ran) => {
    const { pid, result } = start([], { B: WAIT });
    await expect.poll(() => existsSync(join(cwd, 'out/group'))).toBe(true);
    const stage = Number(read('out/group'));
    expect(stage).toBeGreaterThan(1);
    process.kill({ runner: pid, group: -pid, stage: -stage }[to], signal);
    await expect.poll(() => existsSync(join(cwd, 'out/ended'))).toBe(true);
    const { code, owed } = await result;
    expect(code).not.toBe(0);
    if (signal !== 'SIGKILL') expect(owed).toMatch(/^b:1\/2/);
    expect(await run()).toMatchObject({ code: 0, ran, owed: 'nothing' });
  },
);

it('the CI runner names a failed test after the results, however long the log is', async () => {
  const B = `printf '\\033[41m FAIL \\033[49m a.test.ts > adds\\nError: no sum\\n'; seq 100; false`;
  const { output } = await run([], { B });
  expect(output.split('==== results').at(-1)).toContain(
    'b:1/2: FAIL  a.test.ts > adds\nb:1/2: Error: no sum\nFAILED: b:1/2',
  );
});

it('the CI runner does not pass a stage that reached its time limit, even if it exited with 0', async () => {
  await run(['a', 'c']);
  const result = await run([], { B: WAIT, STAGE_SECONDS_MAX: '1' });
  expect(result).toMatchObject({ code: 1, owed: 'b:1/2' });
});

it.each([
  ['an edited file', 'echo second >source', {}],
  ['an untracked file', 'touch new', {}],
  ['a setting of the tests', '', { SEEDS: '1' }],
])(
  'the CI runner neither reuses nor caches stage results if it finds %s',
  async (_, change, env) => {
    await run(['a']);
    sh(change);
    const output = expect.stringContaining('No results are reused');
    expect(await run([], env)).toMatchObject({ code: 0, ran: ALL, output });
    sh('git checkout -q . && git clean -qf && cp source dist');
    expect(await run()).toMatchObject({ code: 0, ran: ['b', 'c'] });
  },
);

it.each([
  ['an edit that is undone', 'sleep 0.1; echo second >source; git checkout source', 'b:1/2'],
  ['a commit', COMMIT, 'b:1/2 c'],
  ['another build', 'echo second >dist/source', 'build b:1/2 c'],
])('the CI runner does not pass a stage if %s happened while it ran', async (_, B, owed) => {
  expect(await run([], { B })).toMatchObject({ code: 1, ran: ALL, owed });
});

it('the CI runner rebuilds if dist/ was not built from the current commit', async () => {
  await run(['a']);
  rmSync(join(cwd, 'dist/source'));
  expect(await run(['c'])).toMatchObject({ code: 0, ran: ['build', 'c'], owed: 'b:1/2' });
});
