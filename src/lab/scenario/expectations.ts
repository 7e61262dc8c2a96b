/**
 * Defines a scenario's expectations. An expectation that the lab could not observe never passes.
 */

import type { Topic } from '../config/settings-table.ts';
import { type ClientKind, type LabRecord, seconds } from '../observe/record.ts';
import { isUnknown, type Unknown, type Verdict } from '../observe/verdict.ts';

export interface Finding {
  readonly status: 'passed' | 'failed' | 'unknown';
  /** What the lab saw, or why it saw nothing. */
  readonly observed: string;
}

export interface Expectation {
  /** The expectation's syntax in a scenario: its name, and `<time>` if it takes a time limit. */
  readonly use: string;
  readonly topic: Topic;
  readonly check: (verdict: Verdict, record: LabRecord, limitMs: number) => Finding;
}

function finding<T>(value: T | Unknown, check: (value: T) => [holds: boolean, string]): Finding {
  if (isUnknown(value)) return { status: 'unknown', observed: value.unknown };
  const [holds, observed] = check(value);
  return { status: holds ? 'passed' : 'failed', observed };
}

/** The primaries in order of time, including any that acknowledged nothing. */
function primariesOf({ writers, primary }: Verdict, { roles }: LabRecord): string[] | Unknown {
  const seen = roles.filter(({ role }) => role === 'primary').map(({ node }) => node);
  if (new Set(seen).size > 1) return [...new Set(seen)];
  if (isUnknown(writers)) return writers;
  return isUnknown(primary) ? primary : [...new Set([...seen, ...writers, primary])];
}

export const EXPECTATIONS: readonly Expectation[] = [
  {
    use: 'no-lost-writes',
    topic: 'durability',
    check: ({ lost, writes, primary }) =>
      finding(lost, ({ length }) => [
        length === 0,
        `${length} of ${writes.acknowledged} acknowledged rows are missing from ${primary}`,
      ]),
  },
  {
    use: 'one-primary',
    topic: 'primaries',
    check: ({ splitBrain, writes }) =>
      finding(writes.acknowledged > 0 ? splitBrain : NO_WRITES, ({ ms, nodes }) =>
        nodes.length === 0
          ? [true, 'no two nodes took writes at the same time']
          : [false, `${nodes.join(' and ')} took writes at the same time for ${seconds(ms)}`],
      ),
  },
  {
    use: 'unavailable-at-most <time>',
    topic: 'availability',
    check: (verdict, _, limitMs) =>
      withinLimit(verdict, verdict.unavailableMs, limitMs, 'no node took writes for'),
  },
  {
    use: 'stall-at-most <time>',
    topic: 'availability',
    check: (verdict, _, limitMs) =>
      withinLimit(verdict, verdict.longestStallMs, limitMs, 'the longest stall was'),
  },
  {
    use: 'same-leader',
    topic: 'leader',
    check: (verdict, record) =>
      finding(primariesOf(verdict, record), (nodes) =>
        nodes.length === 1
          ? [true, `${nodes[0]} was the only primary`]
          : [false, `the primary was ${nodes.join(', then ')}`],
      ),
  },
  {
    use: 'new-leader',
    topic: 'leader',
    check({ primary }, { roles }) {
      const first = roles.find(({ role }) => role === 'primary')?.node;
      return finding(first === undefined ? NO_WRITES : primary, (last) => [
        last !== first,
        `the primary was ${first} at the start and ${last} at the end`,
      ]);
    },
  },
  {
    use: 'replicas-rejoin',
    topic: 'rejoin',
    check: ({ notRejoined, rejoinProblems, primary }) =>
      finding(notRejoined, (nodes) =>
        nodes.length === 0
          ? [true, `all other nodes replicate from ${primary}`]
          : [
              false,
              [`not replicating from ${primary}: ${nodes.join(', ')}`, ...rejoinProblems].join(
                '; ',
              ),
            ],
      ),
  },
];

/** Returns a copy of `expectation` that checks the writes of the client `kind`. */
export function forClient(expectation: Expectation, kind: ClientKind): Expectation {
  const check: Expectation['check'] = ({ clients }, record, limitMs) => {
    const own = clients?.[kind];
    if (own === undefined) return { status: 'unknown', observed: `no ${kind} client ran` };
    return expectation.check(own, record, limitMs);
  };
  return { ...expectation, check };
}

const NO_WRITES: Unknown = { unknown: 'no write was acknowledged' };

/** Compares a time with its limit. An ongoing outage cannot pass, as its length is unknown. */
function withinLimit(
  { isWritable }: Verdict,
  measured: number | Unknown,
  limitMs: number,
  label: string,
): Finding {
  const result = finding(measured, (ms) => [ms <= limitMs, `${label} ${seconds(ms)}`]);
  if (result.status !== 'passed' || isWritable === true) return result;
  return { status: 'unknown', observed: `${result.observed}, and writes had not resumed` };
}
