// What a member with a million small keys does now and then: it starts after SIGKILL, hashes all it
// has, and deletes a million old revisions.
//   node bench/upkeep.mjs --other "/opt/etcd-3.7.1/etcd" [--keys 1000000] [--rounds 5] [--start]
// With --start it only starts.
// Each round founds a server of its own, one at a time. etcd deletes a thousand revisions and then
// rests for 10 ms, and so does this server: of a compaction, the processor time says more.

import { tmpdir } from 'node:os';
import { parseArgs } from 'node:util';
import { compact, hashKv, status } from './control.mjs';
import { generate } from './generate.mjs';
import { TXN_PUTS } from './growth-load.mjs';
import { count } from './lifecycle.mjs';
import { cpuSeconds } from './run.mjs';
import { Server } from './server.mjs';
import { compareRounds, PROGRAMS, say } from './sides.mjs';

const FILL_SECONDS_MAX = 600;
const START_MS_MAX = 300_000;

const { values } = parseArgs({
  options: {
    ours: { type: 'string', default: PROGRAMS.ours },
    other: { type: 'string', default: PROGRAMS.other },
    keys: { type: 'string', default: '1000000' },
    rounds: { type: 'string', default: '5' },
    start: { type: 'boolean', default: false },
    dir: { type: 'string', default: tmpdir() },
    out: { type: 'string' },
    label: { type: 'string' },
  },
});
const size = Number(values.keys);

/** @param {Server} server */
async function start(server) {
  await server.reservePorts();
  const flags = ['--max-txn-ops', String(TXN_PUTS), '--quota-backend-bytes', String(2 ** 33)];
  await server.start(['--initial-cluster', server.entry, ...flags]);
  return server.firstWrite(START_MS_MAX);
}

/** @param {Server} server */
async function fill(server) {
  const how = {
    seconds: FILL_SECONDS_MAX,
    warmupSeconds: 0,
    from: 0,
    size,
    count: Number.MAX_SAFE_INTEGER,
  };
  const { firstFault } = await generate({ workload: 'growth-fill', server, ...how });
  if (firstFault !== null) throw new Error(`${server.label}: ${firstFault}`);
}

/**
 * @template T
 * @param {Server} server
 * @param {() => Promise<T>} work
 */
async function timed(server, work) {
  const cpu = cpuSeconds(server.pid);
  const began = performance.now();
  const result = await work();
  return { ms: performance.now() - began, cpuMs: (cpuSeconds(server.pid) - cpu) * 1000, result };
}

/**
 * @param {import('./sides.mjs').Side} of
 * @param {string} parent
 */
async function measure({ label, command }, parent) {
  const server = new Server({ label, command, parent });
  try {
    await start(server);
    const emptyMib = server.memory().rss;
    await fill(server);
    const filledMib = server.memory().rss;
    await server.stop('SIGKILL');
    const startMs = await start(server);
    const startCpuMs = cpuSeconds(server.pid) * 1000;
    const started = { emptyMib, filledMib, startedMib: server.memory().rss, startMs, startCpuMs };
    const stored = await count(server);
    if (stored !== size) throw new Error(`${label}: ${stored} of ${size} keys after SIGKILL`);
    if (values.start) {
      say(`${label}: ${JSON.stringify(started)}`);
      return started;
    }
    await fill(server);
    const { revision } = await status(server.port);
    const hash = await timed(server, () => hashKv(server.port, revision));
    const again = await timed(server, () => hashKv(server.port, revision));
    if (again.result !== hash.result) throw new Error(`${label}: two hashes of the same differ`);
    const compaction = await timed(server, () => compact(server.port, revision));
    const round = {
      ...started,
      ...{ hashMs: hash.ms, hashCpuMs: hash.cpuMs, hashAgainMs: again.ms },
      ...{ compactionMs: compaction.ms, compactionCpuMs: compaction.cpuMs },
    };
    say(`${label}: ${JSON.stringify(round)}`);
    return round;
  } finally {
    await server.remove();
  }
}

const rows = [
  {
    ...{ what: `SIGKILL, start to first write with ${size} keys`, unit: 'ms' },
    ...{ figure: 'startMs', cpu: 'startCpuMs' },
  },
  {
    ...{ what: `HashKV over ${2 * size} revisions`, unit: 'ms' },
    ...{ figure: 'hashMs', cpu: 'hashCpuMs' },
  },
  { what: 'the same once more', unit: 'ms', figure: 'hashAgainMs' },
  {
    ...{ what: `physical compaction of ${size} revisions`, unit: 'ms' },
    ...{ figure: 'compactionMs', cpu: 'compactionCpuMs' },
  },
];
const suffix = values.start ? '-start' : '-upkeep';
await compareRounds({ ...values, suffix }, measure, values.start ? rows.slice(0, 1) : rows);
