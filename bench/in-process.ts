/** Measures the test kit or the simulator of a build: `in-process DIST SCALE ROW`. */

import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Package from '../src/index.ts';
import { callLogCost } from './call-log.ts';
import { check, scaled } from './row.ts';

const [dist = '', scale, row] = process.argv.slice(2);
const api: typeof Package = await import(pathToFileURL(join(dist, 'index.mjs')).href);
const COUNT = scaled(30, Number(scale));
// Releases differ in their defaults, and must do the same work here.
const SHIPPED = { behaveAs: 'etcd-node' } as const;
const FAULTS: readonly Package.SimulationFault[] = [
  'member-crash',
  'member-pause',
  'member-partition',
  'slow-network',
  'disk',
  'worker-pause',
  'worker-partition',
  'connection-reset',
];

/** CPU milliseconds of all threads per unit that `work` returns, in the second of two runs. */
async function warmCpuMs(work: () => Promise<number>): Promise<number> {
  await work();
  const before = process.cpuUsage();
  const units = await work();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1000 / units;
}

async function starts(): Promise<number> {
  for (let i = 0; i < COUNT; i++) {
    const etcd = await api.startEtcd(SHIPPED);
    check('the revision', (await etcd.client.put('key', 'value')).revision, 2);
    await etcd.close();
  }
  return COUNT;
}

async function minutes(
  options: Pick<Package.SimulationOptions, 'workers' | 'faults'>,
): Promise<number> {
  const seeds = Math.ceil(COUNT / 3);
  const { simulatedMs } = await api.simulate({
    ...SHIPPED,
    ...options,
    seed: 1,
    seeds,
    duration: '1m',
  });
  return simulatedMs / 60_000;
}

const idler: Package.SimulationWorker = async ({ client, clock }) => {
  await client.get('key');
  await clock.sleep('1m');
};
const writer: Package.SimulationWorker = async ({ client, clock, name, signal }) => {
  while (!signal.aborted) {
    await client.put(name, 'value').catch((error) => {
      if (!(error instanceof api.ClientError)) throw error;
    });
    await clock.sleep('1s');
  }
};

if (row === 'call-log') console.log(JSON.stringify(await callLogCost(api, Number(scale))));
else {
  const start = await warmCpuMs(starts);
  const idle = await warmCpuMs(() => minutes({ workers: [idler], faults: [] }));
  const busy = await warmCpuMs(() =>
    minutes({ workers: [writer, writer, writer], faults: FAULTS }),
  );
  console.log(JSON.stringify({ start, idle, busy }));
}
