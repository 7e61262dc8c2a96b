/**
 * A B+-tree of keys and their revisions, in byte order.
 *
 * A live key has weight 1 and a deleted key 0. Inner nodes store the weight of each subtree, so a
 * range is counted without a scan. A caller that deletes or revives an entry must call `reweigh`.
 *
 * Invariant: keys ascend strictly inside a node and across the chain of leaves; child i of an inner
 * node holds the keys k with `keys[i - 1] <= k < keys[i]`; all leaves have the same depth.
 *
 * A full leaf splits in half, except that appending to the last leaf starts a new one, since
 * ascending insertion is common. `get` and `scan` return views into leaves (`leaf.ts`), valid until
 * the next insertion or deletion. Do not insert or delete during a scan.
 */

import { assert } from '../base/assert.ts';
import type { Key } from '../base/types.ts';
import { Arena } from './arena.ts';
import { isLive, type KeyEntry } from './key-index.ts';
import { LEAF_KEYS_MAX, Leaf, type Part } from './leaf.ts';

/** The maximum number of entries in a leaf, and of children in an inner node. */
const NODE_MAX = LEAF_KEYS_MAX;
const NODE_MIN = Math.ceil((5 / 16) * NODE_MAX);
/** Children per inner node in a bulk-built tree, which leaves space for insertions. */
const NODE_FILLED = (3 / 4) * NODE_MAX;

interface Inner {
  readonly leaf: false;
  /** Separator keys, one fewer than `children`. */
  keys: string[];
  children: Node[];
  weights: number[];
}

type Node = Leaf | Inner;

interface Split {
  readonly key: string;
  readonly right: Node;
}

export class Tree {
  #root: Node;
  #size = 0;
  #keyLength = 0;
  #weight = 0;
  /** The existing entry, if the current `insert` found its key in the tree. */
  #present: KeyEntry | null = null;

  /** `first` remains the leftmost leaf through all splits and merges. */
  constructor(first = new Leaf()) {
    this.#root = first;
    first.arena.first = first;
  }

  /** Builds a tree from non-empty leaves that are in key order and share an arena. */
  static of(leaves: readonly Leaf[]): Tree {
    const tree = new Tree(leaves[0]);
    let nodes: { readonly node: Node; readonly first: string; readonly weight: number }[] = [];
    leaves.forEach((leaf, i) => {
      leaf.next = leaves[i + 1] ?? null;
      const weight = leaf.liveKeysBelow(leaf.length);
      nodes.push({ node: leaf, first: leaf.keyAt(0), weight });
      tree.#size += leaf.length;
      tree.#keyLength += leaf.keyLength;
      tree.#weight += weight;
    });
    while (nodes.length > 1) {
      const parents: typeof nodes = [];
      // Distribute the children evenly, so that no parent is underfull.
      const count = Math.ceil(nodes.length / NODE_FILLED);
      for (let i = 0; i < count; i++) {
        const from = Math.floor((i * nodes.length) / count);
        const children = nodes.slice(from, Math.floor(((i + 1) * nodes.length) / count));
        const node: Inner = {
          leaf: false,
          keys: children.slice(1).map(({ first }) => first),
          children: children.map((child) => child.node),
          weights: children.map(({ weight }) => weight),
        };
        const weight = tree.#sum(node);
        parents.push({ node, first: children[0]?.first ?? '', weight });
      }
      nodes = parents;
    }
    tree.#root = nodes[0]?.node ?? tree.#root;
    return tree;
  }

  get size(): number {
    return this.#size;
  }

  get keyLength(): number {
    return this.#keyLength;
  }

  /** The number of live keys. */
  get weight(): number {
    return this.#weight;
  }

  get(key: string): KeyEntry | null {
    const leaf = this.#leafFor(key);
    const at = leaf.find(key);
    return at < 0 ? null : leaf.entry(at);
  }

  /** Inserts an entry and returns null. If the key exists, returns its entry unchanged. */
  insert(entry: KeyEntry): KeyEntry | null {
    const weight = weightOf(entry);
    this.#present = null;
    const split = this.#insert(this.#root, entry, weight);
    if (this.#present !== null) return this.#present;
    this.#size++;
    this.#keyLength += entry.key.length;
    this.#weight += weight;
    if (split !== null) this.#grow(split);
    return null;
  }

  #grow(split: Split): void {
    const rightWeight = this.#sum(split.right);
    this.#root = {
      leaf: false,
      keys: [split.key],
      children: [this.#root, split.right],
      weights: [this.#weight - rightWeight, rightWeight],
    };
  }

  delete(key: string): boolean {
    const entry = this.get(key);
    if (entry === null) return false;
    const weight = weightOf(entry);
    this.#delete(this.#root, key, weight);
    this.#size--;
    this.#keyLength -= key.length;
    this.#weight -= weight;
    if (!this.#root.leaf && this.#root.children.length === 1) {
      this.#root = this.#root.children[0] as Node;
    }
    return true;
  }

  /** Adds `delta` to the live-key counts from the root down to `key`, which must be in the tree. */
  reweigh(key: string, delta: number): void {
    this.#weight += delta;
    let node = this.#root;
    while (!node.leaf) {
      const at = upperBound(node.keys, key);
      node.weights[at] = (node.weights[at] as number) + delta;
      node = node.children[at] as Node;
    }
  }

  /** Recomputes the weights after changes to the keys from `first` to `last`, inclusive. */
  reweighBetween(first: string, last: string): void {
    this.#weight = this.#recount(this.#root, first, last);
  }

  #recount(node: Node, first: string, last: string): number {
    if (!node.leaf) {
      const end = upperBound(node.keys, last);
      for (let at = upperBound(node.keys, first); at <= end; at++) {
        node.weights[at] = this.#recount(node.children[at] as Node, first, last);
      }
    }
    return this.#sum(node);
  }

  /** Counts the live keys with `from <= key < to`. If `to` is null, there is no upper bound. */
  weightBetween(from: string, to: string | null): number {
    if (to === null) return this.#weight - this.#weightBelow(from);
    return from < to ? this.#weightBelow(to) - this.#weightBelow(from) : 0;
  }

  /**
   * Returns where a scan of the live keys from `from` on can begin, which skips the leaves that have
   * only deleted keys. Such a live key must exist.
   */
  skipDeleted(from: Key): Key {
    let rank = this.#weightBelow(from);
    let node = this.#root;
    while (!node.leaf) {
      let at = 0;
      while (rank >= (node.weights[at] as number)) rank -= node.weights[at++] as number;
      node = node.children[at] as Node;
    }
    const { key } = node.entry(0);
    return key > from ? key : from;
  }

  /** Visits `from <= key < to` in order until `visit` returns false. */
  scan(from: string, to: string | null, visit: (entry: KeyEntry) => boolean): void {
    let leaf: Leaf | null = this.#leafFor(from);
    let at = leaf.lowerBound(from);
    for (; leaf !== null; leaf = leaf.next, at = 0) {
      const end = to === null ? leaf.length : leaf.lowerBound(to);
      for (; at < end; at++) if (!visit(leaf.entry(at))) return;
      if (end < leaf.length) return;
    }
  }

  copy(): Tree {
    const arena = new Arena();
    let first: Leaf | undefined;
    let last: Leaf | null = null;
    const copyNode = (node: Node): Node => {
      if (!node.leaf) {
        const children = node.children.map(copyNode);
        return { leaf: false, keys: node.keys.slice(), children, weights: node.weights.slice() };
      }
      const leaf = node.copy(arena);
      first ??= leaf;
      if (last !== null) last.next = leaf;
      last = leaf;
      return leaf;
    };
    const root = copyNode(this.#root);
    const copy = new Tree(first);
    copy.#root = root;
    copy.#size = this.#size;
    copy.#keyLength = this.#keyLength;
    copy.#weight = this.#weight;
    return copy;
  }

  /** Returns the leaf that holds `from`, or into which it would be inserted. */
  leafWith(from: string): Leaf {
    return this.#leafFor(from);
  }

  /** Throws unless the invariants hold. It visits every key, so it is meant for tests. */
  assertInvariants(): void {
    assert(this.#sum(this.#root) === this.#weight, 'the weight of the tree is the sum');
    let size = 0;
    let chunks = 0;
    let previous: string | null = null;
    let leaf: Leaf | null = this.#leafFor('');
    const { arena } = leaf;
    for (; leaf !== null; leaf = leaf.next) {
      if (leaf.block.live > 0) chunks += leaf.size;
      for (const key of keysOf(leaf)) {
        assert(previous === null || previous < key, 'keys ascend strictly');
        previous = key;
        size++;
      }
    }
    assert(size === this.#size, 'the chain of leaves holds every key');
    assert(chunks === arena.usage.live, 'unreferenced blocks are freed');
    this.#assertNode(this.#root, '', null);
  }

  #assertNode(node: Node, from: string, to: string | null): number {
    const keys = node.leaf ? keysOf(node) : node.keys;
    assert(keys.length <= NODE_MAX, 'a node is not overfull');
    for (const key of keys) {
      assert(from <= key && (to === null || key < to), 'keys lie within the bounds of the parent');
    }
    if (node.leaf) return 1;
    assert(node.children.length === node.keys.length + 1, 'one more child than keys');
    const depths = node.children.map((child, at) => {
      assert(
        this.#sum(child) === node.weights[at],
        'an inner node knows the weight of its children',
      );
      return this.#assertNode(child, node.keys[at - 1] ?? from, node.keys[at] ?? to);
    });
    assert(new Set(depths).size === 1, 'all leaves have the same depth');
    return (depths[0] as number) + 1;
  }

  #leafFor(key: string): Leaf {
    let node = this.#root;
    while (!node.leaf) node = node.children[upperBound(node.keys, key)] as Node;
    return node;
  }

  #weightBelow(key: string): number {
    let sum = 0;
    let node = this.#root;
    while (!node.leaf) {
      const at = upperBound(node.keys, key);
      for (let i = 0; i < at; i++) sum += node.weights[i] as number;
      node = node.children[at] as Node;
    }
    return sum + node.liveKeysBelow(node.lowerBound(key));
  }

  #sum(node: Node): number {
    if (node.leaf) return node.liveKeysBelow(node.length);
    let sum = 0;
    for (const weight of node.weights) sum += weight;
    return sum;
  }

  #insert(node: Node, entry: KeyEntry, weight: number): Split | null {
    if (node.leaf) return this.#insertIntoLeaf(node, entry);
    const at = upperBound(node.keys, entry.key);
    const split = this.#insert(node.children[at] as Node, entry, weight);
    if (this.#present !== null) return null;
    node.weights[at] = (node.weights[at] as number) + weight;
    if (split === null) return null;
    const rightWeight = this.#sum(split.right);
    node.weights[at] = (node.weights[at] as number) - rightWeight;
    insertAt(node.keys, at, split.key);
    insertAt(node.children, at + 1, split.right);
    insertAt(node.weights, at + 1, rightWeight);
    return node.children.length > NODE_MAX
      ? splitInner(node, at + 2 === node.children.length)
      : null;
  }

  #insertIntoLeaf(leaf: Leaf, entry: KeyEntry): Split | null {
    const found = leaf.find(entry.key);
    if (found >= 0) {
      this.#present = leaf.entry(found);
      return null;
    }
    if (leaf.length === NODE_MAX) return splitLeaf(leaf, ~found, entry);
    leaf.insert(~found, entry);
    return null;
  }

  #delete(node: Node, key: string, weight: number): void {
    if (node.leaf) {
      const at = node.find(key);
      assert(at >= 0, 'the key to delete is in its leaf');
      node.remove(at);
      return;
    }
    const at = upperBound(node.keys, key);
    const child = node.children[at] as Node;
    this.#delete(child, key, weight);
    node.weights[at] = (node.weights[at] as number) - weight;
    if (lengthOf(child) < NODE_MIN && node.children.length > 1) {
      this.#rebalance(node, at === 0 ? 0 : at - 1);
    }
  }

  /** Merges the children `at` and `at + 1`, or shares their entries evenly if they are too many. */
  #rebalance(parent: Inner, at: number): void {
    const left = parent.children[at] as Node;
    const right = parent.children[at + 1] as Node;
    const separator = parent.keys[at] as string;
    const merge = lengthOf(left) + lengthOf(right) <= NODE_MAX;
    if (left.leaf && right.leaf) {
      parent.keys[at] = rebalanceLeaves(left, right, merge);
    } else if (!left.leaf && !right.leaf) {
      parent.keys[at] = rebalanceInners(left, right, separator, merge);
    }
    if (merge) {
      removeAt(parent.keys, at);
      removeAt(parent.children, at + 1);
      parent.weights[at] = (parent.weights[at] as number) + (parent.weights[at + 1] as number);
      removeAt(parent.weights, at + 1);
    } else {
      parent.weights[at] = this.#sum(left);
      parent.weights[at + 1] = this.#sum(right);
    }
  }
}

/** Splits a full leaf and inserts `entry`, whose position before the split is `at`. */
function splitLeaf(leaf: Leaf, at: number, entry: KeyEntry): Split {
  const right = new Leaf(leaf.arena);
  right.next = leaf.next;
  leaf.next = right;
  if (at === NODE_MAX && right.next === null) {
    right.reserveFor(leaf);
    right.insert(0, entry);
    return { key: entry.key, right };
  }
  const middle = NODE_MAX / 2;
  right.fill([{ leaf, from: middle, to: NODE_MAX }]);
  leaf.fill([{ leaf, from: 0, to: middle }]);
  if (at <= middle) leaf.insert(at, entry);
  else right.insert(at - middle, entry);
  return { key: right.keyAt(0), right };
}

/** Splits off the upper part of an overfull node. The separator moves up to the parent. */
function splitInner(node: Inner, atEnd: boolean): Split {
  const { keys, children, weights } = node;
  const middle = atEnd ? children.length - 2 : children.length >>> 1;
  const right: Inner = {
    leaf: false,
    keys: keys.slice(middle),
    children: children.slice(middle),
    weights: weights.slice(middle),
  };
  const key = keys[middle - 1] as string;
  node.keys = keys.slice(0, middle - 1);
  node.children = children.slice(0, middle);
  node.weights = weights.slice(0, middle);
  return { key, right };
}

/** Merges or evens out two leaves. Returns the new separator key, or '' after a merge. */
function rebalanceLeaves(left: Leaf, right: Leaf, merge: boolean): string {
  if (merge) {
    left.fill([wholeOf(left), wholeOf(right)]);
    left.next = right.next;
    right.release();
    return '';
  }
  const middle = (left.length + right.length) >>> 1;
  if (left.length > middle) {
    right.fill([{ leaf: left, from: middle, to: left.length }, wholeOf(right)]);
    left.fill([{ leaf: left, from: 0, to: middle }]);
  } else {
    const moved = middle - left.length;
    left.fill([wholeOf(left), { leaf: right, from: 0, to: moved }]);
    right.fill([{ leaf: right, from: moved, to: right.length }]);
  }
  return right.keyAt(0);
}

function wholeOf(leaf: Leaf): Part {
  return { leaf, from: 0, to: leaf.length };
}

/** Merges or evens out two inner nodes. Returns the new separator key, or '' after a merge. */
function rebalanceInners(left: Inner, right: Inner, separator: string, merge: boolean): string {
  const keys = [...left.keys, separator, ...right.keys];
  const children = left.children.concat(right.children);
  const weights = left.weights.concat(right.weights);
  if (merge) {
    left.keys = keys;
    left.children = children;
    left.weights = weights;
    return '';
  }
  const middle = children.length >>> 1;
  left.keys = keys.slice(0, middle - 1);
  left.children = children.slice(0, middle);
  left.weights = weights.slice(0, middle);
  right.keys = keys.slice(middle);
  right.children = children.slice(middle);
  right.weights = weights.slice(middle);
  return keys[middle - 1] as string;
}

function lengthOf(node: Node): number {
  return node.leaf ? node.length : node.children.length;
}

function weightOf(entry: KeyEntry): number {
  return isLive(entry) ? 1 : 0;
}

function keysOf(leaf: Leaf): readonly string[] {
  return Array.from({ length: leaf.length }, (_, at) => leaf.keyAt(at));
}

/** Index of the first key > `key`. */
function upperBound(keys: readonly string[], key: string): number {
  let low = 0;
  let high = keys.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (key < (keys[middle] as string)) high = middle;
    else low = middle + 1;
  }
  return low;
}

// Inserts with a loop, which for a few dozen items is faster than `splice` and its result array.
function insertAt<T>(array: T[], at: number, item: T): void {
  array.push(item);
  for (let i = array.length - 1; i > at; i--) array[i] = array[i - 1] as T;
  array[at] = item;
}

function removeAt<T>(array: T[], at: number): void {
  for (let i = at + 1; i < array.length; i++) array[i - 1] = array[i] as T;
  array.pop();
}
