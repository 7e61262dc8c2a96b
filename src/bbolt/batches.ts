/** Turns the leaves of a bucket, which may have any size, into batches of a useful size. */

import { PackedRows } from '../base/packed-rows.ts';

const BATCH_ITEMS_MAX = 512;
/** Smaller leaves are gathered into a batch of up to this size. */
const GATHERED_BYTES_MAX = 512 * 1024;

/** Splits `items` into batches of at most `BATCH_ITEMS_MAX`. */
export function* inSteps(items: PackedRows): Generator<PackedRows, void> {
  for (let at = 0; at < items.length; at += BATCH_ITEMS_MAX) {
    yield items.part(at, Math.min(at + BATCH_ITEMS_MAX, items.length));
  }
}

/**
 * Gathers small leaves, because each batch has a fixed cost for its consumer, and splits large ones.
 * A batch is valid only until the next is requested.
 */
export function* inBatches(leaves: Iterable<PackedRows>): Generator<PackedRows, void> {
  const batch = new Gathered();
  for (const leaf of leaves) {
    if (!batch.hasRoomFor(leaf)) yield* batch.take();
    if (batch.hasRoomFor(leaf)) batch.add(leaf);
    else yield* inSteps(leaf);
  }
  yield* batch.take();
  // A caller that wrongly keeps a batch then fails on every file, and not only on large ones.
  batch.wipe();
}

class Gathered {
  readonly #bytes = Buffer.allocUnsafeSlow(GATHERED_BYTES_MAX);
  readonly #bounds = new Uint32Array(2 * BATCH_ITEMS_MAX + 1);
  #items = 0;
  #filled = 0;
  #everFilled = 0;

  hasRoomFor({ length, start, end }: PackedRows): boolean {
    return (
      this.#items + length <= BATCH_ITEMS_MAX && this.#filled + end - start <= GATHERED_BYTES_MAX
    );
  }

  add({ bytes, bounds, length, start, end }: PackedRows): void {
    const shift = this.#filled - start;
    for (let i = 1; i < bounds.length; i++) {
      this.#bounds[2 * this.#items + i] = (bounds[i] as number) + shift;
    }
    this.#items += length;
    this.#filled += bytes.copy(this.#bytes, this.#filled, start, end);
  }

  /** Yields the items, if there are any, and begins the next batch. */
  *take(): Generator<PackedRows, void> {
    if (this.#items === 0) return;
    yield new PackedRows('', this.#bytes, this.#bounds.subarray(0, 2 * this.#items + 1));
    this.#everFilled = Math.max(this.#everFilled, this.#filled);
    this.#items = 0;
    this.#filled = 0;
  }

  wipe(): void {
    this.#bytes.fill(0, 0, this.#everFilled);
  }
}
