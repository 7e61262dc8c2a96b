// How both servers behave as a store grows from nothing to many million small keys.
//   node bench/growth.mjs --other "/opt/etcd-3.7.1/etcd" --keys 0,1000000,5000000,20000000
// Only one server runs at a time. A store grows through all sizes; at each it is filled, killed and
// started, loaded, and killed and started again. It counts when every answer was right and all keys
// are there after each start. Writes bench/results/<date>-<commit>-growth.json.

import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { count } from './control.mjs';
import { generate } from './generate.mjs';
import { TXN_PUTS } from './growth-load.mjs';
import { figure, table } from './report.mjs';
import { cpuSeconds } from './run.mjs';
import { assertRealDisk, Server } from './server.mjs';
import { machine, machineText, PROGRAMS, say, side, writeResults } from './sides.mjs';

const MIB = 2 ** 20;
/** What an empty store holds here, since there must be something to read. */
const KEYS_MIN = 10_000;
const FILL_SECONDS_MAX = 7200;
const START_MS_MAX = 900_000;

const { values: options } = parseArgs({
  options: {
    ours: { type: 'string', default: PROGRAMS.ours },
    other: { type: 'string', default: PROGRAMS.other },
    alone: { type: 'boolean', default: false },
    keys: { type: 'string', default: '0,1000000,5000000,20000000' },
    /** Of the values that belong to the keys. */
    'value-bytes': { type: 'string', default: '16' },
    seconds: { type: 'string', default: '5' },
    'quota-gib': { type: 'string', default: '8' },
    dir: { type: 'string', default: tmpdir() },
    out: { type: 'string' },
    label: { type: 'string' },
  },
});
const seconds = Number(options.seconds);
const sizes = options.keys.split(',').map((keys) => Math.max(Number(keys), KEYS_MIN));

const FLAGS = [
  ...['--quota-backend-bytes', String(Number(options['quota-gib']) * 2 ** 30)],
  ...['--max-txn-ops', String(TXN_PUTS)],
];

/** @typedef {Record<string, number>} Figures */
/** @typedef {import('./run.mjs').RunResult} RunResult */

/** Of all measurements: what was answered wrongly or not at all. */
const faults = /** @type {string[]} */ ([]);

/**
 * @param {Server} server
 * @param {string} workload
 * @param {{ size: number, from?: number, count?: number, seconds?: number }} how
 */
async function load(server, workload, { seconds: length = seconds, ...how }) {
  const warmupSeconds = how.count === undefined ? 1 : 0;
  const valueBytes = Number(options['value-bytes']);
  const given = { seconds: length, warmupSeconds, valueBytes, ...how };
  const result = await generate({ workload, server, ...given });
  if (result.firstFault !== null) faults.push(`${server.label}, ${workload}: ${result.firstFault}`);
  return result;
}

/** @param {Server} server */
async function started(server) {
  await server.reservePorts();
  await server.start(['--initial-cluster', server.entry, ...FLAGS]);
  const ms = await server.firstWrite(START_MS_MAX);
  return { ms: Math.round(ms), cpuMs: Math.round(cpuSeconds(server.pid) * 1000) };
}

/**
 * @param {Server} server
 * @param {number} size
 */
async function killed(server, size) {
  await server.stop('SIGKILL');
  const { ms, cpuMs } = await started(server);
  const { rss, peakRss } = server.memory();
  const stored = await count(server);
  if (stored !== size) faults.push(`${server.label}: ${stored} of ${size} keys after SIGKILL`);
  return { ms, cpuMs, rss, peakRss };
}

/**
 * What a folder takes on the disk.
 * @param {string} path
 */
function diskMib(path) {
  let bytes = 0;
  for (const entry of readdirSync(path, { withFileTypes: true, recursive: true })) {
    // Files come and go while one looks.
    const file = statSync(join(entry.parentPath, entry.name), { throwIfNoEntry: false });
    if (file?.isFile() === true) bytes += file.blocks * 512;
  }
  return Math.round(bytes / MIB);
}

/**
 * @param {Server} server which does not run
 * @param {number} from
 * @param {number} size
 * @returns {Promise<Figures>}
 */
async function measureSize(server, from, size) {
  await started(server);
  const fill = /** @type {RunResult & { meanwhile: Figures }} */ (
    await load(server, 'growth-fill', {
      ...{ from, size, count: Number.MAX_SAFE_INTEGER, seconds: FILL_SECONDS_MAX },
    })
  );
  const filled = server.memory();
  const databaseMib = diskMib(join(server.dataPath, 'member/snap'));
  const diskWithLogMib = diskMib(server.dataPath);
  const afterFill = await killed(server, size);
  const one = await load(server, 'growth-put-one', { size });
  const put = await load(server, 'growth-put', { size });
  const range = await load(server, 'growth-range', { size });
  const range1000 = await load(server, 'growth-range-1000', { size });
  const loaded = server.memory();
  const again = await killed(server, size);
  await server.stop();
  return {
    keys: size,
    fillPerSecond: fill.perSecond,
    fillCpuMicroseconds: Number((fill.serverCpuSecondsPer1000 * 1000).toPrecision(3)),
    fillReadP50Ms: fill.meanwhile.p50,
    fillReadP99Ms: fill.meanwhile.p99,
    fillReadMaxMs: fill.meanwhile.max,
    putP50Ms: one.latencyMs.p50,
    putP99Ms: one.latencyMs.p99,
    putMaxMs: one.latencyMs.max,
    putPerSecond: put.perSecond,
    putCpuMicroseconds: Number((put.serverCpuSecondsPer1000 * 1000).toPrecision(3)),
    putSaturatedMaxMs: put.latencyMs.max,
    rangePerSecond: range.perSecond,
    rangeCpuMicroseconds: Number((range.serverCpuSecondsPer1000 * 1000).toPrecision(3)),
    range1000PerSecond: range1000.perSecond,
    range1000CpuMicroseconds: Number((range1000.serverCpuSecondsPer1000 * 1000).toPrecision(3)),
    fillPeakMib: filled.peakRss,
    fillRssMib: filled.rss,
    fillAnonMib: filled.anon,
    loadedRssMib: loaded.rss,
    loadedAnonMib: loaded.anon,
    databaseMib,
    diskMib: diskWithLogMib,
    startAfterFillMs: afterFill.ms,
    startAfterFillCpuMs: afterFill.cpuMs,
    startMs: again.ms,
    startCpuMs: again.cpuMs,
    startRssMib: again.rss,
    startPeakMib: again.peakRss,
    strangersCores: Math.max(...[fill, put, range].map((each) => each.strangersCores)),
  };
}

/** @typedef {{ label: string, keys: Figures[] }} Result */

const ROWS = /** @type {const} */ ([
  ['fillPerSecond', 'filling, keys per second'],
  ['fillCpuMicroseconds', 'filling, µs of CPU time for each key'],
  ['fillReadMaxMs', 'longest read meanwhile, ms'],
  ['putP50Ms', 'put, 1 client, median, ms'],
  ['putP99Ms', 'put, 1 client, p99, ms'],
  ['putPerSecond', 'put, 100 × 10, per second'],
  ['putCpuMicroseconds', 'the same, µs of CPU time for each'],
  ['rangePerSecond', 'range of 1 key, 100 × 10, per second'],
  ['rangeCpuMicroseconds', 'the same, µs of CPU time for each'],
  ['range1000PerSecond', 'range of 1 000 keys, 16 × 1, per second'],
  ['range1000CpuMicroseconds', 'the same, µs of CPU time for each'],
  ['fillRssMib', 'resident memory once filled, MiB'],
  ['fillAnonMib', 'of it the process’ own, MiB'],
  ['databaseMib', 'database on disk, MiB'],
  ['startAfterFillMs', 'SIGKILL after filling: start to first write, ms'],
  ['startAfterFillCpuMs', 'the same, ms of CPU time'],
  ['startMs', 'SIGKILL after the other loads: start to first write, ms'],
  ['startCpuMs', 'the same, ms of CPU time'],
  ['startRssMib', 'resident memory after that, MiB'],
]);

/** @param {readonly Result[]} results */
function tableOf([ours, other]) {
  const rows = ROWS.map(([name, title]) => {
    const cells = ours.keys.map((figures, i) => {
      const [a, b] = [figures[name], other?.keys[i]?.[name]];
      return b === undefined ? figure(a) : `${figure(a)} / ${figure(b)} = ${figure(a / b)}`;
    });
    return [title, ...cells];
  });
  return table(['keys', ...sizes.map(figure)], rows);
}

async function main() {
  const parent = mkdtempSync(join(options.dir, 'etcd-growth-'));
  assertRealDisk(parent);
  const programs = [side('ours', options.ours)];
  if (!options.alone) programs.push(side('etcd', options.other));
  const servers = programs.map((program) => new Server({ ...program, parent }));
  try {
    const about = machine(parent);
    say(machineText(about));
    /** @type {Result[]} */
    const results = programs.map(({ label }) => ({ label, keys: [] }));
    // After each step, since all of them take long.
    const save = () => {
      const { out, label } = options;
      return writeResults(
        { out, label, suffix: '-growth' },
        {
          ...{ what: 'as a store grows', machine: about, faults, sides: results },
          versions: programs.map(({ version }) => version),
          settings: { seconds, quotaGib: Number(options['quota-gib']), txnPuts: TXN_PUTS },
        },
      );
    };
    for (const [i, size] of sizes.entries()) {
      for (const [which, server] of servers.entries()) {
        const figures = await measureSize(server, sizes[i - 1] ?? 0, size);
        results[which].keys.push(figures);
        say(`${server.label}: ${JSON.stringify(figures)}`);
      }
      save();
    }
    console.log(`${tableOf(results)}\n\n${save()}`);
  } finally {
    for (const server of servers) await server.remove();
    rmSync(parent, { recursive: true, force: true });
  }
  for (const fault of faults) say(fault);
  return faults.length === 0;
}

process.exitCode = (await main()) ? 0 : 1;
