/** Fault schedules, which a user can write and which a run records for replay and shrinking. */

import { inspect } from 'node:util';
import { ValueError } from '../../base/value-error.ts';
import { streamMethods, unaryMethods } from '../../client/rpc.ts';
import { millisecondsOf } from '../../config/durations.ts';
import { FAULT_KINDS, type SimulationFault } from './fault-kinds.ts';
import { MemberFaults } from './member-faults.ts';

/** One fault of a schedule. A duration is milliseconds or text such as `'5s'`. */
export interface ScheduledFault {
  /** When to inject the fault, measured from the start of the workers. */
  readonly at: string | number;
  /** The kind of fault. */
  readonly kind: SimulationFault;
  /**
   * The name of a worker, or a member: `m1`, `m2` and so on, `leader` or `follower`. It has no
   * default: every kind except `compaction` needs a target.
   */
  readonly target?: string | undefined;
  /** The length of the fault, of a crash's downtime or of a request's delay; `'5s'` by default. */
  readonly duration?: string | number | undefined;
  /**
   * For a worker: an RPC such as `Txn`. The fault triggers when the first response to that RPC
   * after `at` is in flight. `late-delivery` triggers on the request, by default on any write.
   */
  readonly on?: string | undefined;
  /**
   * For a worker, instead of `on`: the fault triggers just after the worker has received the first
   * response to that RPC after `at`. By default it does not wait for one.
   */
  readonly after?: string | undefined;
  /**
   * For a member: the form of the fault, such as `power loss`. The default depends on `kind`:
   * `kill`, `pause`, `isolation`, `bad link` or `disk stall`.
   */
  readonly variant?: string | undefined;
  /** For `worker-partition`: the member to cut the worker off from; all members by default. */
  readonly from?: string | undefined;
  /** For `slow-network` at a worker: the one-way delay; `'250ms'` by default. */
  readonly latency?: string | number | undefined;
}

/** A validated fault, with times in milliseconds. A member fault always has a `variant`. */
export interface Fault extends ScheduledFault {
  readonly at: number;
  readonly duration?: number;
  readonly latency?: number;
}

interface Scope {
  readonly members: number;
  readonly workers: readonly string[];
  readonly durationMs: number;
}

/** The requests that `late-delivery` delays. */
export const WRITES: readonly string[] = [
  'Put',
  'DeleteRange',
  'Txn',
  'Compact',
  'LeaseGrant',
  'LeaseRevoke',
];

const DEFAULT_VARIANTS: Partial<Record<SimulationFault, string>> = {
  'member-crash': 'kill',
  'member-pause': 'pause',
  'member-partition': 'isolation',
  'slow-network': 'bad link',
  disk: 'disk stall',
};

/** The fields allowed besides `at` and `kind`, for faults that do not target a member. */
const FIELDS: Partial<Record<SimulationFault, readonly string[]>> = {
  'worker-pause': ['target', 'on', 'after', 'duration'],
  'worker-partition': ['target', 'on', 'after', 'duration', 'from'],
  'slow-network': ['target', 'on', 'after', 'duration', 'latency'],
  'connection-reset': ['target', 'on', 'after'],
  'worker-crash': ['target', 'on', 'after', 'duration'],
  'late-delivery': ['target', 'on', 'duration'],
  compaction: [],
};
const MEMBER_FIELDS = ['target', 'variant', 'duration'];

export function rpcName(path: string): string {
  return path.slice(path.lastIndexOf('/') + 1);
}

export function checkedFault(given: ScheduledFault, scope: Scope): Fault {
  const refuse = (problem: string): never => {
    throw new ValueError(`simulate: in the fault ${faultText(given)}, ${problem}`);
  };
  const choose = (field: keyof ScheduledFault, choices: readonly unknown[]): void => {
    if (!choices.includes(given[field])) refuse(`${field} must be one of ${choices.join(', ')}`);
  };
  const { kind, target = '', variant = DEFAULT_VARIANTS[kind] } = given;
  choose('kind', FAULT_KINDS);
  const isOfWorker = given.variant === undefined && scope.workers.includes(target);
  const isOfMember = kind === 'slow-network' ? !isOfWorker : kind in DEFAULT_VARIANTS;
  const fields = ['at', 'kind', ...(isOfMember ? MEMBER_FIELDS : (FIELDS[kind] ?? []))];
  for (const [field, value] of Object.entries(given)) {
    if (value === undefined || fields.includes(field)) continue;
    refuse(`${field} is not one of its fields: ${fields.join(', ')}`);
  }
  const members = Array.from({ length: scope.members }, (_, i) => `m${i + 1}`);
  if (isOfMember) choose('target', [...members, 'leader', 'follower']);
  else if (kind !== 'compaction') choose('target', scope.workers);
  if (given.variant !== undefined) choose('variant', MemberFaults.variantsOf([kind]));
  if (given.from !== undefined) choose('from', members);
  if (given.on !== undefined) choose('on', kind === 'late-delivery' ? WRITES : rpcNames());
  if (given.after !== undefined) {
    if (given.on !== undefined) refuse('on and after exclude each other');
    choose('after', rpcNames());
  }
  const ms = (field: 'at' | 'duration' | 'latency'): number =>
    millisecondsOf(given[field] as string | number, `simulate: a fault's ${field}`);
  if (ms('at') >= scope.durationMs) refuse('at must be less than the option duration');
  const { duration, latency, ...rest } = given;
  return {
    ...rest,
    at: ms('at'),
    ...(isOfMember && { variant }),
    ...(duration !== undefined && { duration: ms('duration') }),
    ...(latency !== undefined && { latency: ms('latency') }),
  };
}

/** Formats a fault as a JavaScript literal on one line. */
export function faultText(fault: ScheduledFault): string {
  return inspect(fault, { breakLength: Number.POSITIVE_INFINITY });
}

function rpcNames(): string[] {
  const methods = [...Object.values(unaryMethods), ...Object.values(streamMethods)];
  return [...new Set(methods.map(({ path }) => rpcName(path)))];
}
