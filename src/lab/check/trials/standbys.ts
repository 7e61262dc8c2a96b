/**
 * Among the standbys that it prefers, Patroni's choice of synchronous ones is a matter of chance.
 * Before the primary's site fails, this arranges the worst choice: the standbys in that same site.
 */

import { type Print, until } from '../../cluster/lab.ts';
import { leaderOf, standbysOf, untilModesApply } from '../../cluster/nodes.ts';
import { startIfDown, stopProgram } from '../../cluster/programs.ts';
import { nodeNamed } from '../../config/directory.ts';
import type { Session } from '../../session.ts';

export async function preferLocalStandbys({ lab }: Session, print: Print): Promise<void> {
  const leader = leaderOf(lab);
  const site = lab.sites.values().find((names) => names.includes(leader)) ?? [];
  const remote = lab.nodes.filter((node) => !site.includes(node));
  const text = "select application_name as name from pg_stat_replication where sync_state = 'sync'";
  const synchronous = () => lab.probes.query<{ name: string }>(leader, text);
  const local = (await standbysOf(lab, leader)).preferred.filter((node) => site.includes(node));
  const wanted = Math.min((await synchronous()).length, local.length);
  const obstacle = async (): Promise<string | null> => {
    const { length } = (await synchronous()).filter(({ name }) =>
      site.includes(nodeNamed(lab, name)),
    );
    return length >= wanted ? null : `${length} of ${wanted} are synchronous`;
  };
  if ((await obstacle()) === null) return;

  // Restart the remote standbys, so that Patroni makes the local ones synchronous and keeps them.
  await Promise.all(remote.map((node) => stopProgram(lab, node, 'SIGTERM')));
  await until(lab, print, "the standbys in the primary's site", obstacle);
  await startIfDown(lab, remote);
  await until(lab, print, 'the other standbys to stream again', () => {
    const missing = remote.find((node) => lab.probes.roleOf(node) !== 'replica');
    return missing === undefined ? obstacle() : lab.probes.stateOf(missing);
  });
  await untilModesApply(lab, print);
}
