/** Lets the server's duration options be given as text, such as '1h'. */

import { ValueError } from '../base/value-error.ts';
import { parseDuration } from '../go-forms/duration.ts';
import { millisecondsOf } from './durations.ts';
import { durations } from './options.ts';

/** The durations whose flags take a whole number, and the unit of that number. */
const UNITS = new Map([
  ['heartbeatInterval', { ms: 1, name: 'milliseconds' }],
  ['electionTimeout', { ms: 1, name: 'milliseconds' }],
  ['authTokenTtl', { ms: 1000, name: 'seconds' }],
]);

/** Converts the text of a duration option to its number. Other values are returned unchanged. */
export function readDurationOption(name: string, value: unknown): unknown {
  if (typeof value !== 'string') return value;
  if (durations.has(name)) return millisecondsOf(value, `option ${name}`);
  const unit = UNITS.get(name);
  if (unit === undefined || typeof parseDuration(value) !== 'number') return value;
  const count = millisecondsOf(value, `option ${name}`) / unit.ms;
  if (Number.isInteger(count)) return count;
  throw new ValueError(`option ${name} must be a whole number of ${unit.name}, not ${value}`);
}
