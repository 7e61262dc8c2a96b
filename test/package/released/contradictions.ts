// Where the tests of two releases expect different things. The later release holds: the tests of the
// earlier one get its text, and must then pass like any other.

/** For each file, the text in the earlier release and the text in the later one. */
type Replacements = Readonly<Record<string, Readonly<Record<string, string>>>>;

/**
 * 0.3.0 reworded messages of 0.2.0, and its `dev` came to accept a flag. CHANGELOG.md gives the
 * upgrade step.
 */
const IN_0_3: Replacements = {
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

/**
 * With `behaveAs: '3.7'`, 0.6.0 sent exactly every fourth watch event before the response to its
 * write. etcd has no such pattern, so since 0.7.0 the order depends on a seed. Its test fixes the
 * seed, and expects both orders among 80 writes.
 */
const IN_0_7: Replacements = {
  'test/kit/behave-as.medium.test.ts': {
    [`{ behaveAs, time });\n      const watch = etcd.client.watch('k');`]: `{ behaveAs, time, orderSeed: 1 });\n      const watch = etcd.client.watch('k');`,
    'i < 8; i++) {\n        const event': 'i < 80; i++) {\n        const event',
    [`[...firsts]).toEqual(behaveAs === '3.7' ? ['response', 'event']`]: `[...firsts].sort()).toEqual(behaveAs === '3.7' ? ['event', 'response']`,
  },
};

/** By the version of the earlier release. */
export const CONTRADICTIONS: Readonly<Record<string, Replacements>> = {
  '0.2.0': IN_0_3,
  '0.6.0': IN_0_7,
};
