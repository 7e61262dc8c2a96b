/** The public types with which a test sees, fails and holds the calls of its clients. */

import type { Fault } from '../../../base/fault.ts';
import type { Rpc } from '../../../client/client.ts';
import type { CodeName } from '../../../client/errors.ts';
import type { Text } from '../../../client/kv/pairs.ts';

/**
 * What a member, a cluster and a link have in common. A member's methods cover the v3 calls that it
 * serves, a cluster's those of all members, and a link's those that came through it. Each throws
 * or rejects with a `ValueError` for an invalid argument.
 */
export interface CallControls {
  /**
   * Makes the next matching calls fail.
   *
   * @example
   * ```ts
   * const fault = etcd.fail({ method: 'put', prefix: 'jobs/' });
   * await etcd.client.put('jobs/1', 'queued').catch(() => console.log('the put failed'));
   * console.log(fault.hits); // 1
   * ```
   */
  fail(fault?: CallFault): Fault;
  /**
   * Holds the next matching call until `release`. Other calls are served as usual.
   *
   * @example
   * ```ts
   * const hold = etcd.hold({ method: 'put', key: 'owner' });
   * const late = etcd.client.put('owner', 'a');
   * await hold.reached();
   * await etcd.client.put('owner', 'b'); // Overtakes the held put.
   * hold.release();
   * await late;
   * ```
   */
  hold(options?: CallHoldOptions): CallHold;
  /**
   * Returns the matching calls since the start or the last `reset`, in order of arrival.
   *
   * @throws `Error` if the log has dropped entries that `after` does not exclude, because a count
   * could then be too low.
   * @throws `ValueError` if `callLogSize` is 0.
   */
  calls(filter?: CallFilter): Call[];
  /**
   * Resolves with the first matching call that has a response, even if the call was made before
   * this wait began. For a call without a response, pass `outcome: 'PENDING'`.
   *
   * @throws `Error` after the timeout, and on `reset` and `close`. Its message includes the end of
   * the call log.
   */
  waitForCall(options?: CallFilter & CallWaitOptions): Promise<Call>;
  /**
   * Returns the log of the whole store or cluster, including faults and leader changes. It also
   * works after `close`. `last` limits the number of entries; by default all are returned.
   * On another program, or if `callLogSize` is 0, it has no calls, and its text says so. To count
   * calls, use `calls`, which throws in those cases.
   */
  callLog(options?: { readonly last?: number }): CallLog;
}

/**
 * Selects calls by the keys in their request, and by whether they write. A transaction matches by
 * the keys of its conditions and both of its branches. Give `key` or `prefix`, not both.
 */
export interface KeyFilter {
  /** Matches calls that name this key, or a range that contains it. Default: any key. */
  readonly key?: Text;
  /**
   * Matches calls that name a key with this prefix, or a range that could contain one. Default: any
   * key.
   */
  readonly prefix?: Text;
  /**
   * True matches only calls that can change keys: `put`, `deleteRange`, `leaseRevoke`, the RPCs
   * that write locks and elections, and a `txn` with a put or delete in either branch. False
   * matches all others. Default: both kinds.
   */
  readonly isWrite?: boolean;
}

/** Which calls fail, and how. */
export interface CallFault extends KeyFilter {
  /**
   * A method of `client.rpc`, or `get`, `delete` or `watchEvent`. Open streams of this method fail
   * at once. By default the next request of any method fails, except those that this package's
   * client makes by itself, such as renewals and logins. `client.lock` and `client.campaign` do not
   * use the RPCs of those names, but `leaseGrant`, `txn` and `watch`.
   */
  readonly method?: keyof Rpc | 'get' | 'delete' | 'watchEvent';
  /** The gRPC status. Default: `UNAVAILABLE`, which clients retry where that is safe. */
  readonly code?: CodeName | 'CANCELLED';
  /** The text of the error. Default: `this call was made to fail by a test`. */
  readonly message?: string;
  /**
   * How many calls fail. `Infinity` lasts until the fault is cleared. A value of 100 or more
   * simulates an outage, so the client's background requests fail too. Default: 1.
   */
  readonly times?: number;
  /**
   * Execute the request, and replace only its response with the error. A call that the member
   * refuses, or whose client has left, does not use the fault. With `isWrite: true`, neither does a
   * write that fails, or a transaction that takes a branch without writes. Default: false.
   */
  readonly isCarriedOut?: boolean;
}

/** Which calls are held. On a stream, later messages wait behind a held one to keep their order. */
export interface CallHoldOptions extends KeyFilter {
  /**
   * The method to hold, as in `CallFault`. `watchEvent` holds the events that are sent to watchers.
   * Default: any method.
   */
  readonly method?: NonNullable<CallFault['method']>;
  /** How many calls are held. Default: 1, and `Infinity` for `watchEvent`. */
  readonly times?: number;
  /**
   * Whether to execute the request and hold its response. A call that the member refuses or whose
   * client has left is then not held, nor, with `isWrite: true`, is one that wrote nothing. By
   * default the request is held before it is executed.
   */
  readonly isCarriedOut?: boolean;
}

/** A fault that holds calls. It is active until `release`, `clear` or `heal`. */
export interface CallHold extends Fault {
  /**
   * Resolves with the call once it is held.
   *
   * @throws `Error` after the timeout, or if the hold is released first.
   * @throws `ValueError` if `count` exceeds the hold's `times`.
   */
  reached(options?: CallWaitOptions): Promise<Call>;
  /** Lets the held calls continue in order, and holds no more. The same as `clear`. */
  release(): void;
}

/** How long to wait, and for how many calls. */
export interface CallWaitOptions {
  /** Wait for this many calls, and return the last of them. Default: 1. */
  readonly count?: number;
  /** How long to wait in real time: text such as `'30s'`, or milliseconds. Default: `'10s'`. */
  readonly timeout?: string | number;
}

/** Selects entries of the call log. A call matches if all given fields do. */
export interface CallFilter extends KeyFilter {
  /**
   * Only calls of this RPC, such as `put`. `get` stands for `range`, and `delete` for
   * `deleteRange`. Default: any method.
   */
  readonly method?: NonNullable<CallFault['method']> | 'watchEnd' | 'watchProgress';
  /** Only calls with this outcome: a gRPC status, `PENDING` or `HELD`. Default: any outcome. */
  readonly outcome?: Call['outcome'] | 'CANCELLED';
  /** Only calls with a higher `id`, such as those after `callLog().lastId`. Default: 0. */
  readonly after?: number;
  /**
   * True selects only the requests that this package's client sends by itself, such as lease
   * renewals. False excludes them. Default: both kinds.
   */
  readonly isBackground?: boolean;
}

/** A request or watch message, in its state when the log was read. Values are not logged. */
export interface Call {
  /** Distinguishes a call from a `CallLogEvent`. */
  readonly type: 'call';
  /** The number of this log entry. It increases with each entry. */
  readonly id: number;
  /** When the call arrived, in milliseconds since the start. It follows manual time, if used. */
  readonly timeMs: number;
  /** The name of the member that received the call. */
  readonly member: string;
  /** The client's connection as the member sees it: `host:port`. */
  readonly client: string;
  /** The name of the link that the call came through, if any. */
  readonly link: string | null;
  /** Whether the call came over gRPC or through the JSON gateway. */
  readonly protocol: 'grpc' | 'gateway';
  /**
   * The RPC, such as `put` or `range`. `watch` is the creation of one watch, `watchEvent` a
   * response with events, `watchProgress` a progress request, and `watchEnd` the end of a watch.
   */
  readonly method: string;
  /** The call's keys, the first keys of its ranges, or the name of its lock or election. */
  readonly keys: readonly string[];
  /** For each of `keys`, etcd's `range_end`: empty for a single key. */
  readonly rangeEnds: readonly string[];
  /** The ID of the lease that the call names or was granted, in decimal. */
  readonly lease: string | null;
  /** The revision at which the call asked to read, compact or start watching. */
  readonly requestedRevision: number | null;
  /** `OK` or another gRPC status, or `PENDING` or `HELD` while there is no response. */
  readonly outcome: CodeName | 'PENDING' | 'HELD';
  /** The text of the error, or null if there is none. */
  readonly error: string | null;
  /**
   * The revision in the response's header, even if a fault dropped or held the response. For a
   * `watchEvent`, it is the revision of the last event.
   */
  readonly revision: number | null;
  /** Whether the conditions of a transaction held. It is null for other calls. */
  readonly succeeded: boolean | null;
  /** The kind of fault that affected the call, or null if none did. */
  readonly fault: 'fail' | 'hold' | null;
  /** Whether the client had cancelled the call, timed out or disconnected before the response. */
  readonly isAbandoned: boolean;
  /** Whether this package's client sent the call by itself, for example to renew a lease. */
  readonly isBackground: boolean;
}

/** An entry of the call log that is not a call, such as an injected fault or a leader change. */
export interface CallLogEvent {
  /**
   * The kind of event. `lease` is the expiry of a lease. `state` is a change that the test made to
   * the store or its time, such as `advance`.
   */
  readonly type: 'fault' | 'leader' | 'lease' | 'member' | 'state' | 'warning';
  /** The number of this log entry, in the same sequence as `Call.id`. */
  readonly id: number;
  /** When the event happened, on the same clock as `Call.timeMs`. */
  readonly timeMs: number;
  /** A description of the event. */
  readonly text: string;
  /** For a `lease` event, the expired lease, in decimal as in `Call.lease`. Default: absent. */
  readonly lease?: string;
}

/** The most recent entries of the call log. */
export interface CallLog {
  /** The calls and events, oldest first. */
  readonly entries: readonly (Call | CallLogEvent)[];
  /** How many older entries were dropped to keep the log within its limits. */
  readonly dropped: number;
  /** The `id` of the newest entry. Pass it as `CallFilter.after` to select only later calls. */
  readonly lastId: number;
  /** The entries for printing, one on each line. */
  readonly text: string;
  /**
   * The faults that precede `entries`, and the first calls that they hit, for printing before
   * `text`. It includes those that the log has dropped. Default: absent.
   */
  readonly earlierFaults?: string;
  /**
   * The faults that have tested nothing since the start or the last `reset`, even if they were
   * cleared. Optional faults are left out. The latest 100 are kept.
   */
  readonly unhitFaults: readonly UnhitFault[];
}

/** A fault that has tested nothing, and so fails its test with an `UnhitFaultError`. */
export interface UnhitFault {
  /** The `id` of the call log entry that records the injection of this fault. */
  readonly id: number;
  /** The operation that injected the fault, as the log shows it. */
  readonly text: string;
  /**
   * For `fail` and `hold`, up to five logged calls that almost matched. Each is a line of the log,
   * followed by the reason.
   */
  readonly nearMisses: readonly string[];
  /** Why the fault has tested nothing, followed by `nearMisses`. */
  readonly message: string;
}

/** The result of `stop`, `crash` and `restart`. */
export interface Outage {
  /** Lets the test pass even if no client ever calls this etcd, and returns the same object. */
  optional(): this;
}
