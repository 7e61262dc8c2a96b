/**
 * The policy behind `--ext-behave-as` and the test kit's `behaveAs`.
 *
 * In a few situations this server deviates from etcd in the client's favor, so a program that
 * passes its tests here could fail there. Each such deviation has a switch below, named after what
 * this server does, and `3.7` turns all of them off. The IDs are those of `docs/reference/compat.md`.
 */

/** The values that `--ext-behave-as` and `behaveAs` accept. */
export const BEHAVIORS = ['etcd-node', '3.7'] as const;

export type BehaviorName = (typeof BEHAVIORS)[number];

export interface Behavior {
  /** Whether pending reads and lease calls move to a new leader at once (compat.md, A41). */
  readonly followsNewLeader: boolean;
  /**
   * Whether a write lost in a leader change is retried, and a write with an unknown outcome fails
   * without waiting for the request timeout (compat.md, A42).
   */
  readonly rescuesWrites: boolean;
  /** Whether lease TTLs stop running while the leader's process stalls (compat.md, A44). */
  readonly toleratesStalls: boolean;
  /** Whether the renewals of one keep-alive stream overlap and are shared (compat.md, A60). */
  readonly overlapsRenewals: boolean;
  /** Whether Raft keeps running while the WAL syncs (compat.md, A45). */
  readonly runsDuringSync: boolean;
  /**
   * Whether a leader that refuses connections is replaced before the election timeout (compat.md,
   * A51).
   */
  readonly failsOverFast: boolean;
  /** Whether a defragmentation waits for compactions, and blocks no call (compat.md, A3). */
  readonly defragmentsOnline: boolean;
  /** Whether a failed `Lock` or `Campaign` always removes its key (compat.md, A18). */
  readonly leavesLockQueue: boolean;
  /** Whether a watch is cancelled when its user loses read access (compat.md, A31). */
  readonly rechecksWatches: boolean;
  /**
   * Whether calls, events, lease expiries and lists have a fixed order where etcd guarantees none
   * (compat.md, A37, A46, A47, A52). If not, `base/order-policy.ts` varies the order, seeded by
   * `--ext-order-seed`.
   */
  readonly keepsOrder: boolean;
  /**
   * Whether the JSON gateway has the `error` field and `/v3alpha` prefix of older etcd releases,
   * and accepts WebSocket clients whose certificate has a common name (compat.md, A1, A43, A55).
   */
  readonly hasLenientGateway: boolean;
  /** Whether a learner serves Patroni (compat.md, A58). */
  readonly servesPatroniAsLearner: boolean;
  /** Whether a login with an empty password is always refused (compat.md, A70). */
  readonly refusesEmptyPasswords: boolean;
  /** Whether a watch that is ahead of a restored store is cancelled (compat.md, A71). */
  readonly cancelsWatchesAhead: boolean;
  /** Whether a compaction stores its hash only for the gate `CompactHashCheck` (compat.md, S22). */
  readonly skipsCompactionHash: boolean;
}

function allSwitches(isOn: boolean): Behavior {
  return {
    followsNewLeader: isOn,
    rescuesWrites: isOn,
    toleratesStalls: isOn,
    overlapsRenewals: isOn,
    runsDuringSync: isOn,
    failsOverFast: isOn,
    defragmentsOnline: isOn,
    leavesLockQueue: isOn,
    rechecksWatches: isOn,
    keepsOrder: isOn,
    hasLenientGateway: isOn,
    servesPatroniAsLearner: isOn,
    refusesEmptyPasswords: isOn,
    cancelsWatchesAhead: isOn,
    skipsCompactionHash: isOn,
  };
}

export const OWN_BEHAVIOR: Behavior = allSwitches(true);
const ETCD_BEHAVIOR = allSwitches(false);

export function behaviorOf({ extBehaveAs }: { readonly extBehaveAs: string }): Behavior {
  return extBehaveAs === '3.7' ? ETCD_BEHAVIOR : OWN_BEHAVIOR;
}
