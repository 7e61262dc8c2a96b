// Measures two servers in alternating rounds with etcd's tool. Every round starts a new server.

import { Cluster } from './cluster.mjs';
import { checkStore, FILL, LOADS, runTool, scaled } from './etcd-tool.mjs';
import { progress } from './progress.mjs';
import { Server } from './server.mjs';
import { inTurns, whenCalm } from './sides.mjs';

const READY_MS_MAX = 300_000;
const QUOTA = `--quota-backend-bytes=${2 ** 33}`;

/**
 * @typedef {import('./sides.mjs').Side} Side
 * @typedef {import('./etcd-tool.mjs').Load} Load
 * @typedef {import('./options.mjs').Options & { tool: string, parent: string }} Setup
 * @typedef {Awaited<ReturnType<typeof compareWithTool>>} Comparison
 */

/**
 * Resolves with the milliseconds from process start to the first acknowledged write.
 * @param {Server} server
 */
async function start(server) {
  await server.reservePorts();
  await server.start(['--initial-cluster', server.entry, QUOTA]);
  return server.firstWrite(READY_MS_MAX);
}

/** @param {Server | Cluster} target */
async function startMembers(target) {
  if (target instanceof Server) return start(target).then(() => [target]);
  const { leader, followers } = await target.start();
  return [leader, ...followers];
}

/**
 * @param {Side} side
 * @param {Load} load
 * @param {Setup} setup
 */
async function coldAndWarm(side, load, { tool, parent, cluster }) {
  const target = cluster ? new Cluster({ ...side, parent }) : new Server({ ...side, parent });
  try {
    const members = await startMembers(target);
    return { cold: await runTool(tool, load, members), warm: await runTool(tool, load, members) };
  } finally {
    await target.remove();
  }
}

/**
 * @param {Side} side
 * @param {Load} fill
 * @param {Setup} setup
 */
async function startAndRestart(side, fill, { tool, parent }) {
  const server = new Server({ ...side, parent });
  const restart = async (/** @type {NodeJS.Signals} */ signal) => {
    await server.stop(signal);
    const ms = await start(server);
    await checkStore(fill, server);
    return ms;
  };
  try {
    const startMs = await start(server);
    const emptyMib = server.memory().rss;
    await runTool(tool, fill, [server]);
    const afterKillMs = await restart('SIGKILL');
    const afterStopMs = await restart('SIGTERM');
    return { startMs, emptyMib, afterKillMs, afterStopMs, restartedMib: server.memory().rss };
  } finally {
    await server.remove();
  }
}

/**
 * Each `rounds` of the result is indexed by side, then by round.
 * @param {readonly Side[]} sides
 * @param {readonly string[]} names
 * @param {Setup} setup
 */
export async function compareWithTool(sides, names, setup) {
  const display = progress(names.length * setup.rounds * sides.length);
  /** @type {<T extends object>(name: string, one: (side: Side) => Promise<T>) => Promise<T[][]>} */
  const measure = (name, one) =>
    inTurns(setup.rounds, (which, round) => {
      display.step(`${name}, round ${round + 1}, ${sides[which].label}`);
      return whenCalm(setup.calm, () => one(sides[which]));
    });
  try {
    const loads = [];
    for (const each of LOADS.filter(({ name }) => names.includes(name))) {
      const load = scaled(each, setup.scale);
      const rounds = await measure(load.name, (side) => coldAndWarm(side, load, setup));
      loads.push({ ...load, rounds });
    }
    const fill = scaled(FILL, setup.scale);
    const startup = names.includes('startup')
      ? {
          keys: fill.total * fill.writes,
          rounds: await measure('startup', (side) => startAndRestart(side, fill, setup)),
        }
      : null;
    return { servers: sides.map(({ label }) => label), loads, startup };
  } finally {
    display.end();
  }
}
