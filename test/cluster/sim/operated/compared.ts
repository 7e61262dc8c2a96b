/** What the tests of the data comparison share: a running cluster, and ways to look at its members. */

import { vi } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import type { Settings } from '../../../../src/config/flags.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { restore, save } from './backups.ts';
import { IS_ODD } from './checks.ts';
import { STARTS } from './mistakes.ts';
import { bootstrapTogether } from './procedures.ts';
import { Site } from './site.ts';

/** No snapshot replaces the wrong data by chance. */
export const LONG_LOG = { snapshotCount: 10_000, snapshotCatchupEntries: 5000 };

export async function running(
  bootstrap = bootstrapTogether,
  size = 3,
  settings: Partial<Settings> = {},
) {
  const site = new Site(1, { ...LONG_LOG, ...settings });
  const info = vi.fn();
  Object.assign(site, { log: { ...site.log, info } });
  await bootstrap(site, size);
  const [a, b, c] = site.members as [Machine, Machine, Machine];
  await site.write(a, 20);
  await site.until(2000);
  info.mockClear();
  const hasLogged = (text: string) => info.mock.calls.some(([line]) => line.includes(text));
  return { site, a, b, c, info, hasLogged };
}

export const CONFIRMED = 'has the same keys as a quorum';
export const stopped = ({ complaints }: Site) => [
  ...new Set(complaints.filter(({ text }) => IS_ODD.test(text)).map(({ machine }) => machine.name)),
];
export const files = ({ disk }: Machine) => disk.list('data/member');
export const apiOf = (site: Site, { peerUrl }: Machine) =>
  must(site.peerPorts.get(peerUrl), 'it runs').api;

/** Leaves `machine` restored and stopped, under a leader that expects nothing of its log. */
export async function restoreAlone(site: Site, machine: Machine): Promise<void> {
  const backup = must(await save(site, machine), 'it serves');
  await site.empty(machine);
  await restore(site, machine, backup);
  await STARTS['after an election'](site, []);
}
