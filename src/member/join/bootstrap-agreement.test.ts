// Three initial members poll each other. Any sign of an existing cluster must prevent a second one.
import { expect, it } from 'vitest';
import type { ClusterId, MemberId } from '../../base/types.ts';
import { defaultDraft } from '../../config/flags.ts';
import { silentLog } from '../../log/log.ts';
import { seededRandom } from '../../platform/random.ts';
import { BootstrapAgreement } from './bootstrap-agreement.ts';
import { NotYet } from './rounds.ts';

const NAMES = ['m1', 'm2', 'm3'];
const EXISTING = 0xc1n as ClusterId;
const urlOf = (name: string) => `http://${name}:2380`;
const refuse = () => Promise.reject(new Error('refused'));

/** How the world differs for m1. */
interface Changes {
  /** The fields that differ in the greeting of m3, or null if m3 sends none. */
  readonly greeting?: object | null;
  readonly config?: object;
  readonly deps?: object;
  readonly elapsedMs?: number;
}

/** Returns each member's last decision: 'waits', 'joins', or the token of the new cluster. */
async function decide({ greeting = {}, config, deps, elapsedMs = 2000 }: Changes = {}) {
  let nowMs = 0;
  const stored = new Map<string, string>();
  const members = NAMES.map((name, i): BootstrapAgreement => {
    const isFirst = i === 0;
    const all = {
      config: {
        ...defaultDraft(),
        name,
        initialAdvertisePeerUrls: [urlOf(name)],
        initialCluster: NAMES.map((one) => `${one}=${urlOf(one)}`).join(),
        extJoin: ['http://etcd:2379'],
        ...(isFirst && config),
      },
      clock: { monotonic: () => nowMs, every: () => () => {} },
      log: silentLog(),
      signal: new AbortController().signal,
      random: seededRandom(i + 1),
      endpoints: { others: async () => [] },
      callers: { recent: () => [] },
      peers: { members: refuse },
      resolve: async (host: string) => host,
      store: async (token: string) => stored.set(name, token),
      async greetingAt(url: string) {
        const text = members[NAMES.map(urlOf).indexOf(url)]?.greeting ?? '';
        if (!isFirst || url !== urlOf('m3')) return text;
        return greeting === null ? refuse() : JSON.stringify({ ...JSON.parse(text), ...greeting });
      },
      ...(isFirst && deps),
    };
    return new BootstrapAgreement(all as never, null);
  });
  nowMs = elapsedMs;
  const decisions = NAMES.map(() => 'waits');
  for (let round = 0; round < 5; round++) {
    for (const [i, member] of members.entries()) {
      if (decisions[i] !== 'waits') continue;
      decisions[i] = await member.round().then(
        (start) => (start?.kind === 'new' ? start.clusterToken : 'joins'),
        (error) => (error instanceof NotYet ? 'waits' : error.message),
      );
    }
  }
  return { decisions, stored };
}

it('empty initial members bootstrap one cluster, with a token that all have stored', async () => {
  const { decisions, stored } = await decide();
  expect(new Set(decisions).size).toBe(1);
  expect(decisions).toEqual(NAMES.map((name) => `etcd-cluster/${stored.get(name)}`));
});

it.each<[string, Changes]>([
  ['another is down', { greeting: null }],
  ['another has different settings', { greeting: { settings: 'other' } }],
  ["another's URL leads to a third", { greeting: { name: 'm2' } }],
  ['another reaches only a clone of it', { greeting: { reaches: ['clone'] } }],
  ['another has stored no token', { greeting: { token: null } }],
  ['an existing cluster has had no time to dial it', { elapsedMs: 1999 }],
])('an initial member waits while %s', async (_, changes) => {
  expect((await decide(changes)).decisions[0]).toBe('waits');
});

const list = { clusterId: EXISTING, members: [{ id: 3n as MemberId, clientUrls: [] }] };
const endpoints = {
  others: async () => ['http://etcd:2379'],
  any: (url: string, use: (endpoint: string) => unknown) => use(url),
  identity: async () => list,
};

it.each<[string, Changes]>([
  ['another has data', { greeting: null, deps: { peers: { members: async () => list } } }],
  ['a cluster dials it', { deps: { callers: { recent: () => [{ clusterId: EXISTING }] } } }],
  ['an endpoint is in a cluster', { deps: { endpoints } }],
  [
    'it lists only itself, but has other endpoints',
    { config: { initialCluster: `m1=${urlOf('m1')}` } },
  ],
])('an initial member joins, and no other bootstraps, if %s', async (_, changes) => {
  expect((await decide(changes)).decisions).toEqual(['joins', 'waits', 'waits']);
});

it('no member bootstraps if one cannot store the token', async () => {
  const { decisions } = await decide({ deps: { store: refuse } });
  expect(decisions).toEqual(['refused', 'waits', 'waits']);
});
