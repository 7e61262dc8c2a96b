// CPU time per simulated minute of three members: `node bench/simulation.mjs`, after a build.
// Counts all threads of the process, including cluster start-up and the replay of the first seed.
// With `--baseline DIR` it takes turns with the built checkout in DIR. With `--simulate-globals`
// this build, but not the baseline, runs with that option.

import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';

const ROUNDS = 3;
const SEEDS = 10;

const options = { baseline: { type: 'string' }, 'simulate-globals': { type: 'boolean' } };
const { baseline, 'simulate-globals': simulateGlobals } = parseArgs({ options }).values;
const built = await import('../dist/index.mjs');
const builds = [{ ...built, simulate: (given) => built.simulate({ ...given, simulateGlobals }) }];
if (baseline !== undefined)
  builds.push(await import(pathToFileURL(resolve(baseline, 'dist/index.mjs'))));

async function writer({ client, clock, name, signal }) {
  while (!signal.aborted) {
    await client.put(name, 'value').catch((error) => {
      if (!builds.some(({ ClientError }) => error instanceof ClientError)) throw error;
    });
    await clock.sleep('1s');
  }
}

const loads = {
  idle: { faults: [], workers: [({ clock }) => clock.sleep('1m')] },
  'three workers, one put per second each, default faults': { workers: [writer, writer, writer] },
};

for (const [name, load] of Object.entries(loads)) {
  for (const phase of ['cold', 'warm']) {
    const sums = builds.map(({ simulate }) => ({ simulate, cpuMs: 0, minutes: 0 }));
    for (let seed = 1; seed < ROUNDS * SEEDS; seed += SEEDS) {
      for (const sum of sums) {
        const before = process.cpuUsage();
        const { simulatedMs } = await sum.simulate({ ...load, seed, seeds: SEEDS, duration: '1m' });
        const { user, system } = process.cpuUsage(before);
        sum.cpuMs += (user + system) / 1000;
        sum.minutes += simulatedMs / 60_000;
      }
    }
    const [own, other] = sums.map(({ cpuMs, minutes }) => (cpuMs / minutes).toFixed(0));
    const beside = other === undefined ? '' : ` (baseline: ${other} ms)`;
    process.stdout.write(`${name} (${phase}): ${own} ms of CPU per simulated minute${beside}\n`);
  }
}
