/** Applies committed entries to a backend that is being rebuilt, outside the Raft loop. */

import { limits } from '../base/limits.ts';
import type { World } from '../base/ports.ts';
import { changeMembership } from '../raft/membership.ts';
import type { Entry } from '../raft/messages.ts';
import { positionRows } from './position.ts';
import type { StateMachine } from './state-machine.ts';

/** The last rows stay staged until `flushState`. */
export async function replay(
  state: StateMachine,
  entries: readonly Entry[],
  { clock, breathe }: World,
  signal: AbortSignal,
): Promise<void> {
  let untilMs = clock.monotonic() + limits.turnMsMax;
  const pace = async (): Promise<void> => {
    signal.throwIfAborted();
    if (clock.monotonic() < untilMs) return;
    await breathe();
    untilMs = clock.monotonic() + limits.turnMsMax;
  };
  for (const entry of entries) {
    const steps = state.apply(entry);
    let step = steps.next();
    for (; step.done !== true; step = steps.next()) await pace();
    const { confChange } = step.value;
    const result = confChange === null ? null : changeMembership(state.confState, confChange);
    if (result?.ok === true) state.confState = result.config;
    if (state.store.compactionPending) await state.store.runCompaction(pace, signal);
    const { stagedRows, stagedBytes } = state.rows;
    if (stagedRows >= limits.stagedRowsFlush || stagedBytes >= limits.stagedBytesFlush) {
      await flushState(state);
    }
    await pace();
  }
}

export function flushState(state: StateMachine): Promise<void> {
  return state.rows.flush(positionRows(state.position));
}
