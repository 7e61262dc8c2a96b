/**
 * What can be done with the kit's objects from outside their thread. The dispatcher executes these
 * operations and no others, and callers derive their methods from the same table.
 */

import type { Fault } from '../../base/fault.ts';
import type { ClientLink } from '../link.ts';
import type { EmbeddedEtcd, startEtcd } from '../member.ts';

export interface Objects {
  readonly kit: { readonly startEtcd: typeof startEtcd };
  readonly member: EmbeddedEtcd;
  readonly link: ClientLink;
  readonly fault: Fault;
}

export type Kind = keyof Objects;

/** Calls the method, or reads the property, of the same name. */
export interface Operation {
  /** The names of the arguments that a caller sends, in order. */
  readonly params?: readonly string[];
  /** The result stays where it is, and the caller gets a `Reference`. Other results are copied. */
  readonly creates?: Kind;
}

export const OPERATIONS = {
  kit: {
    startEtcd: { params: ['options'], creates: 'member' },
  },
  member: {
    advance: { params: ['duration'] },
    fail: { params: ['fault'], creates: 'fault' },
    disturbDisk: { params: ['fault'], creates: 'fault' },
    pause: { creates: 'fault' },
    link: { creates: 'link' },
    heal: {},
    fork: { creates: 'member' },
    reset: {},
    dump: {},
    history: { params: ['key'] },
    diff: { params: ['from', 'to'] },
    close: {},
    // For the kit's clients on the caller's side, which must notice an advance or a reset.
    expiredLeases: { params: ['ids'] },
    checkResettable: {},
  },
  link: {
    cut: { creates: 'fault' },
    delay: { params: ['duration'], creates: 'fault' },
    blackHole: { creates: 'fault' },
    heal: {},
    close: {},
  },
  fault: {
    hits: {},
    clear: {},
  },
} as const satisfies { [K in Kind]: { [Name in keyof Objects[K]]?: Operation } };

/** Copied into the reference when the object is created. */
export const PROPERTIES = {
  kit: [],
  member: ['clientUrls', 'connectOptions', 'caFile'],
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
