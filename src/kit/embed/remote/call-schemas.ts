/** The arguments and results of `CallControls` in JSON Schema. */

import { ERROR_CODES, FAULT_METHODS, LOGGED_METHODS, OUTCOMES } from '../calls/match.ts';
import type {
  Call,
  CallFault,
  CallFilter,
  CallHoldOptions,
  CallLog,
  UnhitFault,
} from '../calls/types.ts';
import {
  about,
  allOf,
  BOOLEAN,
  COUNT,
  DURATION,
  fields,
  orNull,
  type Schema,
  TEXT,
  TEXTS,
} from './schemas.ts';

/** `method` is not an `enum`, because any letter case and a few aliases are accepted too. */
const matching = (methods: readonly string[]) => ({
  method: { ...TEXT, description: `one of ${methods.join(', ')}`, examples: methods },
  key: { ...TEXT, description: 'a key that the call names, alone or in a range' },
  prefix: { ...TEXT, description: 'a prefix of a key that the call names, alone or in a range' },
  isWrite: about(BOOLEAN, 'whether the call can change keys, which a read-only txn cannot'),
});

const OUTCOME: Schema = { type: 'string', enum: OUTCOMES };

const HOLD = {
  ...matching(FAULT_METHODS),
  times: about(
    { type: 'integer', minimum: 1 },
    'how many calls are affected; default 1, but no limit for a hold of watchEvent',
  ),
  isCarriedOut: {
    type: 'boolean',
    description: 'whether the call is executed, and only its response is affected',
  },
} satisfies Record<keyof CallHoldOptions, Schema>;

const FILTER = {
  ...matching(LOGGED_METHODS),
  outcome: about(OUTCOME, 'only calls with this outcome'),
  after: { ...COUNT, description: "only calls after this id, such as the log's lastId" },
  isBackground: about(BOOLEAN, 'whether the client of etcd-node sent the call by itself'),
} satisfies Record<keyof CallFilter, Schema>;

const WAIT = {
  count: { type: 'integer', minimum: 1, description: 'how many calls to wait for; default 1' },
  timeout: { ...DURATION, description: `${DURATION.description}, in real time; default 10s` },
} satisfies Record<string, Schema>;

export const CALL_HOLD = fields(HOLD);
export const CALL_FAULT = fields({
  ...HOLD,
  code: about({ type: 'string', enum: ERROR_CODES }, 'the gRPC status; default UNAVAILABLE'),
  message: about(TEXT, 'the text of the error'),
} satisfies Record<keyof CallFault, Schema>);
export const CALL_FILTER = fields(FILTER);
export const HOLD_WAIT = fields(WAIT);
export const CALL_WAIT = fields({ ...FILTER, ...WAIT });

export const CALL = allOf({
  type: TEXT,
  id: COUNT,
  timeMs: COUNT,
  member: TEXT,
  client: TEXT,
  link: orNull(TEXT),
  protocol: { type: 'string', enum: ['grpc', 'gateway'] },
  method: { type: 'string', enum: LOGGED_METHODS },
  keys: TEXTS,
  rangeEnds: TEXTS,
  lease: orNull(TEXT),
  requestedRevision: orNull({ type: 'integer' }),
  outcome: OUTCOME,
  error: orNull(TEXT),
  revision: orNull(COUNT),
  succeeded: orNull(BOOLEAN),
  fault: orNull({ type: 'string', enum: ['fail', 'hold'] }),
  isAbandoned: BOOLEAN,
  isBackground: BOOLEAN,
} satisfies Record<keyof Call, Schema>);

const LOG_FIELDS = {
  entries: {
    type: 'array',
    description: 'calls, and events with a text: fault, leader, lease, member, state or warning',
    items: fields({ ...CALL.properties, text: TEXT }, ['type', 'id', 'timeMs']),
  },
  dropped: COUNT,
  lastId: COUNT,
  text: TEXT,
  unhitFaults: {
    type: 'array',
    description: 'the faults that have tested nothing',
    items: allOf({
      id: about(COUNT, 'the log entry of its injection'),
      text: about(TEXT, 'how it was injected'),
      nearMisses: about(TEXTS, 'up to five calls that almost matched, each with the reason'),
      message: about(TEXT, 'why it has tested nothing, with those calls'),
    } satisfies Record<keyof UnhitFault, Schema>),
  },
} satisfies Record<Exclude<keyof CallLog, 'earlierFaults'>, Schema>;

export const CALL_LOG = fields(
  {
    ...LOG_FIELDS,
    earlierFaults: about(
      TEXT,
      'the faults before `entries` and their first hits, if any, to print before `text`',
    ),
  },
  Object.keys(LOG_FIELDS),
);
