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
 * The result of an attempt to fetch damaged values from peers that began while the starting member
 * was waiting for a quorum, or `null` if there is no such attempt. It resolves with true if it has
 * repaired the damage, and never rejects.
 */
export type StartupRepair = Promise<boolean> | null;

/**
 * The state of a member's supervisor. `run` holds the backend, replica and services that were
 * opened last, and which may have been stopped since. It is `null` until a backend has been opened.
 */
export type State<R> =
  /** The supervisor's `start` has not been called yet. */
  | { readonly phase: 'new'; readonly run: null }
  /**
   * The backend and the WAL are being opened. `run` still holds the stopped replica and services
   * from before, or is `null` on the first start.
   */
  | { readonly phase: 'opening'; readonly run: R | null }
  /**
   * The backend and the WAL are open, and the new replica serves its peers. The phase `starting`
   * follows at once, unless the replica must be stopped again.
   */
  | { readonly phase: 'opened'; readonly run: R }
  /** The replica is waiting for a quorum, so that the member can serve clients. */
  | { readonly phase: 'starting'; readonly run: R; readonly repair: StartupRepair }
  /**
   * The wait for a quorum is over, or the start failed before it. After a failure, the replica and
   * its services are being stopped.
   */
  | { readonly phase: 'settling'; readonly run: R | null; readonly repair: StartupRepair }
  /** The member serves clients, and no repair is in progress. */
  | { readonly phase: 'serving'; readonly run: R }
  /**
   * The member was serving when its backend was found damaged or its replica failed. It keeps
   * serving what it can while it tries to fetch the damaged values from peers. If that does not
   * succeed, its replica and services are stopped, still in this phase.
   */
  | { readonly phase: 'repairing'; readonly run: R }
  /**
   * The replica is stopped and the backend is closed. A new backend is being built from the WAL or
   * from peers.
   */
  | { readonly phase: 'rebuilding'; readonly run: R | null }
  /**
   * The replica is stopped and the backend is closed. `--ext-join` is removing this member's ID
   * from the cluster and moving its data into a `set-aside-N` directory, so that it can join again
   * as a new member.
   */
  | { readonly phase: 'replacing'; readonly run: R | null };

type Phase = State<unknown>['phase'];

/** For each phase, the phases that may follow it. */
const NEXT_PHASES: Readonly<Record<Phase, readonly Phase[]>> = {
  new: ['opening'],
  // The supervisor skips to `settling`, where it cleans up after a failed start, if the backend or
  // the WAL cannot be opened.
  opening: ['opened', 'settling'],
  // The supervisor skips the wait for a quorum (`starting`) if the member is being closed, or if
  // opening found damage that requires a new backend.
  opened: ['starting', 'settling'],
  starting: ['settling'],
  // After a successful start, the member is `serving`. After a failed one, it builds a new backend
  // (`rebuilding`) if the backend is damaged. If its data is lost in a way that a new backend
  // cannot fix, it gives up its member ID and data to rejoin the cluster (`replacing`).
  settling: ['serving', 'rebuilding', 'replacing'],
  serving: ['repairing'],
  // The member returns to `serving` if it could fetch the damaged values from peers without
  // stopping. If its data has diverged from the cluster's, it gives up its member ID and data to
  // rejoin the cluster (`replacing`). Otherwise it builds a new backend (`rebuilding`).
  repairing: ['serving', 'rebuilding', 'replacing'],
  // After building a new backend, the member opens it (`opening`). If the build failed, it reopens
  // the damaged backend to serve the intact keys if it can or, during a start, gives up its member
  // ID and data to rejoin the cluster (`replacing`). After either of the two phases below, damage
  // that is reported before the backend is reopened leads to another build (`rebuilding`).
  rebuilding: ['opening', 'replacing', 'rebuilding'],
  replacing: ['opening', 'rebuilding'],
};

/** Returns `next`, after asserting that it may follow `current`. */
export function transition<R>(current: State<R>, next: State<R>): State<R> {
  assert(NEXT_PHASES[current.phase].includes(next.phase), "the supervisor's phases are in order");
  // Invariant: `run`, which holds the member's backend, replica and services, changes only on
  // entering the phase `opened`. So the supervisor never loses its reference to a replica that it
  // still has to stop.
  assert(next.phase === 'opened' || next.run === current.run, 'the run changes only by opening');
  return next;
}

export function startupRepairOf(state: State<unknown>): StartupRepair {
  return 'repair' in state ? state.repair : null;
}
