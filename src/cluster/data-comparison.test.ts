import { describe, expect, it } from 'vitest';
import { crc32c } from '../base/crc32c.ts';
import { errors } from '../base/errors.ts';
import type { MemberId } from '../base/types.ts';
import { EMPTY_HASH } from '../mvcc/hash.ts';
import { Comparison, type ComparisonDeps, opposingQuorum } from './data-comparison.ts';

/** A member's history has one letter for each write. A read first applies the `pending` ones. */
interface Store {
  writes: string;
  pending?: string;
  version?: string;
  clusterId?: bigint;
  compactRevision?: number;
  isLearner?: boolean;
  memberId?: bigint;
  members?: readonly never[];
}

function hashOf({ writes, compactRevision = -1 }: Store, at: number) {
  const revision = writes.length + 1;
  const hashRevision = at || revision;
  if (hashRevision > revision) return errors.futureRev;
  const hash = crc32c(Buffer.from(writes.slice(0, hashRevision - 1)), EMPTY_HASH);
  return { revision, hashRevision, hash, compactRevision };
}

/** The first store is the local one, and the second is the leader's. */
async function compare(stores: readonly Store[], overrides = {}, local = {}) {
  const at = (url: string) => stores[Number(url)] as Store;
  const own = at('0');
  const read = async (store: Store) =>
    Object.assign(store, { writes: store.writes + (store.pending ?? ''), pending: '' });
  const members = stores.map((one, i) => ({
    ...one,
    id: BigInt(i) as MemberId,
    peerUrls: [`${i}`],
  }));
  const deps = {
    clock: { monotonic: () => 0 },
    replica: {
      ...{ memberId: 0n, clusterId: 1n, lead: 1n, term: 2 },
      view: () => ({ store: hashOf(own, 0), members: { list: () => members } }),
      hashKv: async (revision: number) => hashOf(own, revision),
      readBarrier: () => read(own),
      ...local,
    },
    peers: {
      members: async (url: string) => ({ clusterId: 1n, members, ...at(url) }),
      version: async (url: string) => ({ server: at(url).version ?? '3.7.5' }),
      downgradeEnabled: (url: string) => (at(url).version ? Promise.reject('404') : read(at(url))),
      leaseTimeToLive: (url: string) => read(at(url)),
      async hashKv(url: string, revision: number) {
        const hash = hashOf(at(url), revision);
        if (hash instanceof Error) throw hash;
        return hash;
      },
      ...overrides,
    },
  } as unknown as ComparisonDeps;
  const comparison = new Comparison(deps, own.writes.length + 1);
  const findings = await Promise.all(members.slice(1).map((peer) => comparison.with(peer, true)));
  const results = findings.map(({ result }) => result);
  return { results, quorum: await opposingQuorum(deps, findings) };
}

const HISTORIES = ['', 'a', 'b', 'aa', 'ab', 'aab'];
/** Each way to have applied a part of the history. */
const lags = (all: string): Store[] =>
  [...`${all}.`].map((_, n) => ({ writes: all.slice(0, n), pending: all.slice(n) }));

describe.each([undefined, '3.4.23'])('comparing data with peers of version %s', (version) => {
  const peer = (store: Store): Store => ({ ...store, ...(version && { version }) });

  it('does not report replication lag as a data difference', async () => {
    for (const own of lags('aab')) {
      for (const other of lags('aab')) {
        const { results, quorum } = await compare([{ ...own }, peer(other), peer(other)]);
        expect([results.includes('different'), quorum]).toEqual([false, null]);
      }
    }
  });

  it("finds a member's data divergent only if both peers agree on a different history", async () => {
    for (const [a, b, c] of HISTORIES.flatMap((x) =>
      HISTORIES.flatMap((y) => HISTORIES.map((z) => [x, y, z] as const)),
    )) {
      const found = await compare([{ writes: a }, peer({ writes: b }), peer({ writes: c })]);
      expect(found.quorum, `${[a, b, c]}`).toEqual(a !== b && b === c ? [1n, 2n] : null);
      expect(found.results.map((result) => result === 'same')).toEqual([a === b, a === c]);
    }
  });
});

it.each<[string, Store, Store, string]>([
  [
    'a common beginning, while writes hide the gap',
    { writes: 'a', pending: 'xy' },
    { writes: 'ab' },
    'unknown',
  ],
  ['a compaction to 0', { writes: 'ab' }, { writes: 'ab', compactRevision: 0 }, 'unknown'],
  ['a URL that leads back to it', { writes: 'a' }, { writes: 'a', memberId: 0n }, 'unreachable'],
  ['a member of another cluster', { writes: 'a' }, { writes: 'b', clusterId: 2n }, 'unreachable'],
])('a data comparison with a peer is inconclusive given %s', async (_, own, other, result) => {
  expect((await compare([own, other])).results).toEqual([result]);
});

it('a data comparison draws no conclusion from the stored hash of a compaction at revision 0', async () => {
  const hashKv = async (_: string, revision: number) => {
    if (revision > 0) throw errors.futureRev;
    return { revision: 2, hash: EMPTY_HASH, compactRevision: -1 };
  };
  expect((await compare([{ writes: 'a' }, { writes: 'a' }], { hashKv })).results).toEqual([
    'unknown',
  ]);
});

it.each([
  ['has no leader', { lead: null }],
  ['cannot confirm that it is current', { readBarrier: () => Promise.reject(errors.timeout) }],
])('equal or longer histories prove nothing to a member that %s', async (_, local) => {
  const stores = [{ writes: 'a' }, { writes: 'a' }, { writes: 'ab' }];
  expect((await compare(stores, {}, local)).results).toEqual(['unknown', 'unknown']);
});

it('a data comparison does not count a learner towards a quorum', async () => {
  const stores = [{ writes: 'a' }, { writes: 'b' }, { writes: 'b', isLearner: true }];
  expect(await compare(stores)).toEqual({ results: ['different', 'different'], quorum: null });
});

it.each([
  [2, 3],
  [3, 2],
])(
  "a data comparison reports a difference if the local compact revision is %d and the peers' is %d",
  async (own, other) => {
    const stores = [own, other, other].map((compactRevision) => ({
      writes: 'ab',
      compactRevision,
    }));
    expect((await compare(stores)).quorum).toEqual([1n, 2n]);
  },
);

it('in a data comparison, a sole voter overrules a learner only if it lists the learner as a member', async () => {
  const learner = { writes: 'a', isLearner: true };
  expect((await compare([learner, { writes: '' }])).quorum).toEqual([1n]);
  expect((await compare([learner, { writes: '', members: [] }])).quorum).toBeNull();
});

it('a data comparison counts a peer once if it responds at the addresses of two members', async () => {
  const odd = { writes: 'b', memberId: 1n };
  const results = ['different', 'unreachable'];
  expect(await compare([{ writes: 'a' }, odd, odd])).toEqual({ results, quorum: null });
});

it('a data comparison counts a peer towards the quorum even if it responds with an unknown member ID', async () => {
  const stores = [{ writes: 'a' }, { writes: 'b', memberId: 1n }, { writes: 'b', memberId: 9n }];
  expect((await compare(stores)).quorum).toEqual([1n, 2n]);
});
