/** Matches calls by method, status and key, for both faults and call log filters. */

import { Code } from '../../../base/errors.ts';
import type { Key } from '../../../base/types.ts';
import { ValueError } from '../../../base/value-error.ts';
import { keyOf, keyTextOf, NO_END, type Text } from '../../../client/kv/pairs.ts';
import { methodSchemas } from '../../../codec/gen/methods.ts';
import { checkFields } from '../../../config/check-fields.ts';
import { shapeOf } from '../../../config/options.ts';
import { type CallRecord, type Origin, type Span, WRITE_METHODS } from './record.ts';
import type { CallFilter, KeyFilter } from './types.ts';

/** Selects the calls of one member or link by name. An empty scope selects all calls. */
export interface Scope {
  readonly member?: string;
  readonly link?: string;
}

const NAMES = new Map(
  methodSchemas.map(({ name }) => [name, name.charAt(0).toLowerCase() + name.slice(1)]),
);
const ALIASES = new Map([
  ['get', 'range'],
  ['delete', 'deleteRange'],
  ['leaseKeepAlives', 'leaseKeepAlive'],
]);
const WITH_KEYS =
  /^(range|put|deleteRange|txn|watch(?!Progress)|(un)?lock|campaign|proclaim|leader|observe|resign)/;

export const FAULT_METHODS: readonly string[] = [...NAMES.values(), 'watchEvent'];
export const LOGGED_METHODS: readonly string[] = [...FAULT_METHODS, 'watchEnd', 'watchProgress'];
/** Go spells the status `CANCELED`, and gRPC's other languages `CANCELLED`. */
export const ERROR_CODES: readonly string[] = [...Object.keys(Code).slice(1), 'CANCELLED'];
export const OUTCOMES: readonly string[] = ['OK', 'PENDING', 'HELD', ...ERROR_CODES];

export const MATCH_FIELDS = {
  method: 'a string',
  key: null,
  prefix: null,
  isWrite: 'a boolean',
} as const;
export const FILTER_FIELDS = {
  ...MATCH_FIELDS,
  outcome: OUTCOMES,
  after: 'a number',
  isBackground: 'a boolean',
} as const;

/** Converts an RPC name to camelCase: `DeleteRange` becomes `deleteRange`. */
export function nameOf({ name }: { readonly name: string }): string {
  return NAMES.get(name) ?? name;
}

/** Resolves a method name or alias to an entry of `names`. Null means any method. */
export function methodNamed(given: string | undefined, names: readonly string[]): string | null {
  if (given === undefined) return null;
  const wanted = (ALIASES.get(given) ?? given).toLowerCase();
  const found = names.find((name) => name.toLowerCase() === wanted);
  if (found !== undefined) return found;
  throw new ValueError(`unknown method ${given}: use one of ${names.join(', ')}`);
}

export function isInScope({ member, link }: Scope, origin: Origin): boolean {
  return (member ?? origin.member) === origin.member && (link ?? origin.link) === origin.link;
}

export function hasKeys(method: string): boolean {
  return WITH_KEYS.test(method);
}

/** Throws if `isWrite` contradicts `method`, because no call could match both. */
export function checkIsWrite(isWrite: boolean | undefined, method: string | null): void {
  if (isWrite === undefined || method === null || method === 'txn') return;
  if (isWrite === WRITE_METHODS.has(method)) return;
  throw new ValueError(
    `${method} is ${isWrite ? 'never' : 'always'} a write, so isWrite: ${isWrite} would never match`,
  );
}

export function keyMatcher(
  filter: KeyFilter,
  method: string | null,
): (spans: readonly Span[]) => boolean {
  const key = keyOption('key', filter.key);
  const prefix = keyOption('prefix', filter.prefix);
  const first = key ?? prefix;
  if (first === null) return () => true;
  if (key === '') throw new ValueError('option key must not be empty');
  if (key !== null && prefix !== null) throw new ValueError('give key or prefix, not both');
  if (method !== null && !hasKeys(method)) {
    throw new ValueError(`${method} has no keys, so key and prefix would never match`);
  }
  const matches = (span: Span): boolean =>
    (prefix === null ? span.key === key : span.key.startsWith(prefix)) ||
    (span.key < first && (span.rangeEnd === NO_END || first < span.rangeEnd));
  return (spans) => spans.some(matches);
}

function keyOption(name: string, text: Text | undefined): Key | null {
  if (text === undefined) return null;
  if (typeof text === 'string' || ArrayBuffer.isView(text)) return keyOf(text);
  throw new ValueError(`option ${name} must be a string or bytes, not ${shapeOf(text)}`);
}

export function callMatcher(filter: CallFilter, scope: Scope): (call: CallRecord) => boolean {
  checkFields('calls()', filter, FILTER_FIELDS);
  const { after = 0, isBackground, isWrite } = filter;
  checkCount('after', after, 0);
  const outcome = filter.outcome === 'CANCELLED' ? 'CANCELED' : filter.outcome;
  const method = methodNamed(filter.method, LOGGED_METHODS);
  const hasKey = keyMatcher(filter, method);
  checkIsWrite(isWrite, method);
  return (call) =>
    call.id > after &&
    (method ?? call.method) === call.method &&
    (outcome ?? call.outcome) === call.outcome &&
    (isBackground ?? call.isBackground) === call.isBackground &&
    (isWrite ?? call.isWrite) === call.isWrite &&
    isInScope(scope, call.origin) &&
    hasKey(call.spans);
}

export function checkCount(name: string, value: number, min: number): void {
  if (Number.isSafeInteger(value) && value >= min) return;
  throw new ValueError(`option ${name} must be an integer of at least ${min}, not ${value}`);
}

/** Formats a test kit operation for the log and for errors: `m1.fail({"method":"put"})`. */
export function operationText(scope: Scope, name: string, ...args: readonly unknown[]): string {
  const owner = scope.link ?? scope.member;
  const shown = JSON.stringify(args, (_, value: unknown) => {
    if (ArrayBuffer.isView(value)) return keyTextOf(keyOf(value as Uint8Array));
    return value === Number.POSITIVE_INFINITY ? 'Infinity' : value;
  });
  return `${owner === undefined ? '' : `${owner}.`}${name}(${shown.slice(1, -1)})`;
}
