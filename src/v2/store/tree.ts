/** The nodes of the v2 store in memory, with their total size and their order of expiry. */

import { assert, must } from '../../base/assert.ts';
import { Heap } from '../../base/heap.ts';
import { KEYS, type Node, parentOf } from './node.ts';

/** Estimated JSON size of a node in a snapshot, excluding its path, name and value. */
const NODE_OVERHEAD_BYTES = 128;

/** Estimates a node's size in a snapshot, which holds both its path and its name. */
export function sizeOf({ path, value }: Pick<Node, 'path' | 'value'>): number {
  return NODE_OVERHEAD_BYTES + 2 * jsonBytes(path) + jsonBytes(value);
}

function jsonBytes(text: string): number {
  const isPlainAscii = !/[^ !#-[\]-~]/.test(text);
  return isPlainAscii ? text.length + 2 : Buffer.byteLength(JSON.stringify(text));
}

export function newDirectory(path: string, index: number): Node {
  return { path, value: '', children: new Map(), created: index, modified: index, expires: 0n };
}

export function childrenOf({ children }: Node): readonly Node[] {
  return children === null ? [] : [...children.values()];
}

export class Tree {
  readonly root: Node = newDirectory('', 0);
  readonly #expiring = new Heap(expiresEarlier, { canRemove: true });
  #bytes = 0;
  /** The original children of each directory changed during `withView`; null outside of it. */
  #preserved: Map<Node['children'], readonly Node[]> | null = null;

  constructor() {
    this.root.children?.set(KEYS, newDirectory(KEYS, 0));
  }

  get bytes(): number {
    return this.#bytes;
  }

  get nextToExpire(): Node | undefined {
    return this.#expiring.first;
  }

  get(path: string): Node | undefined {
    const node = this.closest(path);
    return node.path === path ? node : undefined;
  }

  /** The node at `path`, or else its nearest existing ancestor, which may be a file. */
  closest(path: string): Node {
    let node = this.root;
    while (node.path.length < path.length) {
      const child = node.children?.get(stepTowards(path, node.path));
      if (child === undefined) break;
      node = child;
    }
    return node;
  }

  /** Lets `read` see the tree as it is now, despite later writes. Only one view may be open. */
  async withView(read: (childrenAtStart: typeof childrenOf) => Promise<void>): Promise<void> {
    assert(this.#preserved === null, 'one view of the v2 tree is open at a time');
    const preserved = new Map<Node['children'], readonly Node[]>();
    this.#preserved = preserved;
    try {
      await read((node) => preserved.get(node.children) ?? childrenOf(node));
    } finally {
      this.#preserved = null;
    }
  }

  /** Adds or replaces a node. Its parent must exist. */
  set(node: Node): void {
    const siblings = this.#siblings(node);
    const former = siblings.get(node.path);
    if (former !== undefined) this.#forget(former);
    siblings.set(node.path, node);
    this.#bytes += sizeOf(node);
    if (node.expires !== 0n) this.#expiring.push(node);
  }

  /** Detaches a subtree at once. The caller must iterate over the result to release the nodes. */
  remove(top: Node): Iterable<Node> {
    this.#siblings(top).delete(top.path);
    return this.#release(top);
  }

  *#release(top: Node): Generator<Node> {
    const pending: Iterable<Node>[] = [[top]];
    for (const nodes of pending) {
      for (const node of nodes) {
        this.#forget(node);
        if (node.children !== null) pending.push(node.children.values());
        yield node;
      }
    }
  }

  #forget(node: Node): void {
    this.#bytes -= sizeOf(node);
    if (node.expires !== 0n) this.#expiring.remove(node);
  }

  /** Returns the parent's children for mutation, after saving a copy for any open view. */
  #siblings({ path }: Node): Map<string, Node> {
    const siblings = must(this.get(parentOf(path))?.children, 'a v2 node is in a directory');
    if (this.#preserved?.has(siblings) === false) {
      this.#preserved.set(siblings, [...siblings.values()]);
    }
    return siblings;
  }
}

/** The path of the child of `ancestor` that leads to `path`. */
export function stepTowards(path: string, ancestor: string): string {
  const end = path.indexOf('/', ancestor.length + 1);
  return end < 0 ? path : path.slice(0, end);
}

/** Paths break ties, so that all members expire keys in the same order. */
function expiresEarlier(a: Node, b: Node): boolean {
  return a.expires === b.expires ? a.path < b.path : a.expires < b.expires;
}
