/** Brings up a lab's members and nodes, also after an interrupted first start. */

import { existsSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { configOf, dataDirOf } from '../config/directory.ts';
import { ownDataDirOf } from '../faults/dcs-data.ts';
import { queryOnce } from '../observe/sql.ts';
import { HAPROXY, haproxyLoginOf } from './haproxy.ts';
import { type Lab, type Print, until, untilNodes, waitingFor } from './lab.ts';
import { untilVersionIsDecided } from './members.ts';
import { describeNode, leaderOf, whyNotLeader } from './nodes.ts';
import { startIfDown } from './programs.ts';
import { freeQuota, isQuotaFilled } from './quota.ts';

/** A marker file that exists from a node's start without data until its database is complete. */
const markerOf = ({ folder }: Lab, node: string): string => join(folder, `${node}.unfinished`);

const hasData = (lab: Lab, node: string): boolean => existsSync(dataDirOf(lab, node));

/**
 * Moves aside the data directories that an interrupted start left incomplete. They are not deleted,
 * because the user may have run Patroni on them since.
 */
function setAsideUnfinished(lab: Lab, print: Print): void {
  const unfinished = lab.nodes.filter((node) => existsSync(markerOf(lab, node)));
  if (unfinished.length === 0) return;
  // If no node keeps its data, move etcd's data too: it would mark the cluster as initialized.
  const isAll = lab.nodes.every((node) => unfinished.includes(node) || !hasData(lab, node));
  const dirs = [
    ...unfinished.map((node) => [node, dataDirOf(lab, node)] as const),
    ...(isAll ? lab.members : []).map((member) => [member, ownDataDirOf(lab, member)] as const),
  ];
  let aside: string | undefined;
  for (const [name, dir] of dirs) {
    if (dir === null || !dir.startsWith(`${lab.folder}/`) || !existsSync(dir)) continue;
    aside ??= mkdtempSync(join(lab.folder, 'interrupted-'));
    renameSync(dir, join(aside, name));
  }
  if (aside !== undefined) print(`Moved the data of an interrupted start to ${aside}\n`);
}

async function startNodes(lab: Lab, nodes: readonly string[]): Promise<void> {
  for (const node of nodes) if (!hasData(lab, node)) writeFileSync(markerOf(lab, node), '');
  await startIfDown(lab, nodes);
}

export async function startAll(lab: Lab, print: Print): Promise<void> {
  const { probes, nodes } = lab;
  const finish = (node: string): void => rmSync(markerOf(lab, node), { force: true });
  setAsideUnfinished(lab, print);
  await lab.links.open();
  await startIfDown(lab, lab.members);
  await untilVersionIsDecided(lab, print);
  await lab.sandbox?.open(lab);
  print('Started the etcd members\n');
  if (isQuotaFilled(lab)) await waitingFor(print, () => 'the quota to be freed', freeQuota(lab));
  probes.start();
  const isNew = !nodes.some((node) => hasData(lab, node));
  if (isNew) {
    await startNodes(lab, ['pg1']);
    print('Started pg1, which creates the database\n');
    // Start the other nodes only after this: without a leader, they retry only every ten seconds.
    await untilNodes(lab, print, 'pg1 to become the leader', () => whyNotLeader(lab, 'pg1'));
    finish('pg1');
  }
  await startNodes(lab, nodes);
  print(isNew ? 'Started the other nodes, which clone it\n' : 'Started the nodes\n');
  await untilNodes(lab, print, 'a leader that all nodes follow', () => {
    const replicas = probes.nodesThatAre('replica');
    for (const node of replicas) finish(node);
    const [leader] = probes.nodesThatAre('primary');
    const others = nodes.filter((node) => node !== leader && !replicas.includes(node));
    if (leader !== undefined && others.length === 0) return whyNotLeader(lab, leader);
    return (others.length > 0 ? others : nodes).map((node) => describeNode(lab, node)).join('; ');
  });
  for (const node of nodes) finish(node);
  warnOfLogs(lab, print);
}

export async function beginRecord(lab: Lab, print: Print): Promise<void> {
  const { probes, nodes } = lab;
  await until(lab, print, "the probes' table", async () => {
    await probes.createTable(leaderOf(lab));
    return null;
  });
  for (const node of nodes) {
    await until(lab, print, `${node} to replicate the probes' table`, async () =>
      (await probes.isReady(node)) ? null : describeNode(lab, node),
    );
  }
  const haproxy = lab.processes.has(HAPROXY) ? haproxyLoginOf(lab) : null;
  if (haproxy !== null) {
    // Until its first health checks, HAProxy sends connections to all nodes round-robin.
    await until(lab, print, 'HAProxy to find the primary', async () => {
      for (const _ of nodes) {
        const rows = await queryOnce(haproxy, 'select where pg_is_in_recovery()');
        if (rows.length > 0) return 'it still uses a replica';
      }
      return null;
    });
  }
  probes.record();
  lab.clients.start(haproxy);
  await untilNodes(lab, print, 'the first write', () => {
    const { writes } = lab.timeline.record;
    if (writes.some(({ outcome }) => outcome === 'acknowledged')) return null;
    return writes.at(-1)?.error ?? 'its commit has not returned';
  });
}

function warnOfLogs(lab: Lab, print: Print): void {
  for (const node of lab.nodes) {
    const { level = 'INFO', format = 'levelname' } = configOf(lab, node).log ?? {};
    if (/^(INFO|DEBUG)$/i.test(level) && JSON.stringify(format).includes('levelname')) continue;
    const cure = 'set log.level to INFO, and include levelname in log.format';
    print(`The timeline lacks messages of ${node}: ${cure}\n`);
  }
}
