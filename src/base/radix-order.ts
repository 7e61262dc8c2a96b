/** A radix sort in steps. For many rows of integers, it is several times faster than comparing. */

import type { Steps } from './steps.ts';

const RADIX = 2048;
const ROWS_PER_STEP = 16_384;

/**
 * Returns the indexes of rows in ascending order. Each column has a safe, non-negative integer for
 * every row, and the last column is the most significant.
 */
export function* radixOrder(columns: readonly (readonly number[])[]): Steps<Uint32Array> {
  const rows = columns[0]?.length ?? 0;
  let order: Uint32Array = new Uint32Array(rows);
  yield* eachInSteps(rows, (at) => {
    order[at] = at;
  });
  for (const column of columns) {
    let max = 0;
    yield* eachInSteps(rows, (at) => {
      max = Math.max(max, column[at] as number);
    });
    for (let unit = 1; unit <= max; unit *= RADIX) order = yield* byDigit(order, column, unit);
  }
  return order;
}

/** Sorts indexes into `column` stably, by the digit of their values that is worth `unit`. */
function* byDigit(order: Uint32Array, column: readonly number[], unit: number): Steps<Uint32Array> {
  const digitOf = (row: number): number => ((column[row] as number) / unit) & (RADIX - 1);
  const starts = new Uint32Array(RADIX + 1);
  yield* eachInSteps(order.length, (row) => {
    (starts[digitOf(row) + 1] as number)++;
  });
  for (let digit = 1; digit < RADIX; digit++) {
    (starts[digit] as number) += starts[digit - 1] as number;
  }
  const sorted = new Uint32Array(order.length);
  yield* eachInSteps(order.length, (at) => {
    const row = order[at] as number;
    sorted[(starts[digitOf(row)] as number)++] = row;
  });
  return sorted;
}

function* eachInSteps(count: number, visit: (at: number) => void): Steps<void> {
  for (let from = 0; from < count; from += ROWS_PER_STEP) {
    const to = Math.min(from + ROWS_PER_STEP, count);
    for (let at = from; at < to; at++) visit(at);
    yield;
  }
}
