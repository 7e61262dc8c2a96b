/**
 * `--guard` fails a build that takes more CPU time than the best or the newest release, or whose
 * heartbeat makes too many calls.
 */

import { PREVIOUS_RELEASE } from '../test/support/releases.mjs';
import { HEARTBEAT, HEARTBEAT_CALLS_MAX } from './heartbeat.ts';
import { type Result, valuesOf } from './results.ts';
import { ROWS } from './rows.ts';
import { median, ratioOf } from './statistics.ts';

export const GUARD_RATIO_MAX = 1.15;
export const GUARDED_ROWS = [
  ...['three-put-1', 'three-put-500'],
  ...['put-1000', 'range-1000', 'txn-put', 'lease-keepalive', 'watch-events'],
  ...['aged-hot', 'aged-queue'],
];
/**
 * The release that takes the least CPU time. Beside only the newest one, small losses would
 * add up. Running all releases at once would overload two cores, which distorts the ratios.
 */
const BEST_RELEASE = '0.6.0';
export const GUARD_RELEASES = [...new Set([BEST_RELEASE, PREVIOUS_RELEASE])];

interface Verdict {
  readonly passed: boolean;
  readonly text: string;
}

export function guard(name: string, result: Result): Verdict {
  return name === HEARTBEAT.name ? guardCalls(name, result) : guardCpuTime(name, result);
}

function guardCalls(name: string, result: Result): Verdict {
  const counts = valuesOf(result, 0, 'calls');
  const calls = counts.length === 0 ? 0 : Math.ceil(median(counts));
  const passed = result.failure === undefined && calls > 0 && calls <= HEARTBEAT_CALLS_MAX;
  const text = result.failure ?? `${calls} calls, of at most ${HEARTBEAT_CALLS_MAX}`;
  return { passed, text: `${passed ? 'ok  ' : 'FAIL'} ${name}: ${text}` };
}

/** Judges the median ratio of the row's CPU time to that of each other side. */
function guardCpuTime(name: string, result: Result): Verdict {
  const figure = ROWS.find((row) => row.name === name)?.guarded ?? 'warm.cpu';
  const ours = valuesOf(result, 0, figure);
  const others = result.conditions.sides.slice(1);
  if (result.failure !== undefined || ours.length === 0 || others.length === 0) {
    return { passed: false, text: `FAIL ${name}: ${result.failure ?? 'no CPU times to compare'}` };
  }
  const ratios = others.map((_, i) => ratioOf(ours, valuesOf(result, i + 1, figure)));
  const passed = ratios.every(({ median, min }) => min > 0 && median <= GUARD_RATIO_MAX);
  const texts = ratios.map(
    ({ median, min, max }, i) =>
      `${median.toFixed(3)} (${min.toFixed(2)}–${max.toFixed(2)}) times ${others[i]}`,
  );
  return { passed, text: `${passed ? 'ok  ' : 'FAIL'} ${name}: ${texts.join(', ')}` };
}
