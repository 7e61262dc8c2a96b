/** Waits for a lab to recover, and reads what its final primary and the replicas hold. */

import { errorMessage } from '../../base/errors.ts';
import { type Lab, type Print, poll, quiet, sleep } from '../cluster/lab.ts';
import { describeNode, timingOf, whyNotLeader } from '../cluster/nodes.ts';
import { type Faults, WATCHDOG_RESET } from '../faults/faults.ts';
import { type Final, isUnknown, STALL_MS, type Unknown } from './verdict.ts';

/** How long a streaming replica gets to show a new row. */
const REPLICATE_MS_MAX = 5000;

function primaryOf({ probes }: Lab): string | Unknown {
  const [hidden] = probes.nodesThatAre('unknown');
  if (hidden !== undefined) return { unknown: probes.stateOf(hidden) };
  const [first, ...others] = probes.nodesThatAre('primary');
  if (first === undefined) return { unknown: 'no node responds as a primary' };
  if (others.length === 0) return first;
  return { unknown: `${[first, ...others].join(' and ')} are primaries, and either may survive` };
}

/** Returns the nodes that do not follow `primary`, or lack its rows with IDs from `fromId` on. */
function behind({ probes }: Lab, nodes: readonly string[], primary: string, fromId: number) {
  return nodes.filter(
    (node) =>
      !probes.hasRowOf(node, primary, fromId) ||
      (node !== primary && probes.roleOf(node) !== 'replica'),
  );
}

/** Waits for one writable primary that all running nodes follow. Returns null or the obstacle. */
export async function settle(lab: Lab, faults: Faults, print: Print, ms: number) {
  // First wait until one Patroni cycle has passed since etcd or a node came back. Patroni notices
  // that only in its next cycle, and may then demote a primary that looks healthy now.
  const cycleMs = faults.changedMs + timingOf(lab).loopMs + STALL_MS / 2 - lab.timeline.now();
  const waitedMs = Math.max(Math.min(cycleMs, ms), 0);
  await sleep(lab, waitedMs);
  const fromId = lab.probes.nextId;
  const obstacle = async (): Promise<string | null> => {
    const reset = faults.active.find(({ action }) => action === WATCHDOG_RESET);
    if (reset !== undefined) return reset.text;
    const primary = primaryOf(lab);
    if (isUnknown(primary)) return primary.unknown;
    const running = lab.nodes.filter((node) => node === primary || lab.processes.has(node));
    const late = behind(lab, running, primary, fromId);
    if (late.includes(primary)) return `${primary} commits no write`;
    if (late.length > 0) return late.map((node) => describeNode(lab, node)).join('; ');
    return lab.processes.isActive(primary) ? whyNotLeader(lab, primary) : null;
  };
  return poll(lab, print, 'the cluster to recover', obstacle, ms - waitedMs);
}

/**
 * Reads the rows that the nodes hold at the end. Also returns `toMs`, the time just before the
 * read, up to which the verdict counts writes.
 */
export async function readFinal(lab: Lab): Promise<{ toMs: number; final: Final | Unknown }> {
  const { probes, timeline, nodes } = lab;
  const fromId = probes.nextId;
  const obstacle = (): string | null => {
    const primary = primaryOf(lab);
    if (isUnknown(primary)) return null;
    const expected = [primary, ...probes.nodesThatAre('replica')];
    return behind(lab, expected, primary, fromId).join() || null;
  };
  await poll(lab, quiet, 'a new row', obstacle, REPLICATE_MS_MAX);
  const toMs = timeline.now();
  const primary = primaryOf(lab);
  if (isUnknown(primary)) return { toMs, final: primary };
  const late = behind(lab, nodes, primary, fromId);
  const followers = nodes.filter((node) => node !== primary && !late.includes(node));
  // The replicas are read first, so the primary has every row that it has sent to them.
  const held = await Promise.all(followers.map((node) => contentOf(lab, node)));
  const own = await contentOf(lab, primary);
  if (isUnknown(own)) return { toMs, final: { primary, ids: own, notRejoined: own } };
  const rows = { primary, ids: own.ids, clientIds: own.clientIds };
  const unknown = late.includes(primary)
    ? { unknown: `${primary} commits no write` }
    : held.find(isUnknown);
  if (unknown !== undefined) return { toMs, final: { ...rows, notRejoined: unknown } };
  const problems = new Map(late.map((node) => [node, `no new WAL: ${describeNode(lab, node)}`]));
  for (const content of held) {
    if (isUnknown(content)) continue;
    const problem = divergenceOf(content, own);
    if (problem !== null) problems.set(content.node, problem);
  }
  const notRejoined = [...problems.keys()];
  const rejoinProblems = [...problems.values()];
  return { toMs, final: { ...rows, notRejoined, rejoinProblems } };
}

interface Content {
  readonly node: string;
  /** The timeline that the node writes or receives. */
  readonly timeline: number | null;
  readonly ids: ReadonlySet<number>;
  readonly clientIds: ReadonlySet<number>;
}

/** Queries a node's timeline. On a primary, it is the first 8 hex digits of the WAL file's name. */
const TIMELINE = `select case when pg_is_in_recovery()
  then (select received_tli from pg_stat_wal_receiver)
  else ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int end as timeline`;

async function contentOf({ probes }: Lab, node: string): Promise<Content | Unknown> {
  try {
    const [row] = await probes.query<Pick<Content, 'timeline'>>(node, TIMELINE);
    const ids = await probes.idsOn(node, 'writes');
    const clientIds = await probes.idsOn(node, 'client_writes');
    return { node, timeline: row?.timeline ?? null, ids, clientIds };
  } catch (error) {
    return { unknown: `cannot read the rows of ${node}: ${errorMessage(error)}` };
  }
}

/**
 * Describes how the replica has diverged. Returns null if it is on the primary's timeline and the
 * primary has all its rows.
 */
export function divergenceOf(replica: Content, primary: Content): string | null {
  if (replica.timeline !== primary.timeline) {
    return `${replica.node} does not receive timeline ${primary.timeline} of ${primary.node}`;
  }
  const { length } = (['ids', 'clientIds'] as const).flatMap((table) =>
    [...replica[table]].filter((id) => !primary[table].has(id)),
  );
  return length === 0 ? null : `${primary.node} lacks ${length} of the rows of ${replica.node}`;
}
