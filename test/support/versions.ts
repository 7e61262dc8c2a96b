// Orders versions by their numbers, so that 0.10.0 comes after 0.9.0.
import { must } from '../../src/base/assert.ts';

/** The result is negative if `a` is older. Both may have the same text before the version. */
export function compareVersions(a: string, b: string): number {
  return a.localeCompare(b, 'en', { numeric: true });
}

/** Looks up a version in a table whose rows, oldest first, each hold until the next one. */
export function asOf<T>(version: string, table: Readonly<Record<string, T>>): T {
  const row = Object.entries(table).findLast(([since]) => compareVersions(since, version) <= 0);
  return must(row, `the table covers ${version}`)[1];
}
