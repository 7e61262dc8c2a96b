/**
 * The states of a member's supervisor (`supervisor.ts`), and the transitions between them. A *run*
 * is the time from the opening of the member's backend to its closing.
 *
 * A healthy member goes through `new`, `opening`, `opened`, `starting` and `settling`, and stays in
 * `serving`. After `rebuilding` or `replacing`, it goes through them again from `opening`.
 *
 * There is no phase for a member that has been closed or has failed for good. Both can happen in
 * any phase, and the supervisor then stays in the phase in which its work ended.
 */

import { assert } from '../base/assert.ts';

/**
 * An online repair that began while the run was waiting for a quorum, or `null` if there is none.
 * It resolves with true if it has repaired the damage, and never rejects.
 */
export type StartupRepair = Promise<boolean> | null;

/** `run` is the latest run, which may have been stopped. It is `null` until a backend has opened. */
export type State<R> =
  /** `start` has not been called. */
  | { readonly phase: 'new'; readonly run: null }
  /** The backend and the WAL are being opened. `run` is still the previous run. */
  | { readonly phase: 'opening'; readonly run: R | null }
  /** The new run serves its peers. It goes on to `starting` at once, unless it must be stopped. */
  | { readonly phase: 'opened'; readonly run: R }
  /** The run is waiting for a quorum, so that it can serve clients. */
  | { readonly phase: 'starting'; readonly run: R; readonly repair: StartupRepair }
  /** The attempt to start a run is over. If the attempt has failed, the run is being stopped. */
  | { readonly phase: 'settling'; readonly run: R | null; readonly repair: StartupRepair }
  /** The run serves clients, and no repair is in progress. */
  | { readonly phase: 'serving'; readonly run: R }
  /**
   * A run that was serving is damaged or has failed. It keeps serving what it can while an online
   * repair is tried. If that does not succeed, the run is stopped, still in this phase.
   */
  | { readonly phase: 'repairing'; readonly run: R }
  /** No run is open, and a new backend is being built from the WAL or from peers. */
  | { readonly phase: 'rebuilding'; readonly run: R | null }
  /** No run is open, and `--ext-join` is removing the member and setting its data aside. */
  | { readonly phase: 'replacing'; readonly run: R | null };

type Phase = State<unknown>['phase'];

/** For each phase, the phases that may follow it. */
const NEXT_PHASES: Readonly<Record<Phase, readonly Phase[]>> = {
  new: ['opening'],
  // To `settling` if the backend or the WAL cannot be opened.
  opening: ['opened', 'settling'],
  // To `settling` if the member is being closed, or if opening found damage that needs a rebuild.
  opened: ['starting', 'settling'],
  starting: ['settling'],
  // To `rebuilding` if the start failed and the backend is damaged, and to `replacing` if the data
  // is lost in a way that a rebuild cannot help.
  settling: ['serving', 'rebuilding', 'replacing'],
  serving: ['repairing'],
  // To `serving` if the online repair succeeds, to `replacing` if the data has diverged from the
  // cluster's, and otherwise to `rebuilding`.
  repairing: ['serving', 'rebuilding', 'replacing'],
  // To `opening` with the new backend, or with the damaged one if the rebuild failed and the member
  // can go on serving its intact keys. To `replacing` if the rebuild failed during a start. Damage
  // that is reported before the next run begins to open leads to `rebuilding`, here and below.
  rebuilding: ['opening', 'replacing', 'rebuilding'],
  replacing: ['opening', 'rebuilding'],
};

/** Returns `next`, after asserting that it may follow `current`. */
export function transition<R>(current: State<R>, next: State<R>): State<R> {
  assert(NEXT_PHASES[current.phase].includes(next.phase), "the supervisor's phases are in order");
  // Invariant: only `opened` brings a new run, so the supervisor never loses one that it must stop.
  assert(next.phase === 'opened' || next.run === current.run, 'the run changes only by opening');
  return next;
}

export function startupRepairOf(state: State<unknown>): StartupRepair {
  return 'repair' in state ? state.repair : null;
}
