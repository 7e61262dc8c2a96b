// What a member with a million small keys does now and then: it starts after SIGKILL, hashes all it
// has, and deletes a million old revisions.
//   node bench/upkeep.mjs --other "/opt/etcd-3.7.1/etcd" [--keys 1000000] [--rounds 5] [--start]
// With --start it only starts. With --backups it measures instead the latency of puts during one
// scheduled backup a round, and the memory of `etcdctl du` against both servers.
// Each round founds a server of its own, one at a time. etcd deletes a thousand revisions and then
// rests for 10 ms, and so does this server: of a compaction, the processor time says more.

import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs, promisify } from 'node:util';
import { compact, count, hashKv, status } from './control.mjs';
import { generate } from './generate.mjs';
import { TXN_PUTS } from './growth-load.mjs';
import { monotonicMs, Paced } from './paced.mjs';
import { cpuSeconds } from './run.mjs';
import { assertRealDisk, Server } from './server.mjs';
import { compareRounds, machine, machineText, PROGRAMS, say, side } from './sides.mjs';

const FILL_SECONDS_MAX = 600;
const START_MS_MAX = 300_000;
const PUT_INTERVAL_MS = 2;
const WARMUP_MS = 10_000;
const USUAL_MS = 15_000;
const BACKUP_MS_MAX = 300_000;
const ETCDCTL = join(import.meta.dirname, '../dist/etcdctl.js');
/** Not `maxRSS`, which starts at the size of the parent process. */
const PRINT_STATUS =
  "data:text/javascript,import fs from 'node:fs';" +
  "process.on('exit', () => console.error(fs.readFileSync('/proc/self/status', 'latin1')))";

const { values } = parseArgs({
  options: {
    ours: { type: 'string', default: PROGRAMS.ours },
    other: { type: 'string', default: PROGRAMS.other },
    keys: { type: 'string', default: '1000000' },
    rounds: { type: 'string', default: '5' },
    start: { type: 'boolean', default: false },
    backups: { type: 'boolean', default: false },
    dir: { type: 'string', default: tmpdir() },
    out: { type: 'string' },
    label: { type: 'string' },
  },
});
const size = Number(values.keys);

/**
 * @param {Server} server
 * @param {string[]} more
 */
async function start(server, more = []) {
  await server.reservePorts();
  const flags = ['--max-txn-ops', String(TXN_PUTS), '--quota-backend-bytes', String(2 ** 33)];
  await server.start(['--initial-cluster', server.entry, ...flags, ...more]);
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

/** @param {Server} server */
async function du(server) {
  const args = [ETCDCTL, 'du', '--depth=9', '-w=json', `--endpoints=127.0.0.1:${server.port}`];
  const options = { timeout: START_MS_MAX, maxBuffer: 2 ** 30 };
  const { ms, result } = await timed(server, () =>
    promisify(execFile)(process.execPath, ['--import', PRINT_STATUS, ...args], options),
  );
  const { total, prefixes } = JSON.parse(result.stdout);
  if (total.keys < size) throw new Error(`${server.label}: du found ${total.keys} of ${size} keys`);
  const peakMib = Math.round(Number(/VmHWM:\s*(\d+)/.exec(result.stderr)?.[1]) / 1024);
  const found = `${total.keys} keys in ${prefixes.length} prefixes`;
  say(`du of ${found} on ${server.label}: ${Math.round(ms)} ms, peak RSS ${peakMib} MiB`);
}

/**
 * @param {Server} server It fails to back up every second, until `dir` is created here.
 * @param {string} dir
 */
async function putsDuringBackup(server, dir) {
  const paced = new Paced({ members: [server], intervalMs: PUT_INTERVAL_MS });
  /** @param {string} suffix */
  const appeared = async (suffix) => {
    for (const end = monotonicMs() + BACKUP_MS_MAX; monotonicMs() < end; await sleep(50)) {
      const name = readdirSync(dir).find((one) => one.endsWith(suffix));
      if (name !== undefined) return { atMs: monotonicMs(), path: join(dir, name) };
    }
    throw new Error(`no backup:\n${server.logTail()}`);
  };
  try {
    await sleep(WARMUP_MS);
    const rounds = [];
    while (rounds.length < Number(values.rounds)) {
      await sleep(USUAL_MS);
      const usualEnd = monotonicMs();
      mkdirSync(dir);
      const began = await appeared('.part');
      const ended = await appeared('.db');
      rounds.push({ usualEnd, began, ended, mib: Math.round(statSync(ended.path).size / 2 ** 20) });
      rmSync(dir, { recursive: true, maxRetries: 3 });
      // The next backup may have begun, and fails when it reads its file back.
      await sleep(ended.atMs - began.atMs);
    }
    const record = await paced.stop();
    if (record.fault !== null) throw new Error(record.fault);
    for (const { usualEnd, began, ended, mib } of rounds) {
      const usual = record.latencies(usualEnd - USUAL_MS, usualEnd);
      const during = record.latencies(began.atMs, ended.atMs);
      say(`backup of ${mib} MiB: ${Math.round(ended.atMs - began.atMs)} ms`);
      say(`  put latency in ms, usual: ${JSON.stringify(usual)}`);
      say(`  put latency in ms, during the backup: ${JSON.stringify(during)}`);
      say(`  p99 during the backup / usual: ${(during.p99 / usual.p99).toFixed(2)}`);
    }
  } finally {
    paced.kill();
  }
}

async function measureBackups() {
  assertRealDisk(values.dir);
  const parent = mkdtempSync(join(values.dir, 'etcd-bench-'));
  const dir = join(parent, 'backups');
  try {
    say(machineText(machine(parent)));
    for (const { label, command } of [side('ours', values.ours), side('other', values.other)]) {
      const server = new Server({ label, command, parent });
      const isOurs = label === 'ours';
      try {
        await start(server, isOurs ? [`--ext-backup-dir=${dir}`, '--ext-backup-interval=1s'] : []);
        await fill(server);
        await du(server);
        if (isOurs) await putsDuringBackup(server, dir);
      } finally {
        await server.remove();
      }
    }
  } finally {
    rmSync(parent, { recursive: true, force: true });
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
if (values.backups) await measureBackups();
else await compareRounds({ ...values, suffix }, measure, values.start ? rows.slice(0, 1) : rows);
