/**
 * An interval tree over keys. It finds the intervals that contain a key, and checks whether the
 * intervals together cover a range.
 *
 * If a client sends an inverted range, etcd's permission check depends on which nodes the search
 * visits, and that check decides whether a Raft entry takes effect. This must therefore be the same
 * tree as etcd's: red-black, ordered by start and end, with each node storing the greatest end in
 * its subtree. It is updated in place, and its height is at most 2 log(n + 1) (Cormen et al.,
 * chapters 13 and 14.3).
 */

import { must } from './assert.ts';
import type { Key } from './types.ts';

/** The half-open interval [from, to). An empty `to` means that there is no upper bound. */
export interface Interval {
  readonly from: string;
  readonly to: string;
}

const LEFT = 0;
const RIGHT = 1;
type Side = typeof LEFT | typeof RIGHT;

interface Node<T> {
  interval: Interval;
  value: T;
  /** Greatest end in the subtree. */
  maxEnd: string;
  isRed: boolean;
  parent: Node<T> | null;
  readonly children: [Node<T> | null, Node<T> | null];
}

export class IntervalTree<T> {
  #root: Node<T> | null = null;

  /** Inserts an interval. Duplicates are allowed. */
  add(interval: Interval, value: T): void {
    const node: Node<T> = {
      interval,
      value,
      maxEnd: interval.to,
      isRed: true,
      parent: null,
      children: [null, null],
    };
    for (let at = this.#root; at !== null;) {
      node.parent = at;
      at = at.children[compareIntervals(interval, at.interval) < 0 ? LEFT : RIGHT];
    }
    if (node.parent === null) this.#root = node;
    else {
      const side = compareIntervals(interval, node.parent.interval) < 0 ? LEFT : RIGHT;
      node.parent.children[side] = node;
    }
    updateMaxEndToRoot(node.parent);
    this.#insertFixup(node);
  }

  get(interval: Interval): T | null {
    return this.#find(interval)?.value ?? null;
  }

  /** Removes one interval that is equal to this one, if there is any. */
  delete(interval: Interval): void {
    let node = this.#find(interval);
    if (node === null) return;
    const [left, right] = node.children;
    if (left !== null && right !== null) {
      // Copy the in-order successor here and delete that node instead. It has no left child.
      let next = right;
      for (let at: Node<T> | null = right; at !== null; at = at.children[LEFT]) next = at;
      node.interval = next.interval;
      node.value = next.value;
      node = next;
    }
    const { parent, isRed } = node;
    const side = sideOf(node);
    const child = node.children[LEFT] ?? node.children[RIGHT];
    this.#link(child, parent, side);
    updateMaxEndToRoot(parent);
    // An only child is always red. Making it black restores the black height.
    if (child !== null) child.isRed = false;
    else if (!isRed && parent !== null) this.#deleteFixup(parent, side);
  }

  /** Returns all values, sorted by interval. */
  values(): T[] {
    const values: T[] = [];
    const path: Node<T>[] = [];
    for (let at = this.#root; at !== null || path.length > 0;) {
      for (; at !== null; at = at.children[LEFT]) path.push(at);
      const node = must(path.pop(), 'the path is not empty');
      values.push(node.value);
      at = node.children[RIGHT];
    }
    return values;
  }

  /** The values of all intervals that contain the key. */
  at(key: Key): T[] {
    const values: T[] = [];
    if (this.#root === null) return values;
    this.#search({ from: key, to: `${key}\x00` }, ({ value }) => {
      values.push(value);
      return true;
    });
    return values;
  }

  hasKey(key: Key): boolean {
    return !this.#search({ from: key, to: `${key}\x00` }, () => false);
  }

  /** Whether the stored intervals that overlap `range` together cover it without a gap. */
  covers(range: Interval): boolean {
    let from: string | null = null;
    let to = '';
    const isContiguous = this.#search(range, ({ interval }) => {
      if (from === null) {
        ({ from, to } = interval);
        return true;
      }
      if (compareKeys(to, interval.from) < 0) return false;
      if (compareKeys(interval.to, to) > 0) to = interval.to;
      return true;
    });
    if (!isContiguous || from === null) return false;
    return compareKeys(to, range.to) >= 0 && compareKeys(from, range.from) <= 0;
  }

  /** Visits the nodes that overlap `range`, in order. Returns false as soon as `visit` does. */
  #search(range: Interval, visit: (node: Node<T>) => boolean): boolean {
    // Each node on this stack is visited after its left subtree, and before its right one.
    const path: Node<T>[] = [];
    for (let at = this.#root; ;) {
      while (at !== null) {
        const where = comparePosition(range, at.interval);
        // Prune the subtree exactly as etcd does. This affects the result for an inverted range.
        if (where > 0 && comparePosition({ from: at.interval.from, to: at.maxEnd }, range) !== 0)
          break;
        if (where >= 0) path.push(at);
        at = at.children[LEFT];
      }
      const node = path.pop();
      if (node === undefined) return true;
      if (comparePosition(range, node.interval) === 0 && !visit(node)) return false;
      at = node.children[RIGHT];
    }
  }

  #find(interval: Interval): Node<T> | null {
    for (let at = this.#root; at !== null;) {
      const order = compareIntervals(interval, at.interval);
      if (order === 0) return at;
      at = at.children[order < 0 ? LEFT : RIGHT];
    }
    return null;
  }

  /** Rebalances after an insert, so that no red node has a red child (Cormen et al., 13.3). */
  #insertFixup(added: Node<T>): void {
    let node = added;
    for (;;) {
      const { parent } = node;
      if (parent === null) {
        node.isRed = false;
        return;
      }
      const grandparent = parent.parent;
      if (!parent.isRed || grandparent === null) return;
      const side = sideOf(parent);
      const uncle = grandparent.children[other(side)];
      grandparent.isRed = true;
      if (uncle?.isRed === true) {
        parent.isRed = false;
        uncle.isRed = false;
        node = grandparent;
        continue;
      }
      const isInner = node === parent.children[other(side)];
      if (isInner) this.#rotate(parent, side);
      (isInner ? node : parent).isRed = false;
      this.#rotate(grandparent, other(side));
      return;
    }
  }

  /**
   * Rebalances after a delete (Cormen et al., 13.4). On entry, the paths through the `short` side
   * of node `start` have one black node fewer than those through its other side.
   */
  #deleteFixup(start: Node<T>, short: Side): void {
    let parent = start;
    let side = short;
    for (;;) {
      let sibling = must(parent.children[other(side)], 'the other side has a black node more');
      if (sibling.isRed) {
        sibling.isRed = false;
        parent.isRed = true;
        this.#rotate(parent, side);
        sibling = must(parent.children[other(side)], 'a red node with a black side has two');
      }
      const near = sibling.children[side];
      let far = sibling.children[other(side)];
      if (far?.isRed !== true && near?.isRed === true) {
        this.#rotate(sibling, other(side));
        far = sibling;
        sibling = near;
      }
      if (far?.isRed === true || sibling === near) {
        sibling.isRed = parent.isRed;
        parent.isRed = false;
        if (far !== null) far.isRed = false;
        this.#rotate(parent, side);
        return;
      }
      sibling.isRed = true;
      const { parent: above } = parent;
      if (parent.isRed || above === null) {
        parent.isRed = false;
        return;
      }
      side = sideOf(parent);
      parent = above;
    }
  }

  /** Moves `node` down to `side`; the child of the other side takes its place. */
  #rotate(node: Node<T>, side: Side): void {
    const child = must(node.children[other(side)], 'a successor exists');
    const { parent } = node;
    const at = sideOf(node);
    this.#link(child.children[side], node, other(side));
    this.#link(node, child, side);
    this.#link(child, parent, at);
    updateMaxEnd(node);
    updateMaxEnd(child);
  }

  #link(node: Node<T> | null, parent: Node<T> | null, side: Side): void {
    if (parent === null) this.#root = node;
    else parent.children[side] = node;
    if (node !== null) node.parent = parent;
  }
}

/** Compares keys bytewise, except that the empty string sorts last. */
export function compareKeys(a: string, b: string): number {
  if (a === b) return 0;
  if (a === '') return 1;
  if (b === '') return -1;
  return a < b ? -1 : 1;
}

function compareIntervals(a: Interval, b: Interval): number {
  return compareKeys(a.from, b.from) || compareKeys(a.to, b.to);
}

function other(side: Side): Side {
  return side === LEFT ? RIGHT : LEFT;
}

function sideOf<T>(node: Node<T>): Side {
  return node.parent?.children[RIGHT] === node ? RIGHT : LEFT;
}

function updateMaxEnd<T>(node: Node<T>): void {
  node.maxEnd = node.interval.to;
  for (const child of node.children) {
    if (child !== null && compareKeys(child.maxEnd, node.maxEnd) > 0) node.maxEnd = child.maxEnd;
  }
}

function updateMaxEndToRoot<T>(from: Node<T> | null): void {
  for (let at = from; at !== null; at = at.parent) updateMaxEnd(at);
}

/** Returns -1 if `a` is entirely before `b`, 1 if it is entirely after, and 0 if they overlap. */
function comparePosition(a: Interval, b: Interval): number {
  if (compareKeys(a.from, b.from) < 0 && compareKeys(a.to, b.from) <= 0) return -1;
  return compareKeys(a.from, b.to) >= 0 ? 1 : 0;
}
