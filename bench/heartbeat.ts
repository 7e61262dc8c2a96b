/** Counts the JavaScript calls of an idle cluster. Unlike CPU time, that count hardly varies. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Cluster } from './cluster.ts';
import type { Row } from './row.ts';

const HOOK = new URL('call-count-hook.mjs', import.meta.url).href;
const HEARTBEAT_MS = 100;
/** A new cluster sets its version and compares its data first. */
const SETTLE_MS = 6000;
/** This is a multiple of the intervals at which members probe each other and ask for versions. */
const WINDOW_MS = 12_000;
/** The limit holds for the Node of the packages, whose own calls count too. */
export const HEARTBEAT_CALLS_MAX = 3000;

async function callsBefore(signal: number, { members }: Cluster): Promise<number> {
  const text = ` calls before signal ${signal}\n`;
  for (const { program } of members) program.kill('SIGUSR2');
  for (const { program } of members) await program.saw(text);
  return members.reduce((sum, { log }) => sum + Number(log.match(`(\\d+)${text}`)?.[1]), 0);
}

export const HEARTBEAT: Row = {
  name: 'heartbeat',
  group: 'operations',
  reference: 'none',
  title: () => 'three idle members of the npm package',
  lines: [
    { figure: 'calls', what: 'JavaScript calls for one heartbeat', limit: HEARTBEAT_CALLS_MAX },
  ],
  async measure({ cluster, side }) {
    if (side.build === null) throw new Error('only a build can count its calls');
    const { node, dist } = side.build;
    const server = [node, '--import', HOOK, `${dist}/etcd.cjs`];
    await cluster.start(3, [], Array(3).fill({ ...side, server }));
    await sleep(SETTLE_MS);
    await Promise.all([callsBefore(1, cluster), sleep(WINDOW_MS)]);
    return { calls: (await callsBefore(2, cluster)) / (WINDOW_MS / HEARTBEAT_MS) };
  },
};
