/** Applies entries outside the Raft loop: in a rebuild, a forced start or an offline tool. */

import { limits } from '../../base/limits.ts';
import type { Disk, Engine, RowWrite } from '../../base/ports.ts';
import type { Index } from '../../base/types.ts';
import { effective } from '../../config/start.ts';
import { changeMembership } from '../../raft/membership.ts';
import type { Entry } from '../../raft/messages.ts';
import { readHistory } from '../../wal/history.ts';
import type { StateOptions } from './open-state.ts';
import { positionRows } from './position.ts';
import { digestRow } from './state-digest.ts';
import type { StateMachine } from './state-machine.ts';

/** A state machine that no Raft drives. */
export interface Replaying extends Pick<StateOptions, 'clock' | 'yieldToLoop'> {
  readonly state: StateMachine;
  readonly signal: AbortSignal;
  /** Called after each entry is applied and any compaction that it requested has finished. */
  readonly onApplied?: (state: StateMachine) => Promise<void>;
}

/** A backend under construction, and the state machine over it. */
export interface Rebuilding extends Replaying, StateOptions {
  readonly disk: Disk;
  readonly engine: Engine;
}

/** Replays the WAL up to its snapshot record at `upTo`. Returns false if history is missing. */
export async function replayWal(target: Rebuilding, upTo: Index): Promise<boolean> {
  const { disk, config, state } = target;
  const range = { after: state.appliedIndex, upTo };
  const { walDir } = effective(config);
  return readHistory(disk, walDir, range, (entries) => replay(target, entries));
}

/** Applies `entries`, flushing periodically. The caller must call `flushState` at the end. */
export async function replay(target: Replaying, entries: readonly Entry[]): Promise<void> {
  const { state, clock, yieldToLoop, signal } = target;
  let untilMs = clock.monotonic() + limits.turnMsMax;
  const pace = async (): Promise<void> => {
    signal.throwIfAborted();
    if (clock.monotonic() < untilMs) return;
    await yieldToLoop();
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
    await target.onApplied?.(state);
    const { stagedRows, stagedBytes } = state.rows;
    if (stagedRows >= limits.stagedRowsFlush || stagedBytes >= limits.stagedBytesFlush) {
      await flushState(state);
    }
    await pace();
  }
}

/** `local` are member-local rows to write in the same batch. */
export function flushState(state: StateMachine, local: readonly RowWrite[] = []): Promise<void> {
  const rows = local.concat(digestRow(state) ?? [], state.leaving.takeRows());
  return state.rows.flush(positionRows(state.position), rows);
}
