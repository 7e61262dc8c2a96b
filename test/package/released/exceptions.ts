// The tests of releases that must fail, and why. An entry that no longer fails is an error.
import type { Result } from './project.ts';

export interface Exception {
  readonly version: string;
  /** The wrong result that was corrected. */
  readonly reason: string;
  /** For each test, a part of its name and a part of its failure. */
  readonly tests: Readonly<Record<string, string>>;
}

export const EXCEPTIONS: readonly Exception[] = [
  {
    version: '0.2.0',
    reason: 'It refused options that 0.1.0 accepted. 0.3.0 accepts them again.',
    tests: {
      '{"memory":true,"dataDir":"nowhere"} is refused': 'to be an instance of ValueError',
      '{"memory":false} is refused': 'to be an instance of ValueError',
      '{"walDir":"nowhere"} is refused': 'to be an instance of ValueError',
    },
  },
  {
    version: '0.4.0',
    reason: 'A backup lost all v2 keys without a warning. `--skip-v2` still restores without them.',
    tests: { 'leaves them out of a snapshot file': 'expected undefined to be 100' },
  },
  {
    version: '0.8.0',
    reason: "The server's log stood between the calls and the assertion. It now comes first.",
    tests: {
      'clusterTest > works in node-test': 'ETCD_NODE_ORDER_SEED=7',
      'clusterTest > works in jest': 'ETCD_NODE_ORDER_SEED=7',
      'clusterTest > works in vitest': 'ETCD_NODE_ORDER_SEED=7',
    },
  },
];

/** The failures that no exception allows, and the exceptions that match no failure. */
export function breaks(results: readonly Result[], exceptions: readonly Exception[]): string[] {
  if (results.length === 0) return ['nothing ran'];
  const failed = new Set(results.filter(({ failure }) => failure !== null));
  const unused: string[] = [];
  for (const { tests } of exceptions) {
    for (const [test, text] of Object.entries(tests)) {
      const match = [...failed].find(
        ({ name, failure }) => name.includes(test) && failure?.includes(text),
      );
      if (match !== undefined) failed.delete(match);
      else unused.push(`the exception for "${test}" matches no failure`);
    }
  }
  return [...[...failed].map(({ name, failure }) => `${name}: ${failure}`), ...unused];
}
