/**
 * The orders that `behaveAs: '3.7'` varies, and those that it must keep. Programs with other clients
 * are compared with Go's etcd in `test/kit/go-programs.slow.test.ts`.
 */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { type Etcd, op, startCluster, startEtcd } from '../../src/index.ts';
import { startLogged } from '../../src/kit/embed/fixture.ts';
import { post } from '../support/post.ts';
import { gatewayWatch } from './services.ts';

const AS_ETCD = { behaveAs: '3.7', orderSeed: 1 } as const;
const upTo = (count: number): number[] => [...Array(count).keys()];

interface WatchResponse {
  readonly watch_id?: string;
  readonly compact_revision?: string;
  readonly events?: readonly { readonly kv: { readonly mod_revision: string } }[];
}

/** Creates watches on one stream of the gateway. The result reads the next response. */
async function watch(etcd: Etcd, key: string, ...options: object[]) {
  const body = options
    .map((more) => JSON.stringify({ create_request: { key: btoa(key), ...more } }))
    .join('\n');
  const response = await post(etcd, 'watch', body);
  const reader = (response.body as ReadableStream).pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  const next = async (): Promise<WatchResponse> => {
    while (!text.includes('\n')) text += (await reader.read()).value ?? '\n';
    const line = text.slice(0, text.indexOf('\n'));
    text = text.slice(line.length + 1);
    return JSON.parse(line).result;
  };
  for (const _ of options) expect(await next()).toMatchObject({ created: true });
  return next;
}

/** The revisions in each response, until `count` events have come. */
async function batchesOf(next: () => Promise<WatchResponse>, count: number): Promise<number[][]> {
  const batches: number[][] = [];
  for (let seen = 0; seen < count; seen += batches.at(-1)?.length ?? 0) {
    batches.push(((await next()).events ?? []).map(({ kv }) => Number(kv.mod_revision)));
  }
  return batches;
}

/** Whether `round` has more than one result. */
async function varies(round: (key: string) => Promise<unknown>): Promise<boolean> {
  const first = String(await round('first'));
  for (const i of upTo(40)) if (String(await round(`k${i}`)) !== first) return true;
  return false;
}

const ROUNDS: Record<string, (etcd: Etcd, key: string) => Promise<unknown>> = {
  async 'concurrent writes'({ client }, key) {
    await Promise.all([client.delete(key), client.put(key, 'new')]);
    return client.get(key);
  },
  async 'a read and a later write'({ client }, key) {
    return (await Promise.all([client.get(key, { serializable: true }), client.put(key, 'x')]))[0];
  },
  async 'responses and their revisions'({ client }, key) {
    const seen: number[] = [];
    await Promise.all(upTo(8).map(async () => seen.push((await client.put(key, 'x')).revision)));
    return seen.at(-1) === Math.max(...seen);
  },
  async 'the watches of a stream'(etcd, key) {
    const next = await watch(etcd, key, {}, {});
    await etcd.client.put(key, 'x');
    return (await next()).watch_id;
  },
  async 'the keys of a lease'({ client }) {
    const { id } = await client.rpc.leaseGrant({ ttl: 600 });
    for (const key of 'abc') await client.put(key, '', { lease: id });
    return (await client.rpc.leaseTimeToLive({ id, keys: true })).keys;
  },
  async alarms({ client }) {
    for (const memberId of [1n, 2n]) await client.rpc.alarm({ action: 1, alarm: 1, memberId });
    return (await client.rpc.alarm({})).alarms.map(({ memberId }) => memberId);
  },
  async 'progress notifications'(etcd, key) {
    const next = await watch(etcd, key, { progress_notify: true }, { progress_notify: true });
    await etcd.advance('6s');
    return (await next()).watch_id;
  },
  'leases that expire together': (etcd, key) => firstToExpire(etcd, key, [2, 2], '3s'),
};

async function firstToExpire(etcd: Etcd, prefix: string, ttls: number[], duration: string) {
  for (const [i, ttl] of ttls.entries()) {
    const { id } = await etcd.client.rpc.leaseGrant({ ttl });
    await etcd.client.put(`${prefix}/${i}`, '', { lease: id });
  }
  const { revision } = await etcd.client.put('mark', '');
  await etcd.advance(duration);
  return Object.keys(await etcd.diff(revision, revision + 1))[0]?.at(-1);
}

describe.each(['etcd-node', '3.7'] as const)('with behaveAs %s', (behaveAs) => {
  const options = { ...AS_ETCD, behaveAs, time: 'manual' } as const;
  const isEtcd = behaveAs === '3.7';

  it.each(Object.entries(ROUNDS))(
    `the order of %s ${isEtcd ? 'varies' : 'is fixed'}`,
    async (_, round) => {
      await using etcd = await startEtcd({ ...options, watchProgressNotifyInterval: '5s' });
      await etcd.client.get('connect');
      expect(await varies((key) => round(etcd, key))).toBe(isEtcd);
    },
  );
});

describe.each(['real', 'manual'] as const)('with behaveAs 3.7 in %s time', (time) => {
  const options = { ...AS_ETCD, time };

  it('a watch from a past revision can get old and new events in one response', async () => {
    await using etcd = await startEtcd(options);
    const sizes: unknown[] = [];
    for (let i = 0; i < 40 && !sizes.includes(2); i++) {
      const { revision } = await etcd.client.put('k', '1');
      const next = await watch(etcd, 'k', { start_revision: revision });
      await etcd.client.put('k', '2');
      sizes.push((await next()).events?.length);
    }
    expect(sizes).toContain(2);
  });

  it('a compaction can cancel a watch that is catching up, but not a synced watch', async () => {
    await using etcd = await startEtcd(options);
    let compacted: string | undefined;
    for (let i = 0; i < 40 && compacted === undefined; i++) {
      const { revision } = await etcd.client.put('k', '1');
      const current = await watch(etcd, 'k', { start_revision: revision + 1 });
      const past = await watch(etcd, 'k', { start_revision: revision });
      for (const value of '23') await etcd.client.put('k', value);
      await etcd.client.rpc.compact({ revision: revision + 2 });
      expect(await batchesOf(current, 2)).toEqual([[revision + 1], [revision + 2]]);
      compacted = (await past()).compact_revision;
    }
    expect(compacted).toBeDefined();
  });

  it('synced watches get one whole revision per response, in revision order across their stream', async () => {
    await using etcd = await startEtcd(options);
    const next = await watch(etcd, 'a', { range_end: btoa('c') }, { range_end: btoa('d') });
    const write = () => etcd.client.txn().do(op.put('a', ''), op.put('b', '')).commit();
    await Promise.all(upTo(50).map(write));
    const expected = upTo(100).map((i) => Array(2).fill(2 + Math.floor(i / 2)));
    expect(await batchesOf(next, 200)).toEqual(expected);
  });

  it('a watch receives every event of a burst of 200 writes in order', async () => {
    await using etcd = await startEtcd(options);
    const next = await watch(etcd, 'k', {});
    const hold = etcd.hold({ method: 'put', times: 200 });
    const writes = Promise.all(upTo(200).map(() => etcd.client.put('k', '')));
    await expect.poll(() => hold.hits).toBe(200);
    hold.release();
    const revisions = upTo(200).map((i) => i + 2);
    // Released calls keep their order.
    expect((await writes).map(({ revision }) => revision)).toEqual(revisions);
    const batches = await batchesOf(next, 200);
    expect(batches.flat()).toEqual(revisions);
    // In real time, the applying of the burst may be split by its time limit.
    if (time === 'manual') expect(batches.length).toBe(130);
  });

  it("a follower's serializable reads can be stale, but its linearizable reads never are", async () => {
    await using cluster = await startCluster(3, options);
    const leader = await cluster.leader();
    const { client } = cluster.member(cluster.names.find((name) => name !== leader.name) ?? '');
    let stale = 0;
    for (let i = 0; i < 50 || (i < 1000 && stale === 0); i++) {
      await leader.client.put('k', `${i}`);
      if ((await client.get('k', { serializable: true })) !== `${i}`) stale++;
      await leader.client.put('other', `${i}`);
      expect(await client.get('other')).toBe(`${i}`);
    }
    expect(stale).toBeGreaterThan(0);
  });

  it('a member that stops sends the events of acknowledged writes', async () => {
    for (const orderSeed of upTo(10)) {
      await using etcd = await startEtcd({ ...options, orderSeed, downtime: 0 });
      const next = await watch(etcd, 'k', {});
      await etcd.client.put('k', '');
      await etcd.stop();
      expect(await batchesOf(next, 1)).toEqual([[2]]);
    }
  });
});

it('a lease expires within half a second after its TTL, and before leases with longer TTLs', async () => {
  for (const orderSeed of upTo(8)) {
    await using etcd = await startEtcd({ ...AS_ETCD, orderSeed, time: 'manual' });
    await etcd.client.put('k', '', { lease: (await etcd.client.rpc.leaseGrant({ ttl: 5 })).id });
    await etcd.advance(4999);
    expect(await etcd.client.get('k')).toBe('');
    await etcd.advance(501);
    expect(await etcd.client.get('k')).toBeNull();
    expect(await firstToExpire(etcd, 'k', [3, 2], '1h')).toBe('1');
  }
});

it.each([
  ['3.7', 1000, false],
  ['3.7', 3000, true],
  ['3.7', 300_000, true],
  ['etcd-node', 3000, false],
] as const)(
  'A54: as %s, after an event with a value of %i bytes the newline is a chunk of its own: %s',
  async (behaveAs, bytes, isApart) => {
    await using etcd = await startEtcd({ behaveAs });
    using watch = await gatewayWatch(etcd, 'k');
    await etcd.client.put('k', 'x'.repeat(bytes));
    await expect.poll(() => watch.chunks().join('').split('\n')).toHaveLength(3);
    const [, event = '', ...rest] = watch.chunks();
    expect(atob(JSON.parse(event).result.events[0].kv.value)).toHaveLength(bytes);
    expect(rest).toEqual(isApart ? ['\n'] : []);
  },
);

describe('the orderSeed that randomizes the order of concurrent events', () => {
  async function choices(orderSeed: number) {
    await using etcd = await startEtcd({ ...AS_ETCD, orderSeed });
    const results: unknown[] = [];
    for (const _ of upTo(12)) results.push(await ROUNDS['the keys of a lease']?.(etcd, ''));
    return results;
  }

  it('reproduces the same order for the same value, and gives another order for another value', async () => {
    expect(await choices(5)).toEqual(await choices(5));
    expect(await choices(5)).not.toEqual(await choices(6));
  });

  it('is taken from the option or else ETCD_NODE_ORDER_SEED, and appears in the failure log', async () => {
    onTestFinished(() => void vi.unstubAllEnvs());
    vi.stubEnv('ETCD_NODE_ORDER_SEED', '42');
    const { etcd, logs } = await startLogged({ behaveAs: '3.7' });
    await using origin = etcd;
    await using fork = await etcd.fork();
    await using given = await startCluster(1, { behaveAs: '3.7', orderSeed: 0 });
    await using plain = await startEtcd({ behaveAs: 'etcd-node' });
    expect([origin, fork, given, plain].map((each) => each.orderSeed)).toEqual([42, 42, 0, null]);
    expect(logs()).toContain('ETCD_NODE_ORDER_SEED=42\n');
    vi.stubEnv('ETCD_NODE_ORDER_SEED', 'x');
    await expect(startEtcd()).rejects.toThrow('ETCD_NODE_ORDER_SEED must be a whole number');
    await expect(startEtcd({ orderSeed: -1 })).rejects.toThrow('orderSeed must be a whole number');
  });
});
