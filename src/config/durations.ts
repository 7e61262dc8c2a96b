/** Durations as the test kit and the simulator take them: text such as '30s', or milliseconds. */

import { ValueError } from '../base/value-error.ts';
import { parseDuration } from '../go-forms/duration.ts';

/** Converts a duration to milliseconds. If it is invalid, the `ValueError` calls it `what`. */
export function millisecondsOf(duration: string | number, what: string): number {
  const ms = typeof duration === 'string' ? parseDuration(duration) : duration;
  if (typeof ms === 'number' && ms >= 0 && ms < Number.POSITIVE_INFINITY) return ms;
  const given = typeof duration === 'number' ? duration : JSON.stringify(duration);
  throw new ValueError(`${what} needs a duration such as '30s' or milliseconds, not ${given}`);
}

/**
 * Limit: a fault may delay by at most 24 days. Node's timers overflow at 2^31 ms (24.8 days) and
 * then fire at once.
 */
const DELAY_MS_MAX = 24 * 24 * 3_600_000;

export function delayOf(duration: string | number): number {
  const ms = millisecondsOf(duration, 'delay');
  if (ms > DELAY_MS_MAX) throw new ValueError('delay must not exceed 24 days');
  return ms;
}
