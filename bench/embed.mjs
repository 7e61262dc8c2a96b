// What an etcd inside a test costs, in one command, beside etcd's binary where there is one.
//   node bench/embed.mjs [--other CMD] [--rounds 60] [--out FILE]
//   node bench/embed.mjs --baseline DIR    only warm starts, beside the built checkout in DIR
// Processor time is that of this process, garbage collection included; it says more than the clock
// where others use the machine. All figures are of warm starts: the first ones are left out.

import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { Cluster } from './cluster.mjs';
import { figure, spread } from './report.mjs';
import { Server } from './server.mjs';
import { machine, machineText, PROGRAMS, say, side, writeResults } from './sides.mjs';

const ROOT = join(dirname(fileURLToPath(import.meta.url)), '..');
const ENTRY = join(ROOT, 'dist', 'index.mjs');
const WARM_UP = 15;
const KEYS = 10_000;
const MANY = 100;
const IMPORTS = 9;
const ETCD_ROUNDS = 5;
const READY_MS_MAX = 30_000;

const { values } = parseArgs({
  options: {
    other: { type: 'string', default: PROGRAMS.other },
    rounds: { type: 'string', default: '60' },
    baseline: { type: 'string' },
    out: { type: 'string' },
    label: { type: 'string' },
  },
});
const rounds = Number(values.rounds);

/** @typedef {{ cpuMs: number[], wallMs: number[] }} Times */
/** @typedef {{ close(): Promise<void> }} Closable */

function cpuMs() {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

/**
 * @template T
 * @param {Times} times
 * @param {() => Promise<T>} work
 */
async function timed(times, work) {
  const [cpu, wall] = [cpuMs(), performance.now()];
  const result = await work();
  times.cpuMs.push(cpuMs() - cpu);
  times.wallMs.push(performance.now() - wall);
  return result;
}

/** @returns {Times} */
const noTimes = () => ({ cpuMs: [], wallMs: [] });

/** @param {() => Promise<Closable>} begin */
async function livesOf(begin) {
  for (let i = 0; i < WARM_UP; i++) await (await begin()).close();
  const [start, close] = [noTimes(), noTimes()];
  for (let i = 0; i < rounds; i++) {
    const opened = await timed(start, begin);
    await timed(close, () => opened.close());
  }
  return { start, close };
}

/** Importing happens once in a process. */
function imports() {
  const times = noTimes();
  const script = `const [cpu, wall] = [process.cpuUsage(), performance.now()];
    await import(${JSON.stringify(ENTRY)});
    const { user, system } = process.cpuUsage(cpu);
    console.log(JSON.stringify([(user + system) / 1000, performance.now() - wall]));`;
  for (let i = 0; i < IMPORTS; i++) {
    const told = execFileSync(process.execPath, ['--input-type=module', '-e', script]);
    const [cpu, wall] = JSON.parse(told.toString());
    times.cpuMs.push(cpu);
    times.wallMs.push(wall);
  }
  return times;
}

/** Each test has a fresh store and a client that writes; the time includes their end. */
function vitestTests() {
  // Inside of the package, so that it is found by its name.
  const folder = mkdtempSync(join(ROOT, 'bench', 'vitest-'));
  try {
    const report = join(folder, 'report.json');
    writeFileSync(join(folder, 'vitest.config.js'), 'export default {};');
    writeFileSync(
      join(folder, 'stores.test.js'),
      `import { test } from 'etcd-node/vitest';
      for (let i = 0; i < ${MANY}; i++) {
        test('store ' + i, async ({ client }) => {
          if ((await client.put('a', 'b')).revision !== 2) throw new Error('not a fresh store');
        });
      }`,
    );
    const vitest = join(ROOT, 'node_modules', 'vitest', 'vitest.mjs');
    const words = ['run', '--root', folder, '--reporter=json', `--outputFile=${report}`];
    const { stdout, status } = spawnSync(process.execPath, [vitest, ...words], { cwd: folder });
    if (status !== 0) throw new Error(`vitest failed: ${stdout}`);
    const { testResults, numPassedTests } = JSON.parse(readFileSync(report, 'utf8'));
    if (numPassedTests !== MANY) throw new Error(`${numPassedTests} of ${MANY} tests passed`);
    const [{ startTime, endTime }] = testResults;
    return (endTime - startTime) / MANY;
  } finally {
    rmSync(folder, { recursive: true });
  }
}

/** @param {typeof import('../src/index.ts')} api */
async function manyMembers({ startEtcd }) {
  const before = process.memoryUsage.rss();
  const times = noTimes();
  const members = await timed(times, async () => {
    const started = await Promise.all(Array.from({ length: MANY }, () => startEtcd()));
    await Promise.all(started.map(({ client }) => client.put('a', 'b')));
    return started;
  });
  const mibEach = (process.memoryUsage.rss() - before) / MANY / 2 ** 20;
  await Promise.all(members.map((each) => each.close()));
  return { cpuMs: times.cpuMs[0] / MANY, wallMs: times.wallMs[0] / MANY, mibEach };
}

/** Wall clock only: its processes are not children of the same loop. */
async function etcdItself() {
  const { command, version } = side('etcd', values.other);
  const parent = mkdtempSync(join(tmpdir(), 'etcd-bench-embed-'));
  /** @type {Record<'one' | 'three' | 'stop', number[]>} */
  const ms = { one: [], three: [], stop: [] };
  try {
    for (let i = 0; i < ETCD_ROUNDS; i++) {
      const server = new Server({ label: 'one', command, parent });
      await server.start();
      ms.one.push(await server.firstWrite(READY_MS_MAX));
      const stopping = performance.now();
      await server.stop();
      ms.stop.push(performance.now() - stopping);
      await server.remove();
      const cluster = new Cluster({ label: 'three', command, parent });
      const began = performance.now();
      await cluster.start();
      ms.three.push(performance.now() - began);
      for (const member of cluster.members) await member.remove();
    }
  } finally {
    rmSync(parent, { recursive: true, force: true });
  }
  return { version, one: spread(ms.one), three: spread(ms.three), stop: spread(ms.stop) };
}

/** @param {Times} times */
function summary({ cpuMs, wallMs }) {
  return { cpuMs: spread(cpuMs), wallMs: spread(wallMs) };
}

/**
 * The builds take turns, so that both see the same load on the machine.
 * @param {readonly (typeof import('../src/index.ts'))[]} builds
 */
async function compareStarts(builds) {
  const seed = Object.fromEntries(Array.from({ length: KEYS }, (_, i) => [`key-${i}`, `${i}`]));
  const sides = await Promise.all(
    builds.map(async (build) => ({ ...build, seeded: await build.startEtcd({ seed }) })),
  );
  /** @type {Record<string, (side: (typeof sides)[number]) => Promise<Closable>>} */
  const cases = {
    start: (side) => side.startEtcd(),
    'start to first write': async (side) => {
      const etcd = await side.startEtcd();
      await etcd.client.put('a', 'b');
      return etcd;
    },
    [`fork with ${KEYS} keys`]: (side) => side.seeded.fork(),
  };
  process.stdout.write('| CPU ms, median (minimum) | this build | baseline |\n|---|---|---|\n');
  for (const [name, begin] of Object.entries(cases)) {
    const runs = sides.map((side) => ({ side, times: noTimes() }));
    for (let round = -WARM_UP; round < rounds; round++) {
      for (const { side, times } of runs) {
        await (await timed(round < 0 ? noTimes() : times, () => begin(side))).close();
      }
    }
    const cells = runs
      .map(({ times }) => spread(times.cpuMs))
      .map(({ median, min }) => `${figure(median)} (${figure(min)})`);
    process.stdout.write(`| ${name} | ${cells.join(' | ')} |\n`);
  }
}

const about = machine(tmpdir());
say(machineText(about));
const api = await import(ENTRY);
const { startEtcd, startCluster } = api;
if (values.baseline !== undefined) {
  const entry = pathToFileURL(resolve(values.baseline, 'dist', 'index.mjs'));
  await compareStarts([api, await import(entry.href)]);
  process.exit(0);
}
const one = await livesOf(async () => {
  const etcd = await startEtcd();
  await etcd.client.put('a', 'b');
  return etcd;
});
const three = await livesOf(async () => {
  const cluster = await startCluster(3);
  await cluster.client.put('a', 'b');
  return cluster;
});
const seed = Object.fromEntries(Array.from({ length: KEYS }, (_, i) => [`key-${i}`, `value-${i}`]));
const seeded = await startEtcd({ seed });
const forked = await livesOf(() => seeded.fork());
await seeded.close();
const many = await manyMembers(api);
const perTest = vitestTests();
const imported = imports();

/** @type {Awaited<ReturnType<typeof etcdItself>> | null} */
let etcd = null;
try {
  etcd = await etcdItself();
} catch (error) {
  say(`not compared with etcd: ${error instanceof Error ? error.message : error}`);
}

/** @type {readonly [string, ReturnType<typeof summary>, number, number | undefined][]} */
const lines = [
  ['start to first write', summary(one.start), 8, etcd?.one.median],
  ['three members, to first write', summary(three.start), 40, etcd?.three.median],
  [`fork with ${KEYS} keys`, summary(forked.start), 5, undefined],
  ['close', summary(one.close), 10, etcd?.stop.median],
  ['close of three', summary(three.close), 10, undefined],
  ['import', summary(imported), 100, undefined],
];
const version = etcd === null ? '' : ` ${etcd.version}`;
const rows = [
  `| ms, median (minimum) | processor | clock | goal | etcd${version}, clock |`,
  '|---|---|---|---|---|',
  ...lines.map(([what, { cpuMs: cpu, wallMs: wall }, goal, other]) => {
    const text = (/** @type {{ median: number, min: number }} */ { median, min }) =>
      `${figure(median)} (${figure(min)})`;
    const theirs = other === undefined ? '–' : figure(other);
    return `| ${what} | ${text(cpu)} | ${text(wall)} | ${goal} | ${theirs} |`;
  }),
  `| each of ${MANY} members at once | ${figure(many.cpuMs)} | ${figure(many.wallMs)} | – | – |`,
  `| each of ${MANY} tests in vitest | – | ${figure(perTest)} | 30 | – |`,
];
process.stdout.write(`${rows.join('\n')}\n`);
const figures = lines.map(([what, times, goalMs]) => ({ what, goalMs, ...times }));
const results = { machine: about, rounds, figures, many, perTestMs: perTest, etcd };
say(writeResults({ out: values.out, label: values.label, suffix: '-embed' }, results));
