/** Judges the parameters that decide durability, whether a file or a running node gives them. */

import { fails, type Reading } from '../classes.ts';

export const DURABILITY_PARAMETERS = ['synchronous_commit', 'fsync', 'full_page_writes'];

const LOST = 'no-lost-writes';

export const isOff = (value: unknown): boolean => /^(off?|false|no|0)$/i.test(String(value));

/**
 * Yields the faults of a node in either role. A replica's values count too, because Patroni
 * replaces them only after it has begun to promote the node.
 */
export function* durabilityFaults(settingOf: (name: string) => unknown): Generator<Reading> {
  const commit = settingOf('synchronous_commit');
  if (isOff(commit)) {
    const text =
      'With synchronous_commit off, a crash of PostgreSQL loses the commits that it has not ' +
      'yet written. One run shows that only by chance.';
    yield fails('synchronous-commit', { 'postgres-crash': [LOST] }, text);
  }
  for (const name of ['fsync', 'full_page_writes'].filter((one) => isOff(settingOf(one)))) {
    const text = `With ${name} off, a power cut can lose commits and corrupt the database.`;
    yield fails('power-cut', { 'power-cut': [LOST, 'replicas-rejoin'] }, text);
  }
  if (/^remote_write$/i.test(String(commit))) {
    const text = 'With remote_write, a standby that loses power can lose commits, and be promoted.';
    yield fails('power-cut', { 'standby-then-primary': [LOST] }, text);
  }
}
