/** A simulated cluster without random faults, for tests that inject one fault of their own. */

import { must } from '../../../src/base/assert.ts';
import type { Settings } from '../../../src/config/flags.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { Cluster } from './cluster.ts';

export const runningOn = ({ running }: Machine) => must(running, 'the member runs');

/** The values of all puts that were applied, in order. */
export const written = ({ judge }: Cluster) =>
  judge.log.flatMap((event) => (event.type === 'put' ? event.value : []));

export async function started(seed: number, changed: Partial<Settings> = {}, initialMembers = 3) {
  const settings = {
    preVote: true,
    quotaBackendBytes: 0,
    snapshotCount: 10_000,
    snapshotCatchupEntries: 5000,
    ...changed,
  };
  const plan = { initialMembers, isStorm: false, isVerbose: false, lateMsMax: 0, flushMs: 0 };
  const cluster = new Cluster(seed, { ...plan, settings });
  for (const machine of cluster.machines) machine.boot();
  await cluster.until(5000);
  const members = cluster.machines.filter(({ running }) => running !== null);
  const leader = must(
    members.find((machine) => runningOn(machine).replica.isLeader),
    'there is a leader',
  );
  const followers = members.filter((machine) => machine !== leader) as [Machine, Machine];
  return { cluster, members, leader, followers };
}

/** Runs `call` in the member's process, and the cluster until it ends. Returns its outcome. */
export async function outcomeOf<T>(
  cluster: Cluster,
  at: Machine,
  call: (services: ReturnType<typeof runningOn>['api']['services']) => T | Promise<T>,
): Promise<T | Error> {
  const { proc, api } = runningOn(at);
  const outcomes: (T | Error)[] = [];
  const end = (outcome: T | Error): unknown => outcomes.push(outcome);
  proc.run(() => void Promise.resolve(call(api.services)).then(end, end));
  await cluster.until(60_000, () => outcomes.length > 0);
  return must(outcomes[0], 'the call has ended');
}
