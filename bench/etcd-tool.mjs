// Runs etcd's own `benchmark` tool against a server and checks the outcome.

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { contents, status } from './control.mjs';
import { cpuSeconds } from './run.mjs';
import { HOST } from './server.mjs';

const run = promisify(execFile);
const LOAD_MS_MAX = 900_000;
/** The tool reports no 99th percentile of fewer requests. */
const REQUESTS_MIN = 200;

/**
 * `writes` is the number of keys that a request writes: none for a range, several for a txn.
 * @typedef {{ name: string, what: string, total: number, clients: number, connections: number,
 *   writes: number, valueBytes: number }} Load
 * @typedef {Awaited<ReturnType<typeof runTool>>} ToolRun
 */

const ONE = { clients: 1, connections: 1 };
const SOME = { clients: 64, connections: 16 };
const MANY = { clients: 1000, connections: 100 };
const PUT = { what: 'puts of 256 B', writes: 1, valueBytes: 256 };

/** @type {readonly Load[]} */
export const LOADS = [
  { name: 'serial-puts', total: 3000, ...ONE, ...PUT },
  { name: 'puts', total: 60_000, ...MANY, ...PUT },
  { name: 'large-puts', total: 10_000, ...SOME, ...PUT, what: 'puts of 8 KiB', valueBytes: 8192 },
  { name: 'ranges', total: 60_000, ...MANY, what: 'ranges', writes: 0, valueBytes: 0 },
  { name: 'txns', total: 10_000, ...SOME, ...PUT, what: 'txns of 8 puts', writes: 8 },
];
/** @type {Load} */
export const FILL = { name: 'fill', total: 4000, ...SOME, ...PUT, writes: 50 };

/**
 * @param {Load} load
 * @param {number} scale
 */
export function scaled(load, scale) {
  return { ...load, total: Math.max(REQUESTS_MIN, Math.round(load.total * scale)) };
}

/** @param {Load} load */
function argumentsOf({ total, clients, connections, writes, valueBytes }) {
  const common = `--precise --total ${total} --clients ${clients} --conns ${connections}`;
  // Server.firstWrite stores this key.
  if (writes === 0) return `range bench-start ${common}`;
  const command = writes === 1 ? 'put --sequential-keys' : `txn-put --txn-ops ${writes}`;
  return `${command} --key-space-size ${total * writes} --val-size ${valueBytes} ${common}`;
}

/**
 * Rejects if a request failed or the store does not hold what the tool wrote.
 * @param {string} tool
 * @param {Load} load
 * @param {readonly import('./server.mjs').Server[]} members the first one receives the requests
 */
export async function runTool(tool, load, members) {
  const [{ port, label }] = members;
  const { revision } = await status(port);
  const cpu = () => members.reduce((sum, { pid }) => sum + cpuSeconds(pid), 0);
  const cpuBefore = cpu();
  const args = [...argumentsOf(load).split(' '), `--endpoints=${HOST}:${port}`];
  const running = run(tool, args, { timeout: LOAD_MS_MAX, maxBuffer: 2 ** 24 });
  const kill = () => running.child.kill();
  process.once('exit', kill);
  const { stdout } = await running.finally(() => process.off('exit', kill));
  const read = (/** @type {RegExp} */ pattern) => Number(pattern.exec(stdout)?.[1]);
  const result = {
    perSecond: read(/Requests\/sec:\s+(\S+)/),
    p50Ms: read(/ 50% in (\S+)/) * 1000,
    p99Ms: read(/ 99% in (\S+)/) * 1000,
    cpuMicros: ((cpu() - cpuBefore) / load.total) * 1e6,
    peakRssMib: Math.max(...members.map((member) => member.memory().peakRss)),
  };
  if (stdout.includes('Error distribution') || !Object.values(result).every(Number.isFinite)) {
    throw new Error(`${load.name} failed on ${label}:\n${stdout.slice(-1500)}`);
  }
  const revisions = (await status(port)).revision - revision;
  const expected = load.writes === 0 ? 0 : load.total;
  if (revisions !== expected) {
    throw new Error(`${load.name} made ${revisions} revisions on ${label}, not ${expected}`);
  }
  await checkStore(load, members[0]);
  return result;
}

/**
 * @param {Load} load
 * @param {import('./server.mjs').Server} server
 */
export async function checkStore({ name, total, writes, valueBytes }, { port, label }) {
  const { count, firstValue } = await contents(port);
  // One key is Server.firstWrite's. The tool's first key sorts before it.
  if (count !== total * writes + 1 || (writes > 0 && firstValue.length !== valueBytes)) {
    throw new Error(
      `after ${name}, ${label} has ${count} keys, the first of ${firstValue.length} B`,
    );
  }
}
