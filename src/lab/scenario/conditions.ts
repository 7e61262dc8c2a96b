/** What a scenario's `until` step can wait for, as the lab's probes see it. */

import type { LabRecord, Role } from '../observe/record.ts';
import { STALL_MS } from '../observe/verdict.ts';

/**
 * Whether an `until` step is over. `action` gives the times at which the latest action began and
 * took effect.
 */
export type Condition = (record: LabRecord, action: Action, nowMs?: number) => boolean;

interface Action {
  readonly fromMs: number;
  readonly toMs: number;
}

function rolesAt({ nodes, roles }: LabRecord, ms: number): Role[] {
  return nodes.map(
    (node) => roles.findLast((one) => one.node === node && one.atMs <= ms)?.role ?? 'unknown',
  );
}

/** Whether the only primary has acknowledged a write since the action, and all others stream. */
export function isHealthy(record: LabRecord, action: Action): boolean {
  const others = rolesAt(record, Infinity).filter((role) => role !== 'replica');
  const last = record.writes.findLast(({ endMs }) => endMs !== null);
  return (
    others.join() === 'primary' && last?.outcome === 'acknowledged' && last.startMs > action.toMs
  );
}

export const CONDITIONS: Readonly<Record<string, Condition>> = {
  'new-leader'(record, { fromMs }, nowMs = 0) {
    const roles = rolesAt(record, fromMs);
    const before = record.nodes.filter((_, i) => roles[i] === 'primary');
    // If no node led when the action began, do not count the previous leader as new if it returns.
    const last = record.roles.findLast(({ role, atMs }) => role === 'primary' && atMs <= fromMs);
    if (before.length === 0 && last !== undefined) before.push(last.node);
    // In strict synchronous mode, the new primary's first commit may wait for a standby.
    return record.writes.some(
      ({ node, startMs, endMs, outcome }) =>
        (outcome === 'acknowledged' || (endMs === null && nowMs - startMs > STALL_MS)) &&
        startMs > fromMs &&
        !before.includes(node),
    );
  },
  'no-leader': (record) =>
    rolesAt(record, Infinity).every((role) => role !== 'primary' && role !== 'unknown'),
  healthy: isHealthy,
};
