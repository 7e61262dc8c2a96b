/**
 * The states of a member's supervisor (`supervisor.ts`), and the transitions between them.
 *
 * A healthy member goes through `new`, `opening`, `opened`, `starting` and `settling`, and stays in
 * `serving`. After `rebuilding` or `replacing`, it goes through them again from `opening`.
 *
 * There is no phase for a member that has been closed or has failed for good. Both can happen in
 * any phase, and the supervisor then stays in the phase in which its work ended.
 */

import { assert } from '../base/assert.ts';

/**
 * A member whose backend has unreadable values tries to fetch copies from peers, even while it is
 * still starting and waiting for a quorum. This is the promise of such an attempt, or `null` if
 * there is none. It resolves with true if the attempt has repaired the damage, and never rejects.
 */
export type StartupRepair = Promise<boolean> | null;

/**
 * The state of a member's supervisor. `incarnation` holds the backend, replica and services that were
 * opened last, and which may have been stopped since. It is `null` until a backend has been opened.
 */
export type State<R> =
  /** The supervisor's `start` has not been called yet. */
  | { readonly phase: 'new'; readonly incarnation: null }
  /**
   * The backend and the WAL are being opened. `incarnation` still holds the stopped replica and services
   * from before, or is `null` on the first start.
   */
  | { readonly phase: 'opening'; readonly incarnation: R | null }
  /**
   * The backend and the WAL are open, and the new replica serves its peers. The phase `starting`
   * follows at once, unless the replica must be stopped again.
   */
  | { readonly phase: 'opened'; readonly incarnation: R }
  /** The replica is waiting for a quorum, so that the member can serve clients. */
  | { readonly phase: 'starting'; readonly incarnation: R; readonly repair: StartupRepair }
  /**
   * The attempt to start the member is over: the wait for a quorum has ended, or the start failed
   * before that wait. After a failure, the replica and its services are stopped in this phase.
   */
  | { readonly phase: 'settling'; readonly incarnation: R | null; readonly repair: StartupRepair }
  /** The member serves clients, and no repair is in progress. */
  | { readonly phase: 'serving'; readonly incarnation: R }
  /**
   * The member was serving when its backend was found damaged or its Raft loop failed. It keeps
   * serving what it can while it tries to replace any unreadable values with copies from peers. If
   * that does not succeed, its replica and services are stopped, still in this phase.
   */
  | { readonly phase: 'repairing'; readonly incarnation: R }
  /**
   * The replica is stopped and the backend is closed. A new backend is being built from the WAL or
   * from peers.
   */
  | { readonly phase: 'rebuilding'; readonly incarnation: R | null }
  /**
   * The replica is stopped and the backend is closed. `--ext-join` is removing this member's ID
   * from the cluster and moving its data into a `set-aside-N` directory, so that it can join again
   * as a new member.
   */
  | { readonly phase: 'replacing'; readonly incarnation: R | null };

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
  // After a successful start, the member is `serving`. If the start failed because the backend is
  // damaged, the member builds a new backend (`rebuilding`). If its data is lost in a way that a
  // new backend cannot fix, and `--ext-join` is set, it moves the data away and rejoins the cluster
  // under a new ID (`replacing`).
  settling: ['serving', 'rebuilding', 'replacing'],
  serving: ['repairing'],
  // A repair ends in `serving` if the backend's unreadable values could be replaced with copies
  // from peers without stopping. If the member's data has diverged from the cluster's, and
  // `--ext-join` is set, the member moves the data away and rejoins under a new ID (`replacing`).
  // If the backend is still damaged, the member builds a new one (`rebuilding`).
  repairing: ['serving', 'rebuilding', 'replacing'],
  // After building a new backend, the member opens it (`opening`). If the build failed, a member
  // that was serving may reopen the damaged backend to serve the intact keys (also `opening`), and
  // a member that was starting may rejoin the cluster under a new ID (`replacing`). Both
  // `rebuilding` and `replacing` lead to another build if new damage is reported before a backend
  // is opened.
  rebuilding: ['opening', 'replacing', 'rebuilding'],
  replacing: ['opening', 'rebuilding'],
};

/** Returns `next`, after asserting that it may follow `current`. */
export function transition<R>(current: State<R>, next: State<R>): State<R> {
  assert(NEXT_PHASES[current.phase].includes(next.phase), "the supervisor's phases are in order");
  // Invariant: `incarnation`, which holds the member's backend, replica and services, changes only on
  // entering the phase `opened`. So the supervisor never loses its reference to a replica that it
  // still has to stop.
  assert(
    next.phase === 'opened' || next.incarnation === current.incarnation,
    'the incarnation changes only by opening',
  );
  return next;
}

export function startupRepairOf(state: State<unknown>): StartupRepair {
  return 'repair' in state ? state.repair : null;
}
