import { execFile } from 'node:child_process';
import {
  appendFileSync,
  cpSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { buildDebVariant, packagesOf } from '../test/package/package-files.ts';
import { PREVIOUS_RELEASE } from '../test/support/releases.mjs';
import { Barrier } from './barrier.ts';
import { chartOf, SECTIONS } from './chart.ts';
import { guard } from './guard.ts';
import { HEARTBEAT_CALLS_MAX } from './heartbeat.ts';
import { LOADS } from './loads.ts';
import { NEIGHBOUR } from './neighbour.ts';
import { parseOptions } from './options.ts';
import { resultsPage } from './publish.ts';
import { goalsOf, report } from './report.ts';
import { type Result, readResults, syncMs } from './results.ts';
import { compileEnvtest, GO_MS_MAX } from './rewind.ts';
import { GROUPS } from './row.ts';
import { rowsNamed } from './rows.ts';

const directory = mkdtempSync(join(tmpdir(), 'etcd-bench-test-'));
afterAll(() => rmSync(directory, { recursive: true }));

function bench(...args: string[]) {
  const main = join(import.meta.dirname, 'main.mjs');
  return promisify(execFile)(process.execPath, [main, '--rounds=1', '--scale=0.01', ...args]);
}

/** A result with one figure, whose rounds are pairs of ours and the other side's. */
function resultOf(figure: string, rounds: number[][], other = 'etcd 3.7.5'): Result {
  const about = { title: 'load', commit: 'c', node: '26', machine: 'm', coldOnly: false };
  return {
    conditions: { ...about, sides: ['etcd-node', other] },
    ...{ date: 'd', syncMs: 1, bareMib: 40 },
    rounds: rounds.map((sides) => sides.map((value) => ({ [figure]: value }))),
  };
}

describe('a benchmark run', () => {
  // On a new machine, this can take as long as all the rows of its group together.
  beforeAll(compileEnvtest, GO_MS_MAX);

  // The faults have tests of their own.
  it.each(GROUPS.filter((group) => group !== 'faults'))(
    'measures the group %s, and publishes its rows',
    // At any scale, `neighbour` waits 31 s on each side until a Go leader truncates its log.
    { timeout: 600_000 },
    async (group) => {
      const out = join(directory, 'results/node26.json');
      await bench(`--out=${out}`, `--rows=${group}`);
      const page = resultsPage(join(directory, 'results'));
      expect(page).not.toMatch(/NaN|undefined|\*\*failed/);
      const results = readResults(out);
      for (const { name, lines } of rowsNamed([group])) {
        expect(page).toContain(`| \`${name}\`: `);
        const figures = lines?.flatMap(({ figure, isCount }) => (isCount ? [] : figure)) ?? [
          'cold.rate',
          'warm.rate',
          'warm.rss',
        ];
        for (const figure of figures) {
          expect(results[name]?.rounds[0]?.[0]?.[figure], `${name} ${figure}`).toBeGreaterThan(0);
        }
      }
    },
  );

  it('adds rounds to a row with --resume, and otherwise replaces only that row', async () => {
    const out = join(directory, 'resumed.json');
    const again = async (...args: string[]) => {
      await bench('--against=none', `--out=${out}`, '--rows=start', ...args);
      return readResults(out)['start']?.rounds ?? [];
    };
    const [first] = await again('--rows=put-1,start');
    expect(await again('--resume', '--rounds=2')).toEqual([first, expect.anything()]);
    expect(await again()).toHaveLength(1);
    expect(Object.keys(readResults(out))).toEqual(['put-1', 'start']);
  });

  it('exits with 1 under --guard if a row fails', async () => {
    const tool = join(directory, 'failing-tool');
    writeFileSync(tool, '#!/bin/sh\nexit 1\n', { mode: 0o755 });
    await expect(bench('--guard', '--rows=put-1', `--tool=${tool}`)).rejects.toMatchObject({
      code: 1,
      stdout: expect.stringContaining('FAIL put-1'),
    });
  });

  it('measures the programs inside a given deb package', async () => {
    const { deb } = await packagesOf(PREVIOUS_RELEASE);
    const { stdout } = await bench(`--against=${deb}`, '--rows=start,etcdctl');
    expect(stdout).toContain(`etcd-node / ${basename(deb)}`);
    expect(stdout).toMatch(/CPU time until then, ms \| [1-9][\d ]* \/ [1-9]/);
    // The programs are hard links to one executable, so this one is replaced and not overwritten.
    const change = "printf '#!/bin/sh\\nexit 3\\n' | install /dev/stdin usr/bin/etcdctl";
    const broken = await buildDebVariant(deb, directory, change);
    await expect(
      bench(`--dist=${broken}`, '--against=none', '--rows=etcdctl'),
    ).rejects.toMatchObject({
      code: 1,
      stdout: expect.stringContaining('exited with 3'),
    });
  });

  it('writes CPU profiles with --profile', async () => {
    const profiles = join(directory, 'profiles');
    const { stderr } = await bench('--against=none', '--rows=put-1', `--profile=${profiles}`);
    expect(stderr).toMatch(/\d ms {2}\(idle\)/);
    expect(readdirSync(profiles)).toContain('put-1-warm-leader.cpuprofile');
  });

  it.each([
    ['', 'new revisions: found 0, expected 30'],
    ["echo 'Error distribution:'", 'the tool reports errors'],
    ['exit 3', 'exited with 3'],
  ])(
    'fails if the load tool writes no keys, with the extra shell command "%s" in the tool',
    async (more, message) => {
      const tool = join(directory, 'tool');
      const summary = '\nSummary:\n Total: 1 secs\n Requests/sec: 1\n 99% in 1 secs';
      writeFileSync(tool, `#!/bin/sh\necho '${summary}'\n${more}\n`, { mode: 0o755 });
      await expect(bench('--against=none', '--rows=put-1', `--tool=${tool}`)).rejects.toMatchObject(
        {
          code: 1,
          stdout: expect.stringMatching(`\\*\\*failed\\*\\*: .*${message}`),
        },
      );
    },
  );

  it('refuses a data directory in memory', () => {
    expect(() => syncMs('/dev/shm')).toThrow('is in memory');
  });

  it.each([
    ['--rounds=0', '--rounds must be'],
    ['--scale=x', '--scale must be'],
    ['--parallel=0', '--parallel must be'],
    ['--resume', '--resume needs --out'],
    ['--executable --dist=x', '--executable takes neither'],
    ['--rows=nothing', '"nothing" is not a row'],
    ['--rows=put-1 --publish', '--publish takes no other'],
  ])('rejects the invalid arguments "%s"', (args, message) => {
    expect(() => parseOptions(args.split(' '))).toThrow(message);
  });
});

describe('the benchmark report', () => {
  it.each([
    ['warm.rate', [150, 160, 170], '| 1.60 (1.50–1.70); goal 1.5 |'],
    ['warm.rate', [149.9], '| **1.49**; goal 1.5 |'],
    ['warm.rate', [90, 110, 120], '| **1.10 (0.90–1.20), inconclusive**; goal 1.5 |'],
    ['warm.p99', [100.1], '| **1.01**; goal 1 |'],
    ['warm.p99', [70, 90], '| 0.80 (0.70–0.90); goal 1 |'],
    ['cold.netRss', [151], '| **1.51**; goal 1.5 |'],
  ])(
    'shows the ratio to etcd and the goal if %s measures %j and etcd measures 100',
    (figure, ours, cell) => {
      const rounds = ours.map((value) => [value, 100]);
      expect(report({ 'txn-put': resultOf(figure, rounds) })).toContain(cell);
    },
  );

  it('marks a figure above its limit, and shows no goal against a build other than etcd', () => {
    expect(report({ progress: resultOf('maxMs', [[151, 1]]) })).toContain('**151 / 1**; goal 150');
    expect(report({ 'txn-put': resultOf('warm.rate', [[1, 1]], 'abc') })).toContain('| 1.00 |');
  });

  it('charts a lower rate as worse, and counts the faults that have no line', () => {
    const results = { 'txn-put': resultOf('warm.rate', [[50, 100]]) };
    const faults = { 'give-up': resultOf('put', [[100, 100]]) };
    const chart = chartOf({ ...results, ...faults });
    expect(chart).toContain(`<circle cx="${/x="(\d+)".*>2× worse/.exec(chart)?.[1]}"`);
    expect(chart).not.toContain('give-up');
    expect(chart).toContain('Of all 1 measured faults, etcd-node does worse in 1.');
  });

  it("charts a longer time than etcd's as worse, and draws no point for a failed benchmark", () => {
    const etcdctl = resultOf('ms', [[400, 100]]);
    const chart = chartOf({ etcdctl });
    expect(chart).toContain(`<circle cx="${/x="(\d+)".*>4× worse/.exec(chart)?.[1]}"`);
    expect(chartOf({ etcdctl: { ...etcdctl, failure: 'timeout' } })).not.toContain('<circle');
  });

  it('has a chart line for every workload, and a published measurement for every line', () => {
    const lines = SECTIONS.flatMap((section) => section.lines);
    expect(LOADS.filter(({ name }) => !lines.some(([row]) => row === name))).toEqual([]);
    const chart = chartOf(readResults(join(import.meta.dirname, 'results/node26.json')));
    const drawn = chart.split('<text').filter((line) => line.includes('<circle'));
    expect(drawn).toHaveLength(lines.length);
  });

  it('reports every comparison of a run with three servers', () => {
    const { conditions, ...result } = resultOf('warm.rate', [[200, 100, 50]]);
    const sides = [...conditions.sides, 'abc'];
    const results = { 'put-1': { ...result, conditions: { ...conditions, sides } } };
    expect(report(results)).toContain('against abc');
  });
});

describe('the regression guard', () => {
  const passes = (rounds: number[][], more = {}) => {
    const result = resultOf('warm.cpu', rounds);
    const sides = ['ours', 'best', 'newest'].slice(0, rounds[0]?.length);
    const conditions = { ...result.conditions, sides };
    return guard('row', { ...result, conditions, ...more }).passed;
  };

  it('passes if the median round is at most 15 percent worse', () => {
    expect(passes([300, 115, 50].map((ours) => [ours, 100]))).toBe(true);
    expect(passes([300, 116, 50].map((ours) => [ours, 100]))).toBe(false);
  });

  it('fails on a regression against either of two releases', () => {
    expect(passes([[120, 110, 110]])).toBe(true);
    expect(passes([[120, 100, 110]])).toBe(false);
    expect(passes([[120, 110, 100]])).toBe(false);
  });

  it.each([
    [[[HEARTBEAT_CALLS_MAX, 1]], true],
    [[[HEARTBEAT_CALLS_MAX + 1, 9000]], false],
    [[[0]], false],
    [[], false],
  ])(
    'checks the function calls per heartbeat against a fixed limit, not another build (rounds: %j)',
    (rounds, passed) => {
      expect(guard('heartbeat', resultOf('calls', rounds)).passed).toBe(passed);
    },
  );

  it('fails a build that makes too many function calls per heartbeat', {
    timeout: 120_000,
  }, async () => {
    const busy = 'setInterval(() => Array.from({ length: 1000 }, () => 0), 100).unref();';
    const copy = join(directory, 'busy');
    cpSync('dist', join(copy, 'dist'), { recursive: true });
    for (const name of ['node_modules', 'package.json'])
      symlinkSync(resolve(name), join(copy, name));
    appendFileSync(join(copy, 'dist/etcd.cjs'), `\n${busy}\n`);
    const dist = `--dist=${copy}`;
    await expect(
      bench('--guard', '--rows=heartbeat', '--against=none', dist),
    ).rejects.toMatchObject({
      code: 1,
      stdout: expect.stringMatching(/FAIL heartbeat: \d{4} calls/),
    });
  });

  it('fails a benchmark that reported an error or measured nothing', () => {
    expect(passes([[100, 100]], { failure: 'errors' })).toBe(false);
    for (const rounds of [[], [[100]], [[0, 100]], [[0, 0]]]) expect(passes(rounds)).toBe(false);
  });

  it('makes the compared builds wait at a barrier until each has arrived or dropped out', async () => {
    const barrier = new Barrier(3);
    const both = Promise.all([barrier.arrive(), barrier.arrive()]).then(() => 'started');
    expect(await Promise.race([both, setImmediate('waiting')])).toBe('waiting');
    barrier.leave();
    expect(await both).toBe('started');
  });
});

it.each([
  ['elections', [[0, 0]], true],
  [
    'elections',
    [
      [1, 0],
      [0, 0],
      [0, 0],
    ],
    false,
  ],
  ['failed', [[2, 1]], false],
  ['longestMs', [[120, 100]], true],
  ['longestMs', [[121, 100]], false],
  ['cpuMs', [[121, 100]], false],
  ['cpuMs', [], false],
])(
  'the benchmark of our effect on etcd peers passes the figure %s only if it meets its goal (rounds: %j)',
  (figure, rounds, passed) => {
    const at = NEIGHBOUR.lines?.findIndex((line) => line.figure === figure) ?? -1;
    expect(goalsOf(NEIGHBOUR, resultOf(figure, rounds))[at]?.passed).toBe(passed);
  },
);
