// The tests of releases that may fail, and why. An entry that no longer fails is an error.
import type { Result } from './project.ts';

export interface Exception {
  readonly commit: string;
  /** The wrong result that was corrected, or the later release that holds instead. */
  readonly reason: string;
  /** For each test, a part of its name and a part of its failure. */
  readonly tests: Readonly<Record<string, string>>;
}

export const EXCEPTIONS: readonly Exception[] = [
  {
    commit: '50064bc',
    reason: 'It refused options that bc62f5b accepted. eefdbee accepts them again.',
    tests: {
      '{"memory":true,"dataDir":"nowhere"} is refused': 'to be an instance of ValueError',
      '{"memory":false} is refused': 'to be an instance of ValueError',
      '{"walDir":"nowhere"} is refused': 'to be an instance of ValueError',
    },
  },
  {
    commit: '50064bc',
    reason: 'eefdbee reworded these messages. Its version of each test has the same other checks.',
    tests: {
      'is refused when it is none': `including 'not by dely' but got`,
      'goes on without its leader': `including 'm4 is no member of the cluster`,
      'cut one direction': `including 'a share from 0 to 1' but got`,
      '{"listen-client-urls":[]} is refused': 'to match /^unknown option',
      '{"listenClientUrl":[]} is refused': 'to match /^unknown option',
      'are as many as were asked for': `including 'putt is no method' but got`,
      "has etcd's code and text": `to contain 'ask for a new one`,
      'does not repeat a write whose answer was lost': `to contain 'read before you repeat it'`,
      'refuses an unknown range': `including 'name a key, all below' but got`,
      'refuses a time to live': `including 'ends with its lease' but got`,
      'refuses a lease by number': `including 'option lease is' but got`,
    },
  },
];

/** The failures that no exception allows, and the exceptions that match no failure. */
export function breaks(results: readonly Result[], exceptions: readonly Exception[]): string[] {
  if (results.length === 0) return ['nothing ran'];
  const failed = new Set(results.filter(({ failure }) => failure !== null));
  const unused: string[] = [];
  for (const [test, text] of exceptions.flatMap(({ tests }) => Object.entries(tests))) {
    const match = [...failed].find(
      ({ name, failure }) => name.includes(test) && failure?.includes(text),
    );
    if (match === undefined) unused.push(`the exception for "${test}" matches no failure`);
    else failed.delete(match);
  }
  return [...[...failed].map(({ name, failure }) => `${name}: ${failure}`), ...unused];
}
