/** The keys that a checkpoint or a rewind covers. */

import { types } from 'node:util';
import type { Key } from '../../../base/types.ts';
import { ValueError } from '../../../base/value-error.ts';
import { keyOf, type Text } from '../../../client/kv/pairs.ts';
import { shapeOf } from '../../../config/options.ts';

/** Selects the keys that `checkpoint` saves or `rewind` restores. */
export interface KeyScope {
  /** Include only keys with one of these prefixes. Default: all keys. */
  readonly prefixes?: readonly Text[] | undefined;
  /** Exclude keys with one of these prefixes, even if `prefixes` includes them. Default: none. */
  readonly exclude?: readonly Text[] | undefined;
}

export interface Scope {
  readonly prefixes: readonly Key[];
  readonly exclude: readonly Key[];
}

export const SCOPE_FIELDS = { prefixes: 'an array', exclude: 'an array' } as const;

const EVERYTHING: Scope = { prefixes: [keyOf('')], exclude: [] };

/** Intersects `given` with `outer`. Throws if the result is empty, as it would rewind nothing. */
export function scopeOf(what: string, given: KeyScope, outer: Scope = EVERYTHING): Scope {
  const exclude = [...outer.exclude, ...keysOf('exclude', given.exclude ?? [])];
  const own = keysOf('prefixes', given.prefixes ?? ['']);
  const prefixes = [
    ...own.filter((prefix) => isUnder(outer.prefixes, prefix)),
    ...outer.prefixes.filter((prefix) => isUnder(own, prefix)),
  ].filter((prefix) => !isUnder(exclude, prefix));
  if (prefixes.length > 0) return { prefixes: [...new Set(prefixes)], exclude };
  const within = outer === EVERYTHING ? '' : ' that the checkpoint covers';
  throw new ValueError(`${what}: the options prefixes and exclude leave no key${within}`);
}

export function covers({ prefixes, exclude }: Scope, key: Key): boolean {
  return isUnder(prefixes, key) && !isUnder(exclude, key);
}

function isUnder(prefixes: readonly Key[], key: Key): boolean {
  return prefixes.some((prefix) => key.startsWith(prefix));
}

function keysOf(option: string, prefixes: readonly Text[]): Key[] {
  return prefixes.map((prefix) => {
    if (typeof prefix === 'string' || types.isUint8Array(prefix)) return keyOf(prefix);
    throw new ValueError(`option ${option} must list text or bytes, not ${shapeOf(prefix)}`);
  });
}
