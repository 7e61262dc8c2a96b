/** The public types with which a test sees, fails and holds the calls of its clients. */

import type { Fault } from '../../../base/fault.ts';
import type { Rpc } from '../../../client/client.ts';
import type { CodeName } from '../../../client/errors.ts';
import type { Text } from '../../../client/pairs.ts';

/**
 * What a member, a cluster and a link have in common. A member's methods cover the v3 calls that it
 * serves, a cluster's those of all members, and a link's those that came through it. Each throws
 * or rejects with a `ValueError` for an invalid argument.
 */
export interface CallControls {
  /** Makes the next matching calls fail: `fail({ method: 'put', prefix: 'jobs/', times: 2 })`. */
  fail(fault?: CallFault): Fault;
  /** Stops the next matching call until `release`. Calls that do not match carry on. */
  hold(options?: CallHoldOptions): CallHold;
  /**
   * The matching calls since the start or the last `reset`, in order of arrival. Throws if the log
   * has dropped entries that `after` does not exclude, because a count could then be too low.
   */
  calls(filter?: CallFilter): Call[];
  /**
   * Resolves with the first matching call that has been responded to, even if that was earlier.
   * For a call without a response, pass `outcome: 'PENDING'`. Rejects after the timeout, with the
   * end of the log in the message, and on `reset` and `close`.
   */
  waitForCall(options?: CallFilter & CallWaitOptions): Promise<Call>;
  /**
   * The log of the whole store or cluster, with faults and leader changes, also after `close`.
   * `last` limits the number of entries. Default: all that are kept.
   */
  callLog(options?: { readonly last?: number }): CallLog;
}

/** Selects calls by the keys in their request. A transaction counts with both of its branches. */
export interface KeyFilter {
  /** The call names this key, or a range that contains it. */
  readonly key?: Text;
  /** The call names a key with this prefix, or a range that could contain one. */
  readonly prefix?: Text;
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
  /** The text of the error. */
  readonly message?: string;
  /**
   * How many calls fail. Default: 1. `Infinity` lasts until the fault is cleared. From 100 on it
   * is an outage, which fails the client's own requests too.
   */
  readonly times?: number;
  /** Execute the request, and replace only its response with the error. Default: false. */
  readonly isCarriedOut?: boolean;
}

/** Which calls are held. On a stream, later messages wait behind a held one to keep their order. */
export interface CallHoldOptions extends KeyFilter {
  /** As for `fail`. `watchEvent` holds the events that are sent to watchers. Default: any call. */
  readonly method?: NonNullable<CallFault['method']>;
  /** How many calls are held. Default: 1, and `Infinity` for `watchEvent`. */
  readonly times?: number;
  /** Execute the request, and hold its response. By default it is held before it is executed. */
  readonly isCarriedOut?: boolean;
}

/** A fault that holds calls. It is active until `release`, `clear` or `heal`. */
export interface CallHold extends Fault {
  /**
   * Resolves with the call once it is held. Rejects after the timeout, or if the hold is released
   * first, and with a `ValueError` if `count` exceeds the hold's `times`.
   */
  reached(options?: CallWaitOptions): Promise<Call>;
  /** Lets the held calls continue in order, and holds no more. The same as `clear`. */
  release(): void;
}

/** How long to wait, and for how many calls. */
export interface CallWaitOptions {
  /** Wait for this many calls, and return the last of them. Default: 1. */
  readonly count?: number;
  /** In real time: a duration such as '30s', or milliseconds. Default: '10s'. */
  readonly timeout?: string | number;
}

/** A call matches if all given fields do. */
export interface CallFilter extends KeyFilter {
  /** See `Call.method`. `get` stands for `range`, and `delete` for `deleteRange`. */
  readonly method?: NonNullable<CallFault['method']> | 'watchEnd' | 'watchProgress';
  readonly outcome?: Call['outcome'] | 'CANCELLED';
  /** Only calls with a higher `id`, such as those after `callLog().lastId`. Default: 0. */
  readonly after?: number;
  /** False leaves out what this package's client sends by itself. Default: both kinds. */
  readonly isBackground?: boolean;
}

/** A request, or a message of a watch, as it stood when the log was read. It has no values. */
export interface Call {
  readonly type: 'call';
  /** Increases with each entry of the log. */
  readonly id: number;
  /** Milliseconds from the start to its arrival, in the members' time, which may be manual. */
  readonly timeMs: number;
  /** The name of the member that received it. */
  readonly member: string;
  /** The client's connection as the member sees it: `host:port`. */
  readonly client: string;
  /** The name of the link that it came through, if any. */
  readonly link: string | null;
  readonly protocol: 'grpc' | 'gateway';
  /**
   * The RPC, such as `put` or `range`. `watch` is the creation of one watch, `watchEvent` a
   * response with events, `watchProgress` a progress request, and `watchEnd` the end of a watch.
   */
  readonly method: string;
  /** Its keys, the first keys of its ranges, or the name of its lock or election. */
  readonly keys: readonly string[];
  /** For each of `keys`, etcd's `range_end`: empty for a single key. */
  readonly rangeEnds: readonly string[];
  /** The lease that it names or was granted, in decimal. */
  readonly lease: string | null;
  /** The revision at which it asked to read, compact or start watching. */
  readonly requestedRevision: number | null;
  /** `OK` or another gRPC status, or `PENDING` or `HELD` while there is no response. */
  readonly outcome: CodeName | 'PENDING' | 'HELD';
  /** The text of the error. */
  readonly error: string | null;
  /** The revision in its response, even if that was lost or is held, or of its last event. */
  readonly revision: number | null;
  /** Whether the comparisons of a transaction held. */
  readonly succeeded: boolean | null;
  /** The kind of fault that hit it. */
  readonly fault: 'fail' | 'hold' | null;
  /** The client had cancelled it, timed out or disconnected before the response. */
  readonly isAbandoned: boolean;
  /** This package's client sent it by itself, for example to renew a lease. */
  readonly isBackground: boolean;
}

/** What happened between calls. `state` is a change to the store or its time, such as `advance`. */
export interface CallLogEvent {
  readonly type: 'fault' | 'leader' | 'member' | 'state' | 'warning';
  readonly id: number;
  readonly timeMs: number;
  readonly text: string;
}

/** The end of the call log. */
export interface CallLog {
  readonly entries: readonly (Call | CallLogEvent)[];
  /** How many older entries were dropped to keep the log within its limits. */
  readonly dropped: number;
  /** The `id` of the newest entry, for `after`. */
  readonly lastId: number;
  /** The entries for printing, one on each line. */
  readonly text: string;
}
