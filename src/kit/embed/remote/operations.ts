/**
 * Lists the test kit operations that another thread or process may call. The methods of
 * `EtcdInThread` and the routes of the control API are both derived from this table.
 */

import type { Fault } from '../../../base/fault.ts';
import { ValueError } from '../../../base/value-error.ts';
import type { CallHold } from '../calls/types.ts';
import type { ClusterHandle, LinkFault, startCluster } from '../cluster.ts';
import type { DiskFault } from '../faults/disk.ts';
import type { ClientLink } from '../link.ts';
import type { MemberHandle, startEtcd } from '../member.ts';
import {
  CALL,
  CALL_FAULT,
  CALL_FILTER,
  CALL_HOLD,
  CALL_LOG,
  CALL_WAIT,
  HOLD_WAIT,
} from './call-schemas.ts';
import {
  about,
  allOf,
  BOOLEAN,
  CHANGES,
  CHECKPOINT,
  CHECKPOINT_OR_ID,
  COUNT,
  DATA,
  DURATION,
  EVENTS,
  EXPIRE_OPTIONS,
  EXPIRED_LEASES,
  eventsAsJson,
  fields,
  KEY_SCOPE,
  KEYS,
  LINK_OPTIONS,
  NAME,
  OPTIONS,
  orNull,
  REWIND_OPTIONS,
  REWOUND,
  type Schema,
  SIZE,
  TEXT,
  TEXTS,
} from './schemas.ts';

export interface Objects {
  readonly kit: {
    readonly startEtcd: typeof startEtcd;
    readonly startCluster: typeof startCluster;
  };
  readonly member: MemberHandle;
  readonly cluster: ClusterHandle;
  readonly link: ClientLink;
  readonly fault: Fault;
  readonly hold: CallHold;
}

export type Kind = keyof Objects;

/** Describes how another thread or process calls one method, or reads one property, of the kit. */
export interface Operation {
  /** A one-line description. The control API offers only the operations that have one. */
  readonly summary?: string;
  /** The schema of each argument by name, in order. It is null if JSON cannot express the value. */
  readonly params?: Readonly<Record<string, Schema | null>>;
  /** Whether the caller sends a single array, which is spread into the method's arguments. */
  readonly isVariadic?: boolean;
  /** The kind of object returned, if the caller gets a reference to it instead of a copy. */
  readonly creates?: Kind;
  /** Whether it takes a member down. The control API then describes that member or its owner. */
  readonly isOutage?: boolean;
  /** The name and schema of the result, if the caller gets it by value instead of by reference. */
  readonly returns?: readonly [string, Schema];
  /** Converts a result that JSON cannot carry as it is. */
  readonly toJson?: (result: never) => unknown;
}

const DISK_FAULT = fields({
  delay: about(DURATION, 'the time added to each sync of the write-ahead log'),
  error: about(
    { type: 'string', enum: ['ENOSPC', 'EIO'] },
    'a full or broken disk; the first failed write stops the member',
  ),
} satisfies Record<keyof DiskFault, Schema>);

const LINK_FAULT = fields({
  delay: about(DURATION, 'the delay of each message'),
  loss: about({ type: 'number', minimum: 0, maximum: 1 }, 'the fraction of messages to drop'),
} satisfies Record<keyof LinkFault, Schema>);

const advance = { summary: 'Advance manual time', params: { duration: DURATION } } as const;
const expireLeases = {
  summary:
    'Revoke the leases of a key or a prefix, or wait until those of a link that is cut off have expired',
  params: { options: EXPIRE_OPTIONS },
  returns: ['expired', EXPIRED_LEASES],
} as const;
const link = {
  summary: 'Open separate URLs for one client',
  params: { options: LINK_OPTIONS },
  creates: 'link',
} as const;
const heal = { summary: 'Clear all faults' } as const;
const reset = { summary: 'Return to the initial state, on the same URLs' } as const;
const checkpoint = {
  summary: 'Save the keys for a later rewind',
  params: { scope: KEY_SCOPE },
  returns: ['checkpoint', CHECKPOINT],
} as const;
const rewind = {
  summary: 'Restore the keys of a checkpoint, with ordinary events',
  params: { checkpoint: CHECKPOINT_OR_ID, options: REWIND_OPTIONS },
  returns: ['rewound', REWOUND],
} as const;
const reads = {
  dump: { summary: 'Read all keys and values', returns: ['keys', KEYS] },
  history: {
    summary: 'List the changes of a key since the last compaction',
    params: { key: about(TEXT, 'the key') },
    returns: ['events', EVENTS],
    toJson: eventsAsJson,
  },
  diff: {
    summary: 'List the keys that changed between two revisions',
    params: {
      from: about(COUNT, 'the first revision'),
      to: about(orNull(COUNT), 'the second revision; default the current one'),
    },
    returns: ['changes', CHANGES],
  },
} as const;
const put = {
  summary: 'Write a key, bypassing the faults of calls and links',
  params: { key: about(DATA, 'the key'), value: about(DATA, 'its value') },
  returns: ['revision', COUNT],
} as const;
const serverLog = {
  summary: "Read the end of the server's log",
  returns: ['log', allOf({ lines: TEXTS, dropped: COUNT })],
} as const;
const testBounds = {
  beginCleanup: {
    summary: "Clear all faults at the end of a test's body, so that its cleanup cannot hit them",
  },
  beginTest: { summary: 'Note that a test begins on a store or cluster that tests share' },
  endTest: { summary: 'Note that the test has ended, so that the leases it left cause no warning' },
} as const;
const close = { summary: 'Close the store, cluster or link' } as const;
const optional = { summary: 'Let the test pass even if this fault has no hit' } as const;
const params = { name: NAME } as const;
const outage = { creates: 'fault', isOutage: true } as const;
const callControls = {
  fail: { summary: 'Make the next calls fail', params: { fault: CALL_FAULT }, creates: 'fault' },
  hold: {
    summary: 'Hold the next calls or watch events',
    params: { options: CALL_HOLD },
    creates: 'hold',
  },
  calls: {
    summary: 'List the matching calls',
    params: { filter: CALL_FILTER },
    returns: ['calls', { type: 'array', items: CALL }],
  },
  waitForCall: {
    summary: 'Wait until a matching call has been responded to, which may have been earlier',
    params: { options: CALL_WAIT },
    returns: ['call', CALL],
  },
  callLog: {
    summary: 'Read the call log, with faults and leader changes',
    params: {
      options: fields({ last: about(COUNT, 'the maximum number of entries; default all') }),
    },
    returns: ['log', CALL_LOG],
  },
} as const;

export const OPERATIONS = {
  kit: {
    startEtcd: { summary: 'Start a store', params: { options: OPTIONS }, creates: 'member' },
    startCluster: {
      summary: 'Start a cluster',
      params: { size: SIZE, options: OPTIONS },
      creates: 'cluster',
    },
  },
  member: {
    advance,
    expireLeases,
    ...callControls,
    disturbDisk: {
      summary: 'Make the disk slow, full or broken',
      params: { fault: DISK_FAULT },
      creates: 'fault',
    },
    pause: { summary: 'Freeze the member, like SIGSTOP', creates: 'fault' },
    stop: { summary: 'Shut the store down, and keep its data', ...outage },
    crash: { summary: 'Kill the store, as in a power loss', ...outage },
    restart: { summary: 'Start the store again, with its data and URLs', ...outage },
    link,
    heal,
    fork: { summary: 'Start an independent copy', creates: 'member' },
    reset,
    serverLog,
    checkpoint,
    rewind,
    put,
    ...reads,
    ...testBounds,
    close,
    // `startEtcdInThread` uses these two to notify its clients of expired leases and resets.
    expiredLeases: { params: { ids: null } },
    checkResettable: {},
  },
  cluster: {
    advance,
    expireLeases,
    ...callControls,
    leader: { summary: 'Wait for a leader that a majority follows', creates: 'member' },
    follower: { summary: 'Wait for a leader, and return one of its followers', creates: 'member' },
    stop: { summary: 'Shut a member down', params, ...outage },
    crash: { summary: 'Kill a member, as in a power loss', params, ...outage },
    restart: { summary: 'Start a member again', params, creates: 'member', isOutage: true },
    addMember: {
      summary: 'Add and start a member',
      params: {
        options: fields({
          isLearner: about(BOOLEAN, 'whether it joins as a learner; default false'),
        }),
      },
      creates: 'member',
    },
    removeMember: { summary: 'Remove a member and delete its data', params },
    promoteMember: { summary: 'Make a learner a voting member', params },
    moveLeader: { summary: 'Transfer the leadership to a member', params },
    partition: {
      summary: 'Let members reach only those in the same group',
      params: {
        groups: about(
          { type: 'array', items: { type: 'array', items: NAME } },
          'the member names of each group',
        ),
      },
      isVariadic: true,
      creates: 'fault',
    },
    isolate: {
      summary: 'Cut a member off from the others, and optionally from its clients',
      params: {
        name: NAME,
        options: fields({
          clients: about(BOOLEAN, 'whether to cut off its clients too; default false'),
        }),
      },
      creates: 'fault',
    },
    disturb: {
      summary: 'Delay or drop what one member sends to another',
      params: { from: about(NAME, 'the sender'), to: about(NAME, 'the receiver'), how: LINK_FAULT },
      creates: 'fault',
    },
    disturbDisk: {
      summary: "Make a member's disk slow, full or broken",
      params: { name: NAME, fault: DISK_FAULT },
      creates: 'fault',
    },
    pause: { summary: 'Freeze a member, like SIGSTOP', params, creates: 'fault' },
    link,
    heal,
    reset,
    serverLog,
    checkpoint,
    rewind,
    put,
    ...reads,
    ...testBounds,
    close,
  },
  link: {
    cut: { summary: 'Close open and new connections', creates: 'fault' },
    delay: {
      summary: 'Delay traffic in each direction; in manual time, real time and advance both count',
      params: { duration: DURATION },
      creates: 'fault',
    },
    blackHole: { summary: 'Hold all traffic', creates: 'fault' },
    silenceConnections: {
      summary: 'Let the open connections die unnoticed, while new ones work',
      creates: 'fault',
    },
    expireLeases,
    ...callControls,
    heal,
    close,
  },
  fault: {
    hits: {},
    optional,
    clear: { summary: 'Clear this fault' },
  },
  hold: {
    hits: {},
    optional,
    reached: {
      summary: 'Wait until a call is held',
      params: { options: HOLD_WAIT },
      returns: ['call', CALL],
    },
    release: { summary: 'Let the held calls continue, and hold no more' },
    clear: { summary: 'The same as release' },
  },
} as const satisfies { [K in Kind]: { [Name in keyof Objects[K]]?: Operation } };

export function operationOf(kind: Kind, name: string): Operation {
  const operations: Readonly<Record<string, Operation>> = OPERATIONS[kind];
  const operation = Object.hasOwn(operations, name) ? operations[name] : undefined;
  if (operation === undefined) throw new ValueError(`a ${kind} has no operation ${name}`);
  return operation;
}

export function execute(kind: Kind, object: object, name: string, args: readonly unknown[]) {
  const { isVariadic } = operationOf(kind, name);
  const value = Reflect.get(object, name);
  return typeof value === 'function' ? value.apply(object, isVariadic ? args[0] : args) : value;
}

/** The properties of each kind of object that are copied into its `Reference` on creation. */
export const PROPERTIES = {
  kit: [],
  member: ['clientUrls', 'connectOptions', 'caFile', 'orderSeed', 'program'],
  cluster: [],
  link: ['name', 'clientUrls'],
  hold: [],
  fault: [],
} as const satisfies { [K in Kind]: readonly (keyof Objects[K])[] };

export interface Reference<K extends Kind = Kind> {
  /** The number that identifies the object in calls to its thread. */
  readonly target: number;
  readonly properties: Pick<Objects[K], (typeof PROPERTIES)[K][number] & keyof Objects[K]>;
}

/** The reference to the kit itself, the only object that exists before the first call. */
export const KIT: Reference<'kit'> = { target: 0, properties: {} };
