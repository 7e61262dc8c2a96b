import { expect, it } from 'vitest';
import { clusterVersionRow } from '../../base/buckets.ts';
import type { Entry } from '../../raft/messages.ts';
import { encodeV2ClusterVersion } from '../../replica/apply/entry.ts';
import type { GetRow } from '../../replica/apply/position.ts';
import { oldestRelease } from './oldest-release.ts';

it.each([
  ['3.4', '3.4.0', []],
  ['3.7', '3.4.0', ['3.7.0']],
  ['3.7', '3.7.0', ['3.6.0']],
  ['3.5', '3.0.0', ['3.5.0']],
  ['3.7', '3.0.0', []],
  ['3.7', '', []],
])(
  'the oldest etcd release that can open the data is %s for cluster version %j and unapplied versions %j',
  (oldest, stored, unapplied) => {
    const get: GetRow = (key) => (key === clusterVersionRow ? Buffer.from(stored) : null);
    const entries = unapplied.map(
      (version): Entry => ({
        type: 'normal',
        term: 1,
        index: 1,
        data: encodeV2ClusterVersion(1n, version),
      }),
    );
    expect(oldestRelease(get, entries)).toBe(oldest);
  },
);
