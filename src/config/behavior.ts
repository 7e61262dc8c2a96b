/**
 * The policy behind `--ext-behave-as` and the test kit's `behaveAs`.
 *
 * In a few situations this server deviates from etcd in the client's favor, so a program that
 * passes its tests here could fail there. Each such deviation has a switch below, named after what
 * this server does, and `3.7` turns all of them off. The IDs are those of `docs/compat.md`.
 */

/** The values of the setting. */
export const BEHAVIORS = ['etcd-node', '3.7'] as const;

export type BehaviorName = (typeof BEHAVIORS)[number];

export interface Behavior {
  /** A41: reads move to a new leader, and so do lease calls that wait for the former one. */
  readonly followsNewLeader: boolean;
  /** A42: a write lost in a leader change is retried; one with an unknown outcome fails early. */
  readonly rescuesWrites: boolean;
  /** A44: a stall of the process does not count against leases. */
  readonly toleratesStalls: boolean;
  /** A45: Raft keeps running while the WAL syncs. */
  readonly runsDuringSync: boolean;
  /** A51: a leader that refuses connections is replaced before the election timeout. */
  readonly failsOverFast: boolean;
  /** A3: a defragmentation waits for compactions, and blocks no call. */
  readonly defragmentsOnline: boolean;
  /** A18: a failed `Lock` or `Campaign` always removes its key. */
  readonly leavesLockQueue: boolean;
  /** A31: a watch is cancelled when its user loses read access. */
  readonly rechecksWatches: boolean;
  /**
   * A37, A46, A47, A52: calls, events, expiries and lists keep the fixed order that a single thread
   * gives them. If this is off, `base/order-policy.ts` varies the order by `--ext-order-seed`.
   */
  readonly keepsOrder: boolean;
  /**
   * A1, A43, A55: the gateway has the error fields and the `/v3alpha` prefix of older releases, and
   * allows more WebSockets.
   */
  readonly hasLenientGateway: boolean;
}

function allSwitches(isOn: boolean): Behavior {
  return {
    followsNewLeader: isOn,
    rescuesWrites: isOn,
    toleratesStalls: isOn,
    runsDuringSync: isOn,
    failsOverFast: isOn,
    defragmentsOnline: isOn,
    leavesLockQueue: isOn,
    rechecksWatches: isOn,
    keepsOrder: isOn,
    hasLenientGateway: isOn,
  };
}

export const OWN_BEHAVIOR: Behavior = allSwitches(true);
const ETCD_BEHAVIOR = allSwitches(false);

export function behaviorOf({ extBehaveAs }: { readonly extBehaveAs: string }): Behavior {
  return extBehaveAs === '3.7' ? ETCD_BEHAVIOR : OWN_BEHAVIOR;
}

/** What would have happened to a call on etcd. Each text is passed to `Cancellable.onDeviation`. */
export const ETCD_OUTCOMES = {
  read: 'failed with "leader changed"',
  write: 'waited for the request timeout, and failed',
  writeInTransfer: 'failed with "raft proposal dropped"',
  leaderCall: 'waited for the former leader until the request timeout',
  lockKey: 'left its key in the queue until the lease expired',
} as const;
