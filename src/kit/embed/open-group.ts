/** Chooses between members in this process and members of another program. */

import { EmbeddedGroup } from './group/embedded-group.ts';
import type { Group } from './group/group.ts';
import type { Plan } from './options.ts';

export async function openGroup(plan: Plan, isCluster: boolean): Promise<Group> {
  if (plan.program === null) return new EmbeddedGroup(plan, isCluster);
  // Loaded on demand: most tests start no process.
  const { ProgramGroup } = await import('./program/group.ts');
  return ProgramGroup.open(plan.program, plan, isCluster);
}

/** Returns `group` for the operation `what`, which needs members in this process. */
export function embedded(group: Group, what: string): EmbeddedGroup {
  if (group instanceof EmbeddedGroup) return group;
  throw group.refusal(what);
}
