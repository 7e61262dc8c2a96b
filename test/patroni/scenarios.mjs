// Runs the shipped Patroni scenarios repeatedly and prints a table. Exits with 0 only if in every
// run exactly the expectations marked "# fails" failed. Needs a build.
// node test/patroni/scenarios.mjs [--runs 5] [--parallel 3] [--keep] [--patroni PROGRAM]... [NAME...]
import { execFile, execFileSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, parse } from 'node:path';
import { parseArgs } from 'node:util';

const ROOT = join(import.meta.dirname, '../..');
const SHIPPED = join(ROOT, 'docs/patroni/scenarios');
const { TEST_ARCHIVE } = process.env;
const ETCD = TEST_ARCHIVE
  ? [join(TEST_ARCHIVE, 'etcd')]
  : [process.execPath, join(ROOT, 'dist/etcd.js')];
const RUN_MS_MAX = 900_000;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    runs: { type: 'string', default: '5' },
    parallel: { type: 'string', default: '3' },
    patroni: { type: 'string', multiple: true, default: ['patroni'] },
    keep: { type: 'boolean', default: false },
  },
});
if (![values.runs, values.parallel].every((count) => /^[1-9]\d?$/.test(count))) {
  throw new Error('--runs and --parallel must be from 1 to 99');
}
const names = positionals.length > 0 ? positionals : readdirSync(SHIPPED).map((f) => parse(f).name);
const rows = names.flatMap((name) =>
  values.patroni.map((patroni) => ({
    name,
    patroni,
    version: execFileSync(patroni, ['--version'], { encoding: 'utf8' }).trim(),
    lines: readFileSync(join(SHIPPED, `${name}.yml`), 'utf8').split('\n'),
    runs: [],
  })),
);
const results = mkdtempSync(join(tmpdir(), 'patroni-scenarios-'));
const queue = Array.from({ length: Number(values.runs) }, () => rows)
  .flat()
  .entries();

async function work() {
  for (const [i, { name, patroni, version, lines, runs }] of queue) {
    const out = mkdtempSync(join(results, `${i}-${name}-`));
    const args = ['lab', 'patroni', 'run', name, '--patroni', patroni, '--out', out];
    const code = await new Promise((resolve) => {
      const [file, ...words] = [...ETCD, ...args];
      execFile(file, words, { cwd: out, timeout: RUN_MS_MAX }, (error, ...output) => {
        writeFileSync(join(out, 'output.txt'), output.join(''));
        resolve(error === null ? 0 : error.code);
      });
    });
    const result = JSON.parse(readFileSync(join(out, `${name}.json`), 'utf8'));
    const fails = (line) => line.endsWith('# fails');
    const wrong = result.checks.filter(
      ({ line, status }) => status !== (fails(lines[line - 1]) ? 'failed' : 'passed'),
    );
    const isRight = code === (lines.some(fails) ? 1 : 0) && wrong.length === 0;
    runs.push({ ...result, code, isRight });
    const causes = [result.error ?? [], wrong.map((one) => `${one.text}: ${one.observed}`)].flat();
    console.error(`${name}, ${version}:`, isRight ? 'as expected' : `WRONG: ${causes.join('; ')}`);
  }
}

function range(runs, pick) {
  const known = runs.map(pick).filter(Number.isFinite).map(Math.round);
  const ends = known.length === 0 ? [] : [Math.min(...known), Math.max(...known)];
  return [...new Set(ends)].join('-') + (known.length < runs.length ? '?' : '');
}

await Promise.all(Array.from({ length: Number(values.parallel) }, work));
console.table(
  rows.map(({ name, version, runs }) => ({
    scenario: name,
    version,
    'as expected': `${runs.filter(({ isRight }) => isRight).length} of ${runs.length}`,
    exits: runs.map(({ code }) => code).join(''),
    'unavailable s': range(runs, ({ verdict }) => verdict?.unavailableMs / 1000),
    'two primaries s': range(runs, ({ verdict }) => verdict?.splitBrain.ms / 1000),
    'lost rows': range(runs, ({ verdict }) => verdict?.lost.length),
    'last primary': runs.map(({ verdict }) => /\d$/.exec(verdict?.primary) ?? '?').join(''),
    'run s': range(runs, ({ durationMs }) => durationMs / 1000),
  })),
);
if (rows.some(({ runs }) => runs.some(({ isRight }) => !isRight))) process.exitCode = 1;
if (values.keep || process.exitCode === 1) console.log(`The results are in ${results}`);
else rmSync(results, { recursive: true });
