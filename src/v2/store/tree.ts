/** The nodes of the v2 store in memory, with their total size and their order of expiry. */

import { must } from '../../base/assert.ts';
import { ExpiryHeap } from './expiry-heap.ts';
import { KEYS, type Node, parentOf } from './node.ts';

/** Field names, indexes and timestamp of one node in a snapshot. */
const NODE_OVERHEAD_BYTES = 128;

/** About what a node takes in a snapshot, which holds both its path and its name. */
export function sizeOf({ path, value }: Pick<Node, 'path' | 'value'>): number {
  return NODE_OVERHEAD_BYTES + 2 * jsonBytes(path) + jsonBytes(value);
}

function jsonBytes(text: string): number {
  return Buffer.byteLength(JSON.stringify(text));
}

export function newDirectory(path: string, index: number): Node {
  return { path, value: '', children: new Map(), created: index, modified: index, expires: 0n };
}

export class Tree {
  readonly root: Node = newDirectory('', 0);
  readonly #expiring = new ExpiryHeap();
  #bytes = 0;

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

  /** Adds or replaces a node. Its parent must exist. */
  set(node: Node): void {
    const siblings = this.#siblings(node);
    const former = siblings.get(node.path);
    if (former !== undefined) this.#forget(former);
    siblings.set(node.path, node);
    this.#bytes += sizeOf(node);
    if (node.expires !== 0n) this.#expiring.add(node);
  }

  /** Hides the whole subtree from readers at once. The caller must then iterate over its nodes. */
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

  #siblings({ path }: Node): Map<string, Node> {
    return must(this.get(parentOf(path))?.children, 'the parent of a v2 node is a directory');
  }
}

/** The path of the child of `ancestor` that leads to `path`. */
export function stepTowards(path: string, ancestor: string): string {
  const end = path.indexOf('/', ancestor.length + 1);
  return end < 0 ? path : path.slice(0, end);
}
