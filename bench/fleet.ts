/**
 * The row for a fleet of Go clients that list at once and then watch, over a slow link. Only
 * etcd-node has a memory limit, whose cgroup needs root. The bystander is not on that link, and its
 * p99 covers a put, its event, a get and a lease renewal.
 */

import { FLEET_LOAD, FLEET_MEMORY_MIB, runFleet } from '../test/server/clients/fleet.ts';
import { MemoryGroup } from '../test/server/clients/memory-group.ts';
import { LOOPBACK } from './cluster.ts';
import { launch } from './processes.ts';
import { type Row, scaled } from './row.ts';

export const FLEET: Row = {
  name: 'fleet',
  group: 'operations',
  title: (scale) =>
    `${scaled(FLEET_LOAD.clients, scale)} clients on a slow link list 5 MiB and watch values of 250 KiB`,
  lines: [
    { figure: 'rss', what: 'peak RSS, MiB', goal: 0.5 },
    { figure: 'p99Ms', what: "a bystander's p99, ms", goal: 1 },
    { figure: 'seconds', what: 'duration, s' },
  ],
  async measure({ side, cluster, scale }) {
    const group = side.isGo ? null : new MemoryGroup(FLEET_MEMORY_MIB);
    if (group !== null) cluster.places.push({ ...LOOPBACK, within: (all) => group.within(all) });
    try {
      const { url } = await cluster.start(1);
      const load = { ...FLEET_LOAD, clients: scaled(FLEET_LOAD.clients, scale) };
      const { listSeconds, watchSeconds, p99Ms } = await runFleet(url, load, launch);
      return { rss: cluster.memory().rss, p99Ms, seconds: listSeconds + watchSeconds };
    } finally {
      await cluster.members[0]?.stop('SIGKILL');
      group?.remove();
    }
  },
};
