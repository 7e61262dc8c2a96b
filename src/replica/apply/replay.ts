/**
 * Applies log entries to a state machine without a running Raft loop. This is needed to rebuild a
 * damaged backend, to start with `--force-new-cluster`, and in the offline `etcdutl` commands.
 *
 * Applying an entry only changes rows in memory. They reach the disk with the next flush.
 */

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

/**
 * What is needed to apply log entries outside a running member: a state machine that no Raft loop
 * is applying entries to, a way to yield to the event loop, and a signal that cancels the work.
 */
export interface Replaying extends Pick<StateOptions, 'clock' | 'yieldToLoop'> {
  readonly state: StateMachine;
  readonly signal: AbortSignal;
  /** Called after each entry is applied and any compaction that it requested has finished. */
  readonly onApplied?: (state: StateMachine) => Promise<void>;
}

/**
 * A new backend (`engine`) that is being built to replace a damaged one, and the state machine that
 * writes to it.
 */
export interface Rebuilding extends Replaying, StateOptions {
  readonly disk: Disk;
  readonly engine: Engine;
}

/**
 * Applies the old entries in the WAL's segment files, from the one after the state machine's
 * applied index up to `upTo`, which is the index of a snapshot record in the WAL. Returns false if
 * the WAL cannot reproduce the state at `upTo`, because segments were purged or are damaged, or
 * because that state came from a restore or a peer. The state machine must then be discarded.
 */
export async function replayWal(target: Rebuilding, upTo: Index): Promise<boolean> {
  const { disk, config, state } = target;
  const range = { after: state.appliedIndex, upTo };
  const { walDir } = effective(config);
  return readHistory(disk, walDir, range, (entries) => replay(target, entries));
}

/**
 * Applies `entries`, and writes the changes to disk whenever enough have accumulated in memory. The
 * caller must call `flushState` at the end, to write the rest.
 */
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

/**
 * Writes the changes that the state machine holds in memory to the backend, in one synced batch
 * with the applied index. `local` are further records for the same batch, which belong to this
 * member only and are not part of the replicated state.
 */
export function flushState(state: StateMachine, local: readonly RowWrite[] = []): Promise<void> {
  const rows = local.concat(digestRow(state) ?? [], state.leaving.takeRows());
  return state.rows.flush(positionRows(state.position), rows);
}
