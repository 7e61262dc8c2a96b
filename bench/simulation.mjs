// CPU time per simulated minute of three members: `node bench/simulation.mjs`, after a build.
// Counts all threads of the process, including cluster start-up and the replay of the first seed.

import { ClientError, simulate } from '../dist/index.mjs';

const SEEDS = 30;

async function writer({ client, clock, name, signal }) {
  while (!signal.aborted) {
    await client.put(name, 'value').catch((error) => {
      if (!(error instanceof ClientError)) throw error;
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
    const before = process.cpuUsage();
    const { simulatedMs } = await simulate({ ...load, seeds: SEEDS, duration: '1m' });
    const { user, system } = process.cpuUsage(before);
    const ms = (user + system) / 1000 / (simulatedMs / 60_000);
    process.stdout.write(`${name} (${phase}): ${ms.toFixed(0)} ms of CPU per simulated minute\n`);
  }
}
