// Where the tests of 50064bc and eefdbee expect different things: reworded messages, and a flag
// that `dev` came to accept. eefdbee holds, and CHANGELOG.md gives the upgrade step. The tests of
// 50064bc get eefdbee's text, and must then pass like any other.

/** For each file, the text in 50064bc and the text in eefdbee. */
export const CONTRADICTIONS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'src/client/client.test.ts': {
    'read before you repeat it': 'may or may not have been applied',
    'name a key, all below': 'expected a key, { prefix }',
    'ends with its lease': 'no ttl option',
    'option lease is': 'option lease must be',
  },
  'test/disk-faults.test.ts': {
    'not by dely': 'has no option dely',
    [`a disk fails with 'ENOSPC' or 'EIO', not "EPERM"`]:
      'option error must be one of ENOSPC, EIO, not EPERM',
  },
  'test/e2e/dev.test.ts': { '--name=m1': '--no-such-flag' },
  'test/embed-cluster.test.ts': {
    'm4 is no member of the cluster: there are': 'unknown member m4: the cluster has',
    'a share from 0 to 1': 'must be from 0 to 1',
  },
  'test/embed.test.ts': {
    'it is called listenClientU/': 'did you mean listenClientU/',
    'it is called listenClientUrls$': 'did you mean listenClientUrls\\?$',
    'putt is no method': 'unknown method putt',
  },
  'test/support/client-stories.ts': {
    'ask for a new one with': 'grant a new one with',
  },
};
