/**
 * Stages the backend rows of v2 nodes through a queue. Without the queue, deleting a large
 * directory's rows would block later entries for most of a second. All reads use the in-memory
 * tree, so the rows may lag until the next flush.
 *
 * Invariant: rows change in the order of the calls.
 */

import { limits } from '../../base/limits.ts';
import { finish, type Steps } from '../../base/steps.ts';
import type { RowBacklog } from '../../replica/apply/v2-port.ts';
import { v2Limits } from '../limits.ts';
import type { Node } from './node.ts';
import { deleteNode, putNode, type RowWriter } from './rows.ts';

const DELETED_PER_STEP = 50;
/** The estimated memory of a queued change, excluding its paths and values. */
const CHANGE_OVERHEAD_BYTES = 500;

export class NodeRows implements RowBacklog {
  readonly #rows: RowWriter;
  readonly #queue: Steps<void>[] = [];
  /** Bytes queued since the queue was last empty. */
  #queuedBytes = 0;
  #isAllowed = false;

  constructor(rows: RowWriter) {
    this.#rows = rows;
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  allow(): void {
    this.#isAllowed = true;
  }

  step(): void {
    if (this.#queue[0]?.next().done === true) this.#queue.shift();
    if (this.isEmpty) this.#queuedBytes = 0;
  }

  put(node: Node): void {
    if (this.isEmpty) return putNode(this.#rows, node);
    this.#queue.push(this.#put(node));
    this.#queuedBytes += CHANGE_OVERHEAD_BYTES + node.path.length + node.value.length;
  }

  delete(nodes: readonly Node[]): void {
    const steps = this.#delete(nodes);
    if (this.isEmpty && nodes.length <= DELETED_PER_STEP) return finish(steps);
    this.#queue.push(steps);
    this.#queuedBytes += CHANGE_OVERHEAD_BYTES;
  }

  /**
   * Called after each applied entry. Stages all queued row changes now if queueing is disabled, or
   * if the queue has grown beyond `backlogBytesMax`.
   */
  *settle(): Steps<void> {
    while (!this.isEmpty && (!this.#isAllowed || this.#queuedBytes > v2Limits.backlogBytesMax)) {
      this.step();
      yield;
    }
  }

  *#put(node: Node): Steps<void> {
    yield putNode(this.#rows, node);
  }

  *#delete(nodes: readonly Node[]): Steps<void> {
    let count = 0;
    for (const node of nodes) {
      deleteNode(this.#rows, node);
      if (++count % DELETED_PER_STEP === 0 || node.value.length > limits.largeValueBytesMin) yield;
    }
  }
}
