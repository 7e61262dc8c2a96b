/** Run-time checks of option objects, so that a misspelt field is never silently ignored. */

import { ValueError } from '../base/value-error.ts';
import { shapeOf } from './options.ts';

/** Maps each field to its type, to its allowed values, or to null if it is checked elsewhere. */
export type Fields = Readonly<
  Record<
    string,
    | 'a boolean'
    | 'a number'
    | 'a string'
    | 'a function'
    | 'an object'
    | 'an array'
    | readonly string[]
    | null
  >
>;

/** Throws a `ValueError` unless `given` is an object with only these fields. */
export function checkFields(what: string, given: object, fields: Fields): void {
  if (shapeOf(given) !== 'an object') {
    throw new ValueError(`${what} needs an object, not ${shapeOf(given)}`);
  }
  for (const [name, value] of Object.entries(given)) {
    if (!Object.hasOwn(fields, name)) {
      throw new ValueError(`${what} has no option ${name}, only ${Object.keys(fields).join(', ')}`);
    }
    const wanted = fields[name] ?? null;
    if (value === undefined || wanted === null || wanted === shapeOf(value)) continue;
    if (typeof wanted === 'string') {
      throw new ValueError(`option ${name} must be ${wanted}, not ${shapeOf(value)}`);
    }
    if (wanted.includes(value)) continue;
    const given = typeof value === 'number' ? `the number ${value}` : String(value);
    throw new ValueError(`option ${name} must be one of ${wanted.join(', ')}, not ${given}`);
  }
}
