/** Compares the settings that a lab was given with those that it runs. */

import { isDeepStrictEqual } from 'node:util';

export interface ConfigChange {
  /** The setting's dotted path. Values are not reported, because they may be secrets. */
  readonly path: string;
  readonly kind: 'replaced' | 'left out' | 'default' | 'added' | 'ignored';
  readonly reason: string;
}

type Difference = Omit<ConfigChange, 'reason'>;

/** Masks a value inside a key: YAML reads `password:secret`, without a space, as one key. */
export const shownKey = (key: string): string => key.replace(/([:= ]).+/s, '$1***');

const entriesOf = (value: unknown) =>
  new Map(typeof value === 'object' && !Array.isArray(value) ? Object.entries(value ?? {}) : []);

/** Returns the settings that differ between `given` and `running`. Lists are compared whole. */
export function differencesOf(given: unknown, running: unknown, at: string[] = []): Difference[] {
  if (isDeepStrictEqual(given, running)) return [];
  const before = entriesOf(given);
  const after = entriesOf(running);
  const keys = [...new Set([...before.keys(), ...after.keys()])];
  if (keys.length > 0) {
    return keys.flatMap((key) => differencesOf(before.get(key), after.get(key), [...at, key]));
  }
  const path = at.map(shownKey).join('.');
  if (given === undefined) return [{ path, kind: 'added' }];
  return [{ path, kind: running === undefined ? 'left out' : 'replaced' }];
}

/**
 * Returns the differences that `changes` do not cover. A change covers its own path and the list
 * that contains it. It covers a section's keys only if the section was replaced or left out.
 */
export function unnamedDifferences(
  given: unknown,
  running: unknown,
  changes: readonly ConfigChange[],
): Difference[] {
  const names = ({ path, kind }: ConfigChange, other: string): boolean =>
    `${path}.`.startsWith(`${other}.`) || (kind !== 'added' && other.startsWith(`${path}.`));
  return differencesOf(given, running).filter(
    ({ path }) => !changes.some((one) => names(one, path)),
  );
}
