// Loads of etcd's own benchmark tool, which other people's figures come from too:
//   node bench/etcd-tool.mjs --tool /opt/benchmark [--ours CMD] [--other CMD] [--rounds 5]
// The tool is built from tools/benchmark of etcd's sources. Each load has servers of its own, which
// stay for all its rounds. The first round, in which V8 still compiles, is also told by itself.
// Invariant: a round with a request that failed ends the comparison.

import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs, promisify } from 'node:util';
import { Cluster } from './cluster.mjs';
import { line, spread } from './report.mjs';
import { cpuSeconds } from './run.mjs';
import { assertRealDisk, HOST, Server } from './server.mjs';
import { inTurns, machine, PROGRAMS, publish, say, side } from './sides.mjs';

const run = promisify(execFile);
const READY_MS_MAX = 60_000;
const LOAD_MS_MAX = 300_000;

const QUOTA = `--quota-backend-bytes=${2 ** 33}`;
const PUT = 'put --sequential-keys --key-space-size 1000000 --val-size';

const LOADS = [
  { name: 'put-one', members: 1, clients: 1, connections: 1, total: 3000, words: `${PUT} 256` },
  { name: 'put-one-3', members: 3, clients: 1, connections: 1, total: 3000, words: `${PUT} 256` },
  { name: 'put', members: 1, clients: 1000, connections: 100, total: 30_000, words: `${PUT} 256` },
  {
    name: 'range',
    members: 1,
    clients: 1000,
    connections: 100,
    total: 30_000,
    words: 'range bench-start',
  },
  {
    name: 'keep-alive',
    members: 1,
    clients: 100,
    connections: 10,
    total: 20_000,
    words: 'lease-keepalive',
  },
  {
    name: 'put-1-mib',
    members: 1,
    clients: 50,
    connections: 50,
    total: 400,
    words: `${PUT} 1048576`,
  },
  {
    name: 'put-8-kib',
    members: 1,
    clients: 64,
    connections: 16,
    total: 10_000,
    words: `${PUT} 8192`,
  },
  {
    name: 'put-8-kib-3',
    members: 3,
    clients: 64,
    connections: 16,
    total: 10_000,
    words: `${PUT} 8192`,
  },
];

const { values } = parseArgs({
  options: {
    tool: { type: 'string', default: 'benchmark' },
    ours: { type: 'string', default: PROGRAMS.ours },
    other: { type: 'string', default: PROGRAMS.other },
    rounds: { type: 'string', default: '5' },
    only: { type: 'string', default: LOADS.map(({ name }) => name).join() },
    dir: { type: 'string', default: tmpdir() },
    out: { type: 'string' },
    label: { type: 'string' },
  },
});

/**
 * One server, or three; the first one returned is loaded.
 * @param {import('./sides.mjs').Side} of
 * @param {number} members
 * @param {string} parent
 */
async function found({ label, command }, members, parent) {
  if (members === 1) {
    const server = new Server({ label, command, parent });
    await server.reservePorts();
    await server.start(['--initial-cluster', server.entry, QUOTA]);
    await server.firstWrite(READY_MS_MAX);
    return { servers: [server], remove: () => server.remove() };
  }
  const cluster = new Cluster({ label, command, parent });
  const { leader, followers } = await cluster.start();
  return { servers: [leader, ...followers], remove: () => cluster.remove() };
}

/**
 * @param {typeof LOADS[number]} load
 * @param {readonly Server[]} servers
 */
async function measure({ name, clients, connections, total, words }, servers) {
  const [{ port, label }] = servers;
  const cpu = () => servers.reduce((sum, { pid }) => sum + cpuSeconds(pid), 0);
  const before = cpu();
  const who = `--endpoints ${HOST}:${port} --clients ${clients} --conns ${connections}`;
  const args = `${who} ${words} --total ${total}`.split(' ');
  const { stdout } = await run(values.tool, [...args, '--precise'], {
    timeout: LOAD_MS_MAX,
    maxBuffer: 2 ** 24,
  });
  const figureOf = (/** @type {RegExp} */ pattern) => Number(pattern.exec(stdout)?.[1]);
  const result = {
    perSecond: figureOf(/Requests\/sec:\s+(\S+)/),
    p50Ms: figureOf(/50% in (\S+)/) * 1000,
    p99Ms: figureOf(/99% in (\S+)/) * 1000,
    serverCpuSecondsPer1000: ((cpu() - before) / total) * 1000,
    peakRssMib: Math.max(...servers.map((server) => server.memory().peakRss)),
  };
  if (/Error distribution/.test(stdout) || !(result.perSecond > 0)) {
    throw new Error(`${name} on ${label} failed:\n${stdout.slice(-1500)}`);
  }
  say(`${name} ${label}: ${JSON.stringify(result)}`);
  return result;
}

/**
 * @param {typeof LOADS[number]} load
 * @param {readonly import('./sides.mjs').Side[]} sides
 * @param {string} parent
 */
async function compareLoad(load, sides, parent) {
  const { name, members, clients } = load;
  const both = [await found(sides[0], members, parent), await found(sides[1], members, parent)];
  const results = await inTurns(Number(values.rounds), (which) =>
    measure(load, both[which].servers),
  ).finally(() => Promise.all(both.map(({ remove }) => remove())));
  /**
   * @param {string} unit
   * @param {'perSecond' | 'p50Ms' | 'p99Ms'} key
   * @param {number} [rounds] how many count, if not all
   */
  const lineOf = (unit, key, rounds) => {
    const counted = results.map((each) => each.slice(0, rounds));
    const [ours, other] = counted.map((each) => each.map((round) => round[key]));
    const cost = counted.map((each) => spread(each.map((r) => r.serverCpuSecondsPer1000)).median);
    const what = `${name}, clients: ${clients}, members: ${members}`;
    return line({ name, what, unit, target: null, ours, other, cpuRatio: cost[0] / cost[1] });
  };
  return {
    name,
    lines: [
      lineOf('per second', 'perSecond'),
      lineOf('per second, first round', 'perSecond', 1),
      lineOf('ms, median', 'p50Ms'),
      lineOf('ms, p99', 'p99Ms'),
    ],
    sides: sides.map(({ label }, i) => ({ label, rounds: results[i] })),
  };
}

assertRealDisk(values.dir);
const parent = mkdtempSync(join(values.dir, 'etcd-bench-'));
try {
  const sides = [side('ours', values.ours), side('other', values.other)];
  const about = machine(parent);
  const outcomes = [];
  for (const load of LOADS.filter(({ name }) => values.only.split(',').includes(name))) {
    outcomes.push(await compareLoad(load, sides, parent));
  }
  const lines = outcomes.flatMap((outcome) => outcome.lines);
  publish({ ...values, suffix: '-etcd-tool' }, { machine: about, sides, lines, outcomes });
} finally {
  rmSync(parent, { recursive: true, force: true });
}
