// Runs elector.mjs with the built package and prints the outcome as JSON:
//   node run.mjs real                        against a member on a real port
//   node run.mjs correct|planted [OPTIONS]   in `simulate`, with further options as JSON
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { SimulationError, simulate, startEtcd } from 'etcd-node';

const [mode, options = '{}'] = process.argv.slice(2);
const { startElector } = await import(mode === 'planted' ? withBug() : './elector.mjs');

/** The lease is counted from the response, although it began when the request arrived. */
function withBug() {
  const source = readFileSync(new URL('elector.mjs', import.meta.url), 'utf8');
  const planted = source.replace('leaderUntil = sentAt +', 'leaderUntil = performance.now() +');
  assert.notEqual(planted, source);
  const resolved = planted.replace(
    /from '(.*)'/g,
    (_, name) => `from '${import.meta.resolve(name)}'`,
  );
  return `data:text/javascript,${encodeURIComponent(resolved)}`;
}

async function failOver() {
  const etcd = await startEtcd();
  const electors = [startElector(etcd.clientUrls), startElector(etcd.clientUrls)];
  const leaders = [];
  while (leaders.length < electors.length) {
    await sleep(20);
    const now = electors.filter((elector) => elector.isLeader());
    assert(now.length <= 1, 'two leaders');
    if (now.length === 0) continue;
    leaders.push(electors.indexOf(now[0]));
    await now[0].stop();
  }
  await etcd.close();
  return { leaders: leaders.sort() };
}

async function candidate({ state: { electors, leaders }, name, signal }) {
  const elector = startElector('etcd-0:2379,etcd-1:2379,etcd-2:2379');
  electors.push(elector);
  setInterval(() => {
    if (!elector.isLeader()) return;
    leaders.add(name);
    assert(!electors.some((other) => other !== elector && other.isLeader()), 'two leaders');
  }, 100);
  await once(signal, 'abort');
  await elector.stop();
}

async function simulated() {
  try {
    const { seeds, traceHash } = await simulate({
      simulateGlobals: true,
      setup: () => ({ electors: [], leaders: new Set() }),
      workers: [candidate, candidate],
      check: ({ state }) => state.leaders.size > 0,
      ...JSON.parse(options),
    });
    return { seeds, traceHash };
  } catch (error) {
    if (!(error instanceof SimulationError)) throw error;
    const { seed, message, schedule, timeline } = error;
    return { seed, message, schedule, timeline };
  }
}

process.stdout.write(JSON.stringify(await (mode === 'real' ? failOver() : simulated())));
