/** The arguments of the kit's operations in JSON Schema, as far as JSON may express them. */

import { Code } from '../../base/errors.ts';
import type { LinkFault } from '../cluster.ts';
import type { CallFault } from '../faults/calls.ts';
import type { DiskFault } from '../faults/disk.ts';
import type { EtcdOptions } from '../options.ts';

export type JsonType = 'string' | 'number' | 'integer' | 'boolean' | 'object' | 'array' | 'null';

export interface Schema {
  readonly type: JsonType | readonly JsonType[];
  readonly description?: string;
  readonly default?: boolean;
  readonly enum?: readonly string[];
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

export const TEXT: Schema = { type: 'string' };
export const TEXTS: Schema = { type: 'array', items: TEXT };
export const BOOLEAN: Schema = { type: 'boolean' };
export const COUNT: Schema = { type: 'integer', minimum: 0 };
export const NAME: Schema = { type: 'string', description: "a member's name such as m1" };
export const SIZE = { type: 'integer', minimum: 1, maximum: 9 } as const satisfies Schema;
export const DURATION: Schema = {
  type: ['string', 'number'],
  description: 'a duration such as "30s", or milliseconds',
};

export const KEYS: Schema = {
  type: 'object',
  description: 'values by key, never a file path',
  additionalProperties: { type: ['string', 'object'], description: 'text, or {"base64": "..."}' },
};

const MILLISECONDS: Schema = { type: 'integer', minimum: 1, description: 'milliseconds' };
const USER = fields({ password: TEXT, read: TEXTS, readWrite: TEXTS }, ['password']);

/** Safety: no option here may name a file, a directory or an address. */
export const OPTIONS = fields({
  seed: KEYS,
  time: { type: 'string', enum: ['real', 'manual'] },
  tls: BOOLEAN,
  auth: {
    ...fields({ rootPassword: TEXT, users: { type: 'object', additionalProperties: USER } }),
    type: ['boolean', 'object'],
  },
  authTokenTtl: { ...COUNT, description: 'seconds' },
  autoCompactionMode: { type: 'string', enum: ['periodic', 'revision'] },
  autoCompactionRetention: TEXT,
  electionTimeout: MILLISECONDS,
  enableV2: BOOLEAN,
  heartbeatInterval: MILLISECONDS,
  // With much less, a member cannot publish its own URLs and fails to start.
  maxRequestBytes: { type: 'integer', minimum: 1024 },
  maxTxnOps: COUNT,
  quotaBackendBytes: COUNT,
  snapshotCatchupEntries: COUNT,
  snapshotCount: COUNT,
  watchProgressNotifyInterval: MILLISECONDS,
} satisfies { [Name in keyof EtcdOptions]: Schema });

export const LINK_OPTIONS = fields({
  isAdvertised: {
    type: 'boolean',
    default: true,
    description: "whether the member list names the link's URLs to its clients",
  },
});

export const CALL_FAULT = fields({
  method: { type: 'string', description: 'an RPC such as put, range, txn or watch' },
  code: { type: 'string', enum: Object.keys(Code).filter((name) => name !== 'OK') },
  message: TEXT,
  times: { type: 'integer', minimum: 1 },
  isCarriedOut: { type: 'boolean', description: 'whether only the response is lost' },
} satisfies { [Name in keyof CallFault]: Schema });

export const DISK_FAULT = fields({
  delay: DURATION,
  error: { type: 'string', enum: ['ENOSPC', 'EIO'] },
} satisfies Record<keyof DiskFault, Schema>);

export const LINK_FAULT = fields({
  delay: DURATION,
  loss: { type: 'number', minimum: 0, maximum: 1 },
} satisfies Record<keyof LinkFault, Schema>);
