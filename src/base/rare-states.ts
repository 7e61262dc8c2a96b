/**
 * Names the rare states that the simulation of the server must reach (`test/cluster/sim`). Outside
 * the simulation, `reached` costs only a null check.
 */

export const RARE_STATES = [
  'a start repairs a torn append',
  'a start completes the install of a snapshot',
  'a snapshot matches the log',
  'a snapshot overtakes unapplied entries',
  'a snapshot is installed with later committed entries',
  'the sender of a snapshot is deposed during its flush',
  'a shutdown begins inside an entry',
  'a membership change is rejected when it is applied',
  'a membership change is dropped because another is pending',
  'an unapplied membership change prevents a campaign',
  'a member is updated',
  'a leader is elected in a joint configuration',
  'a vote tells of a commit',
  'a removed leader releases the outgoing voters',
  'a leadership transfer is forwarded',
  'a revocation fails after its leader is deposed',
  'a revocation is retried',
  'a new leader starts a lease from its checkpoint',
  'a renewal overtakes a checkpoint',
  'a repair transfers the leadership',
  'a repair deposes the leader',
  'a forced start applies entries beyond its commit index',
  'a forced start finds a joint configuration',
  'a forced start resets the members',
  'an auth entry overtakes a write',
  'a snapshot covers auth entries',
  'a v2 entry expires keys',
  'a snapshot brings v2 keys',
] as const;

type RareState = (typeof RARE_STATES)[number];

let listener: ((state: RareState) => void) | null = null;

export function reached(state: RareState): void {
  listener?.(state);
}

/** Sets the listener that `reached` calls, replacing any earlier one. `null` removes it. */
export function onRareState(next: typeof listener): void {
  listener = next;
}
