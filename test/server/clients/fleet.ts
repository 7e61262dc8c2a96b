// Runs fleet.go beside a bystander, for the test and for the benchmark.
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { goProgram, REFERENCE_VERSION } from '../../support/go-programs.mjs';
import { Program } from '../../support/program.ts';
import { Bystander } from './bystander.ts';

export const FLEET_MEMORY_MIB = 512;
/** The flags of fleet.go. The link needs 20 s for the lists, and 10 s for the events. */
export const FLEET_LOAD = { clients: 200, keys: 5120, valueBytes: 1024, events: 10, linkMib: 50 };

export function fleetProgram(): Promise<string> {
  const source = join(import.meta.dirname, 'fleet.go');
  const hash = createHash('sha256').update(readFileSync(source)).digest('hex').slice(0, 12);
  const name = `etcd-${REFERENCE_VERSION}-build/fleet-${hash}`;
  return goProgram(name, source, REFERENCE_VERSION, ['go.etcd.io/etcd/client/v3']);
}

/** Rejects if a client or the bystander fails. */
export async function runFleet(
  url: string,
  load: typeof FLEET_LOAD,
  launch = (command: readonly string[]) => new Program(command),
): Promise<{ listSeconds: number; watchSeconds: number; p99Ms: number }> {
  const flags = Object.entries({ ...load, endpoint: new URL(url).host });
  const command = [await fleetProgram(), ...flags.map(([name, value]) => `-${name}=${value}`)];
  const bystander = new Bystander(url);
  try {
    await bystander.start();
    const fleet = launch(command);
    if ((await fleet.ended).code !== 0) throw new Error(fleet.output || fleet.log.slice(-1500));
    return { ...JSON.parse(fleet.output), ...(await bystander.finish()) };
  } finally {
    bystander.close();
  }
}
