/** Waits for a lab to recover, and reads what its final primary and the replicas hold. */

import type { Faults } from './faults.ts';
import { type Lab, type Print, poll, sleep } from './lab.ts';
import { describeNode, timingOf, whyNotLeader } from './nodes.ts';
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

/** Of `nodes`, those that do not show a row that was written to `primary` from `fromId` on. */
function behind({ probes }: Lab, nodes: readonly string[], primary: string, fromId: number) {
  return nodes.filter(
    (node) =>
      !probes.hasRowOf(node, primary, fromId) ||
      (node !== primary && probes.roleOf(node) !== 'replica'),
  );
}

/** Waits for one writable primary that all running nodes follow. Returns why there is none. */
export async function settle(lab: Lab, faults: Faults, print: Print, ms: number) {
  // Each Patroni notices a change in its next cycle, and may demote only then.
  const cycleMs = faults.changedMs + timingOf(lab).loopMs + STALL_MS / 2 - lab.timeline.now();
  const waitedMs = Math.max(Math.min(cycleMs, ms), 0);
  await sleep(lab, waitedMs);
  const fromId = lab.probes.nextId;
  const obstacle = async (): Promise<string | null> => {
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

/** `toMs` is the end of the window: the primary's rows are read after it. */
export async function readFinal(lab: Lab): Promise<{ toMs: number; final: Final | Unknown }> {
  const { probes, timeline, nodes } = lab;
  const fromId = probes.nextId;
  const obstacle = (): string | null => {
    const primary = primaryOf(lab);
    if (isUnknown(primary)) return null;
    const expected = [primary, ...probes.nodesThatAre('replica')];
    return behind(lab, expected, primary, fromId).join() || null;
  };
  await poll(lab, () => undefined, 'a new row', obstacle, REPLICATE_MS_MAX);
  const toMs = timeline.now();
  const primary = primaryOf(lab);
  if (isUnknown(primary)) return { toMs, final: primary };
  const late = behind(lab, nodes, primary, fromId);
  const notRejoined = late.includes(primary) ? { unknown: `${primary} commits no write` } : late;
  const ids = await probes.idsOn(primary).catch(({ message }: Error) => ({
    unknown: `cannot read the rows of ${primary}: ${message}`,
  }));
  return { toMs, final: { primary, ids, notRejoined } };
}
