/**
 * What can be done with the kit's objects from outside their thread or process. The thread's
 * methods and the routes of the control API are both derived from this table.
 */

import type { Fault } from '../../base/fault.ts';
import { ValueError } from '../../config/go-text.ts';
import type { EtcdCluster, startCluster } from '../cluster.ts';
import type { ClientLink } from '../link.ts';
import type { EmbeddedEtcd, startEtcd } from '../member.ts';
import {
  BOOLEAN,
  CALL_FAULT,
  DISK_FAULT,
  DURATION,
  fields,
  KEYS,
  LINK_FAULT,
  LINK_OPTIONS,
  NAME,
  OPTIONS,
  type Schema,
  SIZE,
} from './schemas.ts';

export interface Objects {
  readonly kit: {
    readonly startEtcd: typeof startEtcd;
    readonly startCluster: typeof startCluster;
  };
  readonly member: EmbeddedEtcd;
  readonly cluster: EtcdCluster;
  readonly link: ClientLink;
  readonly fault: Fault;
}

export type Kind = keyof Objects;

/** Calls the method, or reads the property, of the same name. */
export interface Operation {
  /** The control API offers the operations that have a summary. */
  readonly summary?: string;
  /** The arguments that a caller sends, in order. Null is one that JSON does not carry. */
  readonly params?: Readonly<Record<string, Schema | null>>;
  /** The only argument is an array, whose items are the method's arguments. */
  readonly isVariadic?: boolean;
  /** The result stays where it is, and the caller gets a reference. Other results are copied. */
  readonly creates?: Kind;
  /** The name and schema of a copied result. */
  readonly returns?: readonly [string, Schema];
}

const advance = { summary: 'Advance manual time', params: { duration: DURATION } } as const;
const link = {
  summary: 'Open separate URLs for one client',
  params: { options: LINK_OPTIONS },
  creates: 'link',
} as const;
const heal = { summary: 'Clear all faults' } as const;
const reset = { summary: 'Return to the initial state, on the same URLs' } as const;
const close = { summary: 'Close it' } as const;
const params = { name: NAME } as const;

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
    fail: { summary: 'Make the next calls fail', params: { fault: CALL_FAULT }, creates: 'fault' },
    disturbDisk: {
      summary: 'Make the disk slow, full or broken',
      params: { fault: DISK_FAULT },
      creates: 'fault',
    },
    pause: { summary: 'Freeze the member, like SIGSTOP', creates: 'fault' },
    link,
    heal,
    fork: { summary: 'Start an independent copy', creates: 'member' },
    reset,
    dump: { summary: 'Read all keys and values', returns: ['keys', KEYS] },
    history: { params: { key: null } },
    diff: { params: { from: null, to: null } },
    close,
    // For the kit's clients on the caller's side, which must notice an advance or a reset.
    expiredLeases: { params: { ids: null } },
    checkResettable: {},
  },
  cluster: {
    advance,
    leader: { summary: 'Wait for a leader that a majority follows', creates: 'member' },
    stop: { summary: 'Shut a member down', params },
    crash: { summary: 'Kill a member, as in a power loss', params },
    restart: { summary: 'Start a member again', params, creates: 'member' },
    addMember: {
      summary: 'Add and start a member',
      params: { options: fields({ isLearner: BOOLEAN }) },
      creates: 'member',
    },
    removeMember: { summary: 'Remove a member and delete its data', params },
    partition: {
      summary: 'Let members reach only those in the same group',
      params: { groups: { type: 'array', items: { type: 'array', items: NAME } } },
      isVariadic: true,
      creates: 'fault',
    },
    isolate: {
      summary: 'Cut a member off from the others, and optionally from its clients',
      params: { name: NAME, options: fields({ clients: BOOLEAN }) },
      creates: 'fault',
    },
    disturb: {
      summary: 'Delay or drop what one member sends to another',
      params: { from: NAME, to: NAME, how: LINK_FAULT },
      creates: 'fault',
    },
    link,
    heal,
    reset,
    close,
  },
  link: {
    cut: { summary: 'Close open and new connections', creates: 'fault' },
    delay: {
      summary: 'Delay traffic in each direction',
      params: { duration: DURATION },
      creates: 'fault',
    },
    blackHole: { summary: 'Hold all traffic', creates: 'fault' },
    heal,
    close,
  },
  fault: {
    hits: {},
    clear: { summary: 'Clear this fault' },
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

/** Copied into the reference when the object is created. */
export const PROPERTIES = {
  kit: [],
  member: ['clientUrls', 'connectOptions', 'caFile'],
  cluster: [],
  link: ['clientUrls'],
  fault: [],
} as const satisfies { [K in Kind]: readonly (keyof Objects[K])[] };

export interface Reference<K extends Kind = Kind> {
  /** The object's number in calls. */
  readonly target: number;
  readonly properties: Pick<Objects[K], (typeof PROPERTIES)[K][number] & keyof Objects[K]>;
}

/** The only object that exists before the first call. */
export const KIT: Reference<'kit'> = { target: 0, properties: {} };
