/**
 * Values by intervals of keys: which of them contain a key, and whether all together cover a range.
 *
 * For ranges that are not empty any structure would give the same answers. For inverted ones, which
 * a client may send, etcd's answer depends on which nodes of its tree the search passes; and that
 * answer decides whether an entry of the log is applied. So this is the same tree: red-black, by
 * start and end, and every node knows the greatest end below it. Its height is at most twice the
 * logarithm of its size, and it is changed in place (Cormen et al., chapters 13 and 14.3).
 */

import { must } from './assert.ts';
import type { Key } from './types.ts';

/** Half-open. As an end, the empty string is greater than every key. */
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
  reach: string;
  isRed: boolean;
  parent: Node<T> | null;
  readonly children: [Node<T> | null, Node<T> | null];
}

export class IntervalTree<T> {
  #root: Node<T> | null = null;

  /** Equal intervals may be there side by side. */
  add(interval: Interval, value: T): void {
    const node: Node<T> = {
      interval,
      value,
      reach: interval.to,
      isRed: true,
      parent: null,
      children: [null, null],
    };
    for (let at = this.#root; at !== null; ) {
      node.parent = at;
      at = at.children[compareIntervals(interval, at.interval) < 0 ? LEFT : RIGHT];
    }
    if (node.parent === null) this.#root = node;
    else {
      const side = compareIntervals(interval, node.parent.interval) < 0 ? LEFT : RIGHT;
      node.parent.children[side] = node;
    }
    measureUp(node.parent);
    this.#separateReds(node);
  }

  /** The value of an interval that is equal to this one. */
  get(interval: Interval): T | null {
    return this.#find(interval)?.value ?? null;
  }

  /** Removes one interval that is equal to this one, if there is any. */
  delete(interval: Interval): void {
    let node = this.#find(interval);
    if (node === null) return;
    const [left, right] = node.children;
    if (left !== null && right !== null) {
      // The next one in order has no left child: it gives its content to this node, and goes.
      let next = right;
      for (let at: Node<T> | null = right; at !== null; at = at.children[LEFT]) next = at;
      node.interval = next.interval;
      node.value = next.value;
      node = next;
    }
    const { parent, isRed } = node;
    const side = sideOf(node);
    const child = node.children[LEFT] ?? node.children[RIGHT];
    this.#put(child, parent, side);
    measureUp(parent);
    // An only child is red, and becomes the black node that its parent was.
    if (child !== null) child.isRed = false;
    else if (!isRed && parent !== null) this.#restoreBlack(parent, side);
  }

  /** In order of the intervals. */
  values(): T[] {
    const values: T[] = [];
    const path: Node<T>[] = [];
    for (let at = this.#root; at !== null || path.length > 0; ) {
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

  /** Whether the intervals that lie in the way of the search leave no gap in the range. */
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

  /** Shows what meets `range`, in order, until `see` answers false; then it answers false too. */
  #search(range: Interval, see: (node: Node<T>) => boolean): boolean {
    // Nodes whose left side was searched, and that are next themselves, with their right side.
    const path: Node<T>[] = [];
    for (let at = this.#root; ; ) {
      while (at !== null) {
        const where = place(range, at.interval);
        // etcd: this is what an inverted range does not always pass.
        if (where > 0 && place({ from: at.interval.from, to: at.reach }, range) !== 0) break;
        if (where >= 0) path.push(at);
        at = at.children[LEFT];
      }
      const node = path.pop();
      if (node === undefined) return true;
      if (place(range, node.interval) === 0 && !see(node)) return false;
      at = node.children[RIGHT];
    }
  }

  #find(interval: Interval): Node<T> | null {
    for (let at = this.#root; at !== null; ) {
      const order = compareIntervals(interval, at.interval);
      if (order === 0) return at;
      at = at.children[order < 0 ? LEFT : RIGHT];
    }
    return null;
  }

  /** Two red nodes may not follow each other; Cormen et al., chapter 13.3. */
  #separateReds(added: Node<T>): void {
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

  /** The `light` side of `under` has a black node less than the other; chapter 13.4. */
  #restoreBlack(under: Node<T>, light: Side): void {
    let parent = under;
    let side = light;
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
    const child = must(node.children[other(side)], 'somebody takes its place');
    const { parent } = node;
    const at = sideOf(node);
    this.#put(child.children[side], node, other(side));
    this.#put(node, child, side);
    this.#put(child, parent, at);
    measure(node);
    measure(child);
  }

  #put(node: Node<T> | null, parent: Node<T> | null, side: Side): void {
    if (parent === null) this.#root = node;
    else parent.children[side] = node;
    if (node !== null) node.parent = parent;
  }
}

/** By bytes; the empty string is the greatest. */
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

function measure<T>(node: Node<T>): void {
  node.reach = node.interval.to;
  for (const child of node.children) {
    if (child !== null && compareKeys(child.reach, node.reach) > 0) node.reach = child.reach;
  }
}

function measureUp<T>(from: Node<T> | null): void {
  for (let at = from; at !== null; at = at.parent) measure(at);
}

/** -1: `a` lies left of `b`; 1: right of it; 0: they meet. */
function place(a: Interval, b: Interval): number {
  if (compareKeys(a.from, b.from) < 0 && compareKeys(a.to, b.from) <= 0) return -1;
  return compareKeys(a.from, b.to) >= 0 ? 1 : 0;
}
