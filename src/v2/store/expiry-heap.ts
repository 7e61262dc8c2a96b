/** A binary min-heap of the nodes that have a TTL, with removal from any position. */

import { must } from '../../base/assert.ts';
import type { Node } from './node.ts';

/** Paths break ties, so that all members expire keys in the same order. */
function isEarlier(a: Node, b: Node): boolean {
  return a.expires === b.expires ? a.path < b.path : a.expires < b.expires;
}

export class ExpiryHeap {
  readonly #nodes: Node[] = [];
  readonly #positions = new Map<Node, number>();

  get first(): Node | undefined {
    return this.#nodes[0];
  }

  add(node: Node): void {
    this.#sift(node, this.#nodes.push(node) - 1);
  }

  remove(node: Node): void {
    const at = must(this.#positions.get(node), 'a node with a TTL is in the heap');
    this.#positions.delete(node);
    const last = must(this.#nodes.pop(), 'the heap holds that node');
    if (last !== node) this.#sift(last, at);
  }

  #sift(node: Node, start: number): void {
    let at = start;
    const swapWith = (other: number): void => {
      this.#place(this.#at(other), at);
      at = other;
    };
    while (at > 0 && isEarlier(node, this.#at((at - 1) >> 1))) swapWith((at - 1) >> 1);
    const { length } = this.#nodes;
    for (let child = 2 * at + 1; child < length; child = 2 * at + 1) {
      if (child + 1 < length && isEarlier(this.#at(child + 1), this.#at(child))) child++;
      if (!isEarlier(this.#at(child), node)) break;
      swapWith(child);
    }
    this.#place(node, at);
  }

  #at(position: number): Node {
    return must(this.#nodes[position], 'a position within the heap');
  }

  #place(node: Node, position: number): void {
    this.#nodes[position] = node;
    this.#positions.set(node, position);
  }
}
