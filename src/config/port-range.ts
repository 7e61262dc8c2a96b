/** Parses a port range for the test kit and its commands. */

import { ValueError } from '../base/value-error.ts';

export function parsePortRange(text: string): readonly [first: number, last: number] {
  const [first = 0, last = 0] = /^(\d+)-(\d+)$/.exec(text)?.slice(1).map(Number) ?? [];
  if (first >= 1 && first <= last && last <= 65_535) return [first, last];
  throw new ValueError(`ports must be a range such as 23790-23839, not ${text}`);
}
