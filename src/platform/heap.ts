/**
 * How far V8 lets the heap grow before it looks through all of it.
 *
 * V8 allows a multiple of what lived the last time, and counts new buffers against that. Nearly all
 * that a member keeps lies outside the heap, so that is 10 MiB, while buffers set off the cheap
 * collection of young objects only at 32 MiB. Large values and backups then spent a third of their
 * processor time on full collections that found the same few objects each time. So a small
 * heap may grow further while buffers come fast; at other times that would only cost memory.
 *
 * This is a setting of the whole process: it is for the program, never for an embedded member.
 */

import v8 from 'node:v8';
import type { Clock } from '../base/ports.ts';

const MIB = 1024 * 1024;
const GROWTH_PERCENT = 800;
const V8_DECIDES = 0;
/** Limit: of a larger heap such a multiple would be much memory, and V8's own is enough. */
const SMALL_HEAP_BYTES_MAX = 40 * MIB;
const LOOK_MS = 200;
/** More buffers than at the last look, from which on they come fast. */
const FAST_BYTES = 4 * MIB;
/** For how long that counts: a look just after a collection finds fewer. */
const FAST_MS = 3000;

export function leaveRoomForBuffers(clock: Pick<Clock, 'every' | 'monotonic'>): void {
  if (process.execArgv.some((flag) => /^--heap[-_]growing[-_]percent/.test(flag))) return;
  let percent = V8_DECIDES;
  let formerBuffers = Number.POSITIVE_INFINITY;
  let fastUntilMs = 0;
  clock.every(LOOK_MS, () => {
    const { used_heap_size: heap, external_memory: buffers } = v8.getHeapStatistics();
    const nowMs = clock.monotonic();
    if (buffers - formerBuffers >= FAST_BYTES) fastUntilMs = nowMs + FAST_MS;
    formerBuffers = buffers;
    const needsRoom = nowMs < fastUntilMs && heap <= SMALL_HEAP_BYTES_MAX;
    const wanted = needsRoom ? GROWTH_PERCENT : V8_DECIDES;
    // V8 reads it after each full collection: what was allowed holds until the next one.
    if (wanted !== percent) v8.setFlagsFromString(`--heap-growing-percent=${wanted}`);
    percent = wanted;
  });
}
