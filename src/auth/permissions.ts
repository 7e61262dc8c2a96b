/**
 * The union of the permissions of a user's roles.
 *
 * As in requests, an empty range end means a single key, and `\x00` means all keys from `key` on.
 */

import { compareKeys, type Interval, IntervalTree } from '../base/interval-tree.ts';
import type { Key } from '../base/types.ts';
import { type Permission, Type } from '../codec/gen/authpb.ts';

const OPEN_END = '\x00';

export type Access = 'read' | 'write';

export class UserPermissions {
  readonly #trees: Readonly<Record<Access, IntervalTree<null>>> = {
    read: new IntervalTree(),
    write: new IntervalTree(),
  };

  add({ permType, key, rangeEnd }: Permission): void {
    const interval = rangeEnd === '' ? { from: key, to: `${key}\x00` } : intervalOf(key, rangeEnd);
    // etcd: an unknown permission type grants nothing.
    if (permType === Type.READ || permType === Type.READWRITE) this.#trees.read.add(interval, null);
    if (permType === Type.WRITE || permType === Type.READWRITE)
      this.#trees.write.add(interval, null);
  }

  allows(access: Access, key: Key, rangeEnd: Key): boolean {
    const tree = this.#trees[access];
    return rangeEnd === '' ? tree.hasKey(key) : tree.covers(intervalOf(key, rangeEnd));
  }
}

/** Whether the range is valid for a permission: it has a key, and is not empty or inverted. */
export function isPermissionRange({ key, rangeEnd }: Pick<Permission, 'key' | 'rangeEnd'>) {
  if (key === '') return false;
  return rangeEnd === '' || rangeEnd === OPEN_END || compareKeys(key, rangeEnd) < 0;
}

function intervalOf(key: Key, rangeEnd: Key): Interval {
  return { from: key, to: rangeEnd === OPEN_END ? '' : rangeEnd };
}
