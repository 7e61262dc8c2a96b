/** What goes wrong with one member's data directory, and the ways in which it is started again. */

import { oneOf } from '../../../../src/kit/simulation/cluster.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { restore, save } from './backups.ts';
import type { Step } from './procedures.ts';
import type { Site } from './site.ts';

/** Each leaves the member stopped. */
export const MISTAKES = {
  async emptied(site, machine) {
    await site.empty(machine);
    // The flag may have been given for one start only.
    if (site.random.below(2) === 0) machine.selfJoin = null;
  },
  async 'emptied, with the state existing'(site, machine) {
    await site.empty(machine);
    site.configure(machine, 'existing', machine.bootstrapFlags?.initialClusterToken);
    machine.selfJoin = null;
  },
  async 'restored alone'(site, machine) {
    const backup = await save(site, oneOf(site.random, site.members));
    await site.empty(machine);
    if (backup === null || machine.bootstrapFlags === null) return;
    await restore(site, machine, backup, oneOf(site.random, [0n, 0n, 0n, 1000n]));
  },
  async 'given an earlier directory'(site, machine) {
    await site.stop(machine);
    machine.disk.replace(oneOf(site.random, site.copies.get(machine) ?? []));
  },
  async 'forced beside the others'(site, machine) {
    await site.stop(machine);
    machine.forcesNewCluster = true;
  },
} satisfies Record<string, Step>;

type Start = (site: Site, machines: readonly Machine[]) => Promise<void>;

export const STARTS = {
  async 'at once'(site, machines) {
    for (const machine of machines) site.start(machine);
  },
  async 'after an election'(site, machines) {
    const { leader } = site;
    if (leader !== undefined) {
      await site.stop(leader);
      site.start(leader);
    }
    await site.until(5000);
    await site.startInAnyOrder(machines);
  },
  async 'before the others'(site, machines) {
    await site.stop(...site.members);
    await site.startInAnyOrder(machines);
    await site.until(3000);
    for (const machine of machines) await site.write(machine, site.random.below(12));
    await site.startInAnyOrder();
  },
  async 'behind a partition'(site, machines) {
    for (const other of site.machines.filter((one) => !machines.includes(one))) {
      for (const { number } of machines) {
        site.network.change(number, other.number, { isCut: true }, 20_000);
      }
    }
    await site.startInAnyOrder(machines);
    await site.until(4000);
    for (const machine of machines) await site.write(machine, site.random.below(12));
    site.network.heal();
  },
} satisfies Record<string, Start>;
