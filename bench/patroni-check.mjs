// Times `lab patroni check`, advice included, on a file with all of Patroni's defaults. It needs a
// build, PostgreSQL and Patroni. Further arguments go to the check.
// node bench/patroni-check.mjs [--patroni PROGRAM]

import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join } from 'node:path';

const MINUTES_MAX = 12;
const FAILURES = 10;

const dir = mkdtempSync(join(tmpdir(), 'etcd-bench-check-'));
const file = join(dir, 'patroni.yml');
writeFileSync(file, 'bootstrap:\n  dcs: {ttl: 30, loop_wait: 10, retry_timeout: 10}\n');
const program = join(import.meta.dirname, '../dist/etcd.js');
const args = [program, 'lab', 'patroni', 'check', file, '--out', dir, ...process.argv.slice(2)];
const startMs = performance.now();
spawnSync(process.execPath, args, { stdio: 'inherit', timeout: 3 * MINUTES_MAX * 60_000 });
const minutes = (performance.now() - startMs) / 60_000;

const { error, failures, advice } = JSON.parse(
  readFileSync(join(dir, 'patroni-check.json'), 'utf8'),
);
const runs = [...failures, ...advice.flatMap(({ reruns, priceRuns }) => [...reruns, ...priceRuns])];
const open = runs.filter(({ status, wasTooBusy }) => status === 'error' || wasTooBusy).length;
const isAdvised = advice.some(({ recommendedFor }) => recommendedFor.length > 0);
const isComplete = error === null && failures.length >= FAILURES && open === 0 && isAdvised;
const outcome = !isComplete ? 'INCOMPLETE' : minutes <= MINUTES_MAX ? 'met' : 'MISSED';
console.log(
  `\n${runs.length} runs (${open} not judged) in ${minutes.toFixed(1)} min on ` +
    `${availableParallelism()} cores. Goal of ${MINUTES_MAX} min: ${outcome}`,
);
process.exitCode = outcome === 'met' ? 0 : 1;
