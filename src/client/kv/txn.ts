/** The transaction builder. Its result type is inferred from the operations of each branch. */

import { inspect } from 'node:util';
import { must } from '../../base/assert.ts';
import type { Key, LeaseId } from '../../base/types.ts';
import {
  type Compare,
  CompareResult,
  CompareTarget,
  type DeleteRangeRequest,
  type PutRequest,
  type RangeRequest,
  type RequestOp,
  type ResponseOp,
} from '../../codec/gen/etcdserverpb.ts';
import { checkCalls, NO_ARGUMENTS, ONE_ARGUMENT, usedArguments } from '../arguments.ts';
import { CALL_OPTIONS, type CallOptions, integer, oneOf } from '../options.ts';
import type { Requester } from '../requester.ts';
import { unaryMethods } from '../rpc.ts';
import { bytesOf, type KeyValue, keyOf, pairOf, rangeOf, type Target, type Text } from './pairs.ts';
import type { FullKeyCompare } from './prefix.ts';
import { rangeRequest, SELECTION, type Selection } from './range.ts';

/** Options of `put` and `op.put`. */
export interface PutOptions {
  /**
   * The key is deleted when this lease expires or is revoked. By default the key has no lease, even
   * if it had one before.
   */
  readonly lease?: { readonly id: bigint } | bigint | undefined;
  /** Return the key-value pair that the put replaced. Default: false. */
  readonly previous?: boolean | undefined;
}

/** Options of `delete`. */
export interface DeleteOptions {
  /** Return the deleted key-value pairs. Default: false. */
  readonly previous?: boolean | undefined;
}

/** An operation in a transaction, created with `op`. `T` is its result. */
export interface Operation<T> {
  /** The operation as a message of etcd's protocol. */
  readonly request: RequestOp;
  /** Extracts the operation's result from its response. `commit` calls it. */
  readonly read: (response: ResponseOp['response']) => T;
}

/** A condition for `Txn.if`, created with `key` or `Hold.isHeld`. */
export type Condition = Compare;

/** The full key, including its namespace prefix, of each condition passed to `pinned`. */
const pinnedKeys = new WeakMap<Condition, Key>();

/**
 * Binds a single-key condition to the namespace of `requester`, so that it tests the same key even
 * in a transaction of another namespace.
 */
export function pinned(condition: Condition, requester: Requester): Condition {
  pinnedKeys.set(condition, (requester.prefix + condition.key) as Key);
  return condition;
}

function compareOf(condition: Condition): Compare | FullKeyCompare {
  const key = pinnedKeys.get(condition);
  return key === undefined ? condition : { ...condition, key, isFullKey: true };
}

const READ_ONLY_TXN = { ...unaryMethods.txn, isRepeatable: true };

/** A comparison operator. The key's own value or number is on its left side. */
type Sign = '=' | '!=' | '<' | '>';

const RESULTS: Readonly<Record<Sign, number>> = {
  '=': CompareResult.EQUAL,
  '!=': CompareResult.NOT_EQUAL,
  '<': CompareResult.LESS,
  '>': CompareResult.GREATER,
};

/**
 * Creates the operations for `Txn.do` and `Txn.else`. Each adds one entry to the `results` of the
 * transaction: a key-value pair or null for `get`, a list of pairs for `range`, and the number of
 * deleted keys for `delete`. For `put` it is the replaced pair if `previous` is set, or else null.
 * A number as the second argument of `range` is short for `{ limit }`.
 */
export const op = {
  /** Reads a key. The result is its key-value pair, or null if it does not exist. */
  get(key: Text): Operation<KeyValue | null> {
    const value = rangeRequest(key);
    return {
      request: { request: { case: 'requestRange', value } },
      read: (response) => {
        const [pair] = response?.case === 'responseRange' ? response.value.kvs : [];
        return pair === undefined ? null : pairOf(pair);
      },
    };
  },
  /** Reads a range in one response. A number as `selection` is short for `{ limit }`. */
  range(target: Target, selection: number | Selection = {}): Operation<readonly KeyValue[]> {
    const options = typeof selection === 'object' ? selection : { limit: selection };
    return rangeOperation(rangeRequest(target, options));
  },
  /** Writes a key. With the `previous` option, the result is the replaced pair, if any. */
  put(key: Text, value: Text, options: PutOptions = {}): Operation<KeyValue | null> {
    const request = putRequest(key, value, options);
    return {
      request: { request: { case: 'requestPut', value: request } },
      read: (response) => {
        const previous = response?.case === 'responsePut' ? response.value.prevKv : null;
        return previous === null ? null : pairOf(previous);
      },
    };
  },
  /** Deletes a key or range. The result is the number of deleted keys. */
  delete(target: Target): Operation<number> {
    return {
      request: { request: { case: 'requestDeleteRange', value: deleteRequest(target) } },
      read: (response) => (response?.case === 'responseDeleteRange' ? response.value.deleted : 0),
    };
  },
};

checkCalls('op.', op, {
  get: ONE_ARGUMENT,
  range: [1, SELECTION, 'number'],
  put: [2, ['lease', 'previous']],
  delete: ONE_ARGUMENT,
});

const COMPARISONS = {
  exists: NO_ARGUMENTS,
  isMissing: NO_ARGUMENTS,
  version: [2, []],
  value: [2, []],
  createRevision: [2, []],
  modRevision: [2, []],
  lease: [2, []],
} as const;

/**
 * Creates conditions on a key, for `Txn.if`. `exists` and `isMissing` test whether the key exists.
 * The other methods compare the `KeyValue` field of their name with a value. For a missing key, the
 * version, revisions and lease are 0, and every comparison of the value is false.
 */
export function key(name: Text) {
  // biome-ignore lint/complexity/noArguments: the signature has no place for unused arguments.
  usedArguments('key', [...arguments], ONE_ARGUMENT);
  const compare = (sign: Sign, target: number, targetUnion: Compare['targetUnion']): Condition => ({
    ...rangeOf(name),
    result: oneOf('a comparison', sign, RESULTS),
    target,
    targetUnion,
  });
  const version = (sign: Sign, value: number): Condition =>
    compare(sign, CompareTarget.VERSION, { case: 'version', value: integer('version', value) });
  const conditions = {
    /** True if the key exists. */
    exists: () => version('>', 0),
    /** True if the key does not exist. */
    isMissing: () => version('=', 0),
    /** Compares the number of puts since the key was created. */
    version,
    /** Compares the value, byte by byte. It is always false for a missing key. */
    value: (sign: Sign, value: Text): Condition =>
      compare(sign, CompareTarget.VALUE, { case: 'value', value: bytesOf(value) }),
    /** Compares the revision at which the key was created. */
    createRevision: (sign: Sign, value: number): Condition =>
      compare(sign, CompareTarget.CREATE, {
        case: 'createRevision',
        value: integer('createRevision', value),
      }),
    /** Compares the revision at which the key was last changed. */
    modRevision: (sign: Sign, value: number): Condition =>
      compare(sign, CompareTarget.MOD, {
        case: 'modRevision',
        value: integer('modRevision', value),
      }),
    /** Compares the ID of the key's lease, which is `0n` if it has none. */
    lease: (sign: Sign, lease: { readonly id: bigint } | bigint): Condition =>
      compare(sign, CompareTarget.LEASE, {
        case: 'lease',
        value: (typeof lease === 'object'
          ? leaseIdOf('a compared lease', lease)
          : lease) as LeaseId,
      }),
  };
  checkCalls('key().', conditions, COMPARISONS);
  return conditions;
}

/**
 * The result of a transaction. `succeeded` is true if all conditions held. `results` has one entry
 * for each operation of the branch that ran, and `revision` is the store's revision afterwards.
 */
export type Outcome<Done, Otherwise> =
  | { readonly succeeded: true; readonly revision: number; readonly results: Done }
  | { readonly succeeded: false; readonly revision: number; readonly results: Otherwise };

/** A list of operations that have the given result types. */
type Operations<Results extends readonly unknown[]> = {
  readonly [I in keyof Results]: Operation<Results[I]>;
};

interface Parts {
  readonly conditions: readonly Condition[];
  readonly done: readonly Operation<unknown>[];
  readonly otherwise: readonly Operation<unknown>[];
}

/** An immutable transaction builder, created by `client.txn()`. Only `commit` sends a request. */
export class Txn<
  Done extends readonly unknown[] = readonly [],
  Otherwise extends readonly unknown[] = readonly [],
> {
  readonly #connection: Requester;
  readonly #parts: Parts;

  /** @internal */
  constructor(connection: Requester, parts: Parts) {
    this.#connection = connection;
    this.#parts = parts;
  }

  /** @internal */
  static on(requester: Requester): Txn {
    return new Txn(requester, { conditions: [], done: [], otherwise: [] });
  }

  /** Adds conditions, all of which must be true. */
  if(...conditions: readonly Condition[]): Txn<Done, Otherwise> {
    checkArguments('if', conditions, 'key', "conditions such as key('a').exists()");
    const all = [...this.#parts.conditions, ...conditions];
    return new Txn(this.#connection, { ...this.#parts, conditions: all });
  }

  /**
   * Adds operations to run if all conditions are true. The returned transaction can be assigned to
   * the same variable, as in `txn = txn.do(…)`.
   */
  do<
    Results extends readonly unknown[],
    All extends Done | [...Done, ...Results] = [...Done, ...Results],
  >(...more: Operations<Results>): Txn<All, Otherwise> {
    checkArguments('do', more, 'request', OPERATIONS);
    return new Txn(this.#connection, { ...this.#parts, done: [...this.#parts.done, ...more] });
  }

  /** Adds operations to run if any condition is false. */
  else<
    Results extends readonly unknown[],
    All extends Otherwise | [...Otherwise, ...Results] = [...Otherwise, ...Results],
  >(...more: Operations<Results>): Txn<Done, All> {
    checkArguments('else', more, 'request', OPERATIONS);
    const otherwise = [...this.#parts.otherwise, ...more];
    return new Txn(this.#connection, { ...this.#parts, otherwise });
  }

  /**
   * Sends the transaction. A read-only transaction is retried like any other read. A condition that
   * is false is not an error: check `succeeded`.
   *
   * @throws `ClientError` with `isOutcomeUnknown` if the writes may or may not have been applied.
   * @throws `etcdErrors.duplicateKey` if one branch puts the same key twice.
   * @throws `etcdErrors.tooManyOps` if it exceeds the server's `--max-txn-ops`.
   */
  async commit(options?: CallOptions): Promise<Outcome<Done, Otherwise>> {
    const { conditions, done, otherwise } = this.#parts;
    const compare = conditions.map(compareOf);
    const request = { compare, success: requestsOf(done), failure: requestsOf(otherwise) };
    const isRead = [...done, ...otherwise].every(
      (one) => one.request.request?.case === 'requestRange',
    );
    const response = await this.#connection.call(
      isRead ? READ_ONLY_TXN : unaryMethods.txn,
      request,
      options,
    );
    const { revision } = must(response.header, 'a response has a header');
    const results = (operations: readonly Operation<unknown>[]): unknown =>
      operations.map(({ read }, i) => read(response.responses[i]?.response ?? null));
    return response.succeeded
      ? { succeeded: true, revision, results: results(done) as Done }
      : { succeeded: false, revision, results: results(otherwise) as Otherwise };
  }
}

checkCalls('', Txn.prototype, { if: null, do: null, else: null, commit: [0, CALL_OPTIONS] });

const OPERATIONS = "operations such as op.put('a', '1')";

/** Throws a `TypeError` unless every item of `all` has the property `field`. */
function checkArguments(method: string, all: readonly unknown[], field: string, wanted: string) {
  for (const given of all) {
    if (field in Object(given)) continue;
    const found = Array.isArray(given) ? 'an array: spread it' : inspect(given, { depth: 0 });
    throw new TypeError(`txn().${method}() takes ${wanted}, not ${found}`);
  }
}

function leaseIdOf(name: string, lease: { readonly id: bigint } | bigint): LeaseId {
  const id = typeof lease === 'bigint' ? lease : lease?.id;
  if (typeof id === 'bigint') return id as LeaseId;
  throw new TypeError(`${name} must be a lease from \`client.lease\` or a bigint id`);
}

function requestsOf(operations: readonly Operation<unknown>[]): readonly RequestOp[] {
  return operations.map(({ request }) => request);
}

export function rangeOperation(value: RangeRequest): Operation<readonly KeyValue[]> {
  return {
    request: { request: { case: 'requestRange', value } },
    read: (response) => (response?.case === 'responseRange' ? response.value.kvs.map(pairOf) : []),
  };
}

export function putRequest(name: Text, value: Text, options: PutOptions): PutRequest {
  const { lease = 0n, previous = false } = options;
  const id = leaseIdOf('option lease', lease);
  return {
    key: keyOf(name),
    value: bytesOf(value),
    lease: id,
    prevKv: previous,
    ignoreValue: false,
    ignoreLease: false,
  };
}

export function deleteRequest(target: Target, options: DeleteOptions = {}): DeleteRangeRequest {
  return { ...rangeOf(target), prevKv: options.previous ?? false };
}
