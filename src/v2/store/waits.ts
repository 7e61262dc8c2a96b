/** Tracks a member's open `wait=true` requests, and wakes each one at most once. */

import { isBelow, type KeyEvent, parentOf } from './node.ts';

export interface Watched {
  readonly path: string;
  readonly recursive: boolean;
  /** Events before this index are ignored. */
  readonly since: number;
}

interface Wait extends Watched {
  /**
   * Called with the matching event, or with `null` if the store was replaced. It runs during apply,
   * so it must only resolve a promise.
   */
  readonly wake: (event: KeyEvent | null) => void;
}

/**
 * Whether a past event matches a wait. etcd: past events match more loosely than live ones. Hidden
 * keys are included, and a deleted directory matches every path that starts with its name.
 */
export function matchesHistory({ path, recursive }: Watched, event: KeyEvent): boolean {
  const { key } = event.node;
  if (key === path || (recursive && isBelow(key, path))) return true;
  return removesDirectory(event) && path.startsWith(key);
}

/**
 * Whether a new event wakes a `wait=true` request. It does if it is on the watched key, removes a
 * directory above it or, for a recursive wait, is on a key below it that is not hidden (`/_`).
 */
export function matchesLive({ path, recursive }: Watched, event: KeyEvent): boolean {
  const { key } = event.node;
  if (isBelow(key, path)) return recursive && !key.includes('/_', path.length);
  return key === path || (removesDirectory(event) && isBelow(path, key));
}

function removesDirectory({ action, node }: KeyEvent): boolean {
  return node.dir === true && (action === 'delete' || action === 'expire');
}

export class Waits {
  readonly #byPath = new Map<string, Set<Wait>>();

  add(wait: Wait): void {
    this.#byPath.set(wait.path, (this.#byPath.get(wait.path) ?? new Set<Wait>()).add(wait));
  }

  remove(wait: Wait): void {
    const waits = this.#byPath.get(wait.path);
    waits?.delete(wait);
    if (waits?.size === 0) this.#byPath.delete(wait.path);
  }

  /** Wakes the waits on the event's key and on the directories above it. */
  notify(event: KeyEvent): void {
    if (this.#byPath.size === 0) return;
    for (let path = event.node.key; path !== ''; path = parentOf(path)) this.notifyAt(path, event);
  }

  notifyAt(path: string, event: KeyEvent): void {
    const waits = this.#byPath.size === 0 ? undefined : this.#byPath.get(path);
    if (waits === undefined) return;
    for (const wait of waits) {
      if (event.node.modifiedIndex < wait.since || !matchesLive(wait, event)) continue;
      this.remove(wait);
      wait.wake(event);
    }
  }

  wakeAll(): void {
    for (const waits of this.#byPath.values()) for (const wait of waits) wait.wake(null);
    this.#byPath.clear();
  }
}
