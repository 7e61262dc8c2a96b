/**
 * A binary min-heap.
 *
 * Invariant: no item is before its parent.
 */

import { must } from './assert.ts';

export class Heap<T extends object> {
  readonly #isBefore: (a: T, b: T) => boolean;
  readonly #positions: Map<T, number> | null;
  #items: T[] = [];

  /** With `canRemove`, the heap tracks each item's position, which `remove` needs. */
  constructor(isBefore: (a: T, b: T) => boolean, { canRemove = false } = {}) {
    this.#isBefore = isBefore;
    this.#positions = canRemove ? new Map() : null;
  }

  get size(): number {
    return this.#items.length;
  }

  get first(): T | undefined {
    return this.#items[0];
  }

  clear(): void {
    this.#items = [];
    this.#positions?.clear();
  }

  push(item: T): void {
    this.#sift(item, this.#items.push(item) - 1);
  }

  pop(): T | undefined {
    const { first } = this;
    if (first !== undefined) this.#removeAt(0);
    return first;
  }

  remove(item: T): void {
    this.#removeAt(must(this.#positions?.get(item), 'the position of an item is known'));
  }

  #removeAt(at: number): void {
    this.#positions?.delete(this.#at(at));
    const last = must(this.#items.pop(), 'the heap holds that item');
    if (at < this.#items.length) this.#sift(last, at);
  }

  /** Puts `item` into the vacant index `start`, and moves it up or down to restore heap order. */
  #sift(item: T, start: number): void {
    let at = start;
    while (at > 0 && this.#isBefore(item, this.#at((at - 1) >> 1))) {
      this.#place(this.#at((at - 1) >> 1), at);
      at = (at - 1) >> 1;
    }
    const { length } = this.#items;
    for (let child = 2 * at + 1; child < length; child = 2 * at + 1) {
      if (child + 1 < length && this.#isBefore(this.#at(child + 1), this.#at(child))) child++;
      if (!this.#isBefore(this.#at(child), item)) break;
      this.#place(this.#at(child), at);
      at = child;
    }
    this.#place(item, at);
  }

  #at(position: number): T {
    return must(this.#items[position], 'a position within the heap');
  }

  #place(item: T, position: number): void {
    this.#items[position] = item;
    this.#positions?.set(item, position);
  }
}
