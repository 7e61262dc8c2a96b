/** Describes the arguments of the kit's operations in JSON Schema, where JSON can express them. */

import type { WatchEvent } from '../../../client/watch/events.ts';
import { BEHAVIORS } from '../../../config/behavior.ts';
import { textOrBase64 } from '../../../config/key-file.ts';
import { ORDER_SEED_MAX } from '../../../config/order-seed.ts';
import type { ExpireOptions } from '../leases/expiry.ts';
import { type EtcdOptions, VERDICTS } from '../options.ts';

export type JsonType = 'string' | 'number' | 'integer' | 'boolean' | 'object' | 'array' | 'null';

export interface Schema {
  readonly type: JsonType | readonly JsonType[];
  readonly description?: string;
  readonly enum?: readonly (string | null)[];
  readonly examples?: readonly string[];
  readonly minimum?: number;
  readonly maximum?: number;
  readonly items?: Schema;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly additionalProperties?: Schema | false;
}

/** An object with these fields and no others. */
export function fields(properties: Record<string, Schema>, required: string[] = []): Schema {
  return { type: 'object', properties, required, additionalProperties: false };
}

/** An object with all of these fields and no others. */
export function allOf(properties: Record<string, Schema>): Schema {
  return fields(properties, Object.keys(properties));
}

export function orNull(schema: Schema): Schema {
  const type = [...new Set([schema.type, 'null' as const].flat())];
  return { ...schema, type, ...(schema.enum && { enum: [...schema.enum, null] }) };
}

/** Describes a field. The description of its type, if there is one, follows in parentheses. */
export function about(schema: Schema, text: string): Schema {
  return { ...schema, description: schema.description ? `${text} (${schema.description})` : text };
}

export const TEXT: Schema = { type: 'string' };
export const TEXTS: Schema = { type: 'array', items: TEXT };
export const BOOLEAN: Schema = { type: 'boolean' };
export const COUNT: Schema = { type: 'integer', minimum: 0 };
export const NAME: Schema = { type: 'string', description: "a member's name such as m1" };
export const SIZE = {
  type: 'integer',
  minimum: 1,
  maximum: 9,
  description: 'the number of members',
} as const satisfies Schema;
export const DURATION: Schema = {
  type: ['string', 'number'],
  description: 'a duration such as "30s", or milliseconds',
};

export const DATA: Schema = {
  type: ['string', 'object'],
  description: 'text, or {"base64": "..."}',
};

export const KEYS: Schema = {
  type: 'object',
  description: 'values by key, never a file path',
  additionalProperties: DATA,
};

export const KEY_SCOPE = fields({
  prefixes: { ...TEXTS, description: 'only keys with one of these prefixes' },
  exclude: { ...TEXTS, description: 'no key with one of these prefixes' },
});
export const REWIND_OPTIONS = fields({
  ...KEY_SCOPE.properties,
  revisionPerKey: about(
    BOOLEAN,
    "whether each key gets its own revision, as Kubernetes' watch cache requires; default false",
  ),
});
export const CHECKPOINT = fields({ id: TEXT, revision: COUNT, keyCount: COUNT }, [
  'id',
  'revision',
  'keyCount',
]);
export const CHECKPOINT_OR_ID: Schema = {
  type: ['object', 'string'],
  description: 'a checkpoint or its id',
};
export const REWOUND = fields(
  { revision: COUNT, restored: COUNT, deleted: COUNT, expired: TEXTS },
  ['revision', 'restored', 'deleted', 'expired'],
);

const MILLISECONDS: Schema = { ...DURATION, type: ['integer', 'string'], minimum: 1 };
const USER = fields(
  {
    password: about(TEXT, "the user's password"),
    read: about(TEXTS, 'the key prefixes that the user may read'),
    readWrite: about(TEXTS, 'the key prefixes that the user may read and write'),
  },
  ['password'],
);

/**
 * The start options that clients of the control API may set.
 *
 * Safety: no option here may name a file, a directory or an address.
 */
export const OPTIONS = fields({
  seed: about(KEYS, 'the initial keys'),
  behaveAs: about(
    { type: 'string', enum: BEHAVIORS },
    'with 3.7, clients get the errors and election timing of etcd 3.7; default 3.7',
  ),
  orderSeed: about(
    { ...COUNT, maximum: ORDER_SEED_MAX },
    'the seed that decides the order of concurrent calls and watch responses; default random',
  ),
  program: about(
    { type: 'string', enum: [''] },
    "the empty string keeps the members embedded; default the server's --etcd",
  ),
  downtime: about(DURATION, 'how long restart keeps a member away; default as long as etcd takes'),
  unhitFaults: about(
    { type: 'string', enum: VERDICTS },
    'whether closing and reset fail if a fault has tested nothing; default fail',
  ),
  skippedOutages: about(
    { type: 'string', enum: VERDICTS },
    'whether closing and reset fail if an outage has passed in manual time while a client ran in ' +
      'real time; default fail',
  ),
  time: about(
    { type: 'string', enum: ['real', 'manual'] },
    'manual stops the clock until advance is called',
  ),
  tls: about(BOOLEAN, 'whether to serve clients over TLS, with a generated certificate'),
  auth: {
    ...fields({
      rootPassword: about(TEXT, 'the password of the user root; default root'),
      users: { type: 'object', description: 'further users by name', additionalProperties: USER },
    }),
    description: 'whether to enable authentication; true creates only the user root',
    type: ['boolean', 'object'],
  },
  authTokenTtl: {
    ...COUNT,
    type: ['integer', 'string'],
    description: 'how long an unused token is valid: a duration such as "5m", or seconds',
  },
  autoCompactionMode: about(
    { type: 'string', enum: ['periodic', 'revision'] },
    'whether history is kept by time or by count',
  ),
  autoCompactionRetention: about(TEXT, 'the history to keep: hours, a duration, or revisions'),
  callLogSize: {
    ...COUNT,
    maximum: 100_000,
    description: 'how many entries the call log keeps; default 10000',
  },
  electionTimeout: about(MILLISECONDS, 'the time without a heartbeat before an election'),
  enableV2: about(BOOLEAN, 'whether to serve the v2 API'),
  heartbeatInterval: about(MILLISECONDS, "the time between the leader's heartbeats"),
  // With a limit far below 1024, a member cannot publish its own URLs and fails to start.
  maxRequestBytes: about({ type: 'integer', minimum: 1024 }, 'the maximum size of a request'),
  maxTxnOps: about(COUNT, 'the maximum number of operations in a branch of a transaction'),
  quotaBackendBytes: about(COUNT, 'the database size that raises the NOSPACE alarm'),
  snapshotCatchupEntries: about(COUNT, 'how many log entries are kept for slow followers'),
  snapshotCount: about(COUNT, 'the number of applied entries between Raft snapshots'),
  watchProgressNotifyInterval: about(MILLISECONDS, 'the time between progress notifications'),
} satisfies { [Name in keyof EtcdOptions]: Schema });

export const LINK_OPTIONS = fields({
  name: { type: 'string', description: 'its name in the call log' },
});

export const EXPIRE_OPTIONS = fields({
  key: { ...TEXT, description: 'a key of the lease' },
  prefix: { ...TEXT, description: 'a prefix of a key of each lease' },
  notifyHolder: about(
    BOOLEAN,
    "whether to send a TTL of 0 on the holder's open stream at once, which etcd does not; default false",
  ),
} satisfies Record<keyof ExpireOptions, Schema>);
export const EXPIRED_LEASES: Schema = {
  type: 'array',
  items: allOf({
    id: about(TEXT, 'the lease ID in decimal'),
    keys: about(TEXTS, 'the keys that were deleted with it'),
  }),
};

export const EVENTS: Schema = {
  type: 'array',
  items: allOf({
    type: { type: 'string', enum: ['put', 'delete'] },
    key: DATA,
    value: DATA,
    createRevision: COUNT,
    modRevision: COUNT,
    version: COUNT,
    lease: { type: 'string', description: 'in decimal, or "0"' },
  }),
};

export function eventsAsJson(events: readonly WatchEvent[]): object[] {
  return events.map(({ type, keyBytes, bytes, createRevision, modRevision, version, lease }) => {
    const key = textOrBase64(keyBytes);
    const value = textOrBase64(bytes);
    return { type, key, value, createRevision, modRevision, version, lease: String(lease) };
  });
}

export const CHANGES: Schema = {
  type: 'object',
  description: 'the old and new value by key; null if the key did not exist',
  additionalProperties: allOf({ from: orNull(TEXT), to: orNull(TEXT) }),
};
