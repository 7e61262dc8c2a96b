/** Watches without a token, which the proxy shares, beyond its size thresholds. */

import { expect, it, onTestFinished, vi } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';
import { startProxy } from '../../../test/support/proxies.ts';
import { eventually } from '../../../test/support/until.ts';
import { type SeenWatch, watchOverGrpc } from '../../../test/support/watch-streams.ts';
import { limits } from '../../base/limits.ts';
import { op } from '../../index.ts';
import { WatchGroups } from './watch-groups.ts';

const [REVISIONS, KEYS] = [12, 9];
const ALL = { from: 'k/', to: 'k0', prevKv: true };

it.each([
  ['fit into one chunk', { proxyChunkBytesMax: 1_000_000 }],
  ['take several chunks and turns', { proxyChunkBytesMax: 1000, txnEventsMax: 4 }],
])('prompt, late and detached watchers get the same events if responses %s', async (_, sizes) => {
  const before = { ...limits };
  const buffers = {
    streamBufferedBytesMax: 1000,
    proxyBacklogBytesMax: 2000,
    watchStallMs: 60_000,
  };
  Object.assign(limits, buffers, sizes);
  onTestFinished(() => void Object.assign(limits, before));
  const detach = vi.spyOn(WatchGroups.prototype, 'detach');
  onTestFinished(() => detach.mockRestore());
  await using etcd = await startEtcd();
  await using proxy = await startProxy(
    'grpc-proxy',
    `--endpoints=${etcd.clientUrls}`,
    '--namespace=app/',
  );
  const write = (round: number) => {
    const puts = Array.from({ length: KEYS }, (_, i) =>
      op.put(`app/k/${i}`, `${round}`.padEnd(40 * i)),
    );
    return etcd.client
      .txn()
      .do(...puts)
      .commit();
  };
  const watch = (options: object) =>
    watchOverGrpc(proxy.url, { ...ALL, startRevision: 2, ...options });

  const [prompt, paused] = [await watch({ fragment: true }), await watch({})];
  const future = await watch({ startRevision: 7 });
  paused.pause();
  for (let round = 0; round < REVISIONS; round++) await write(round);
  await eventually(() => detach.mock.calls.length > 0);
  const [old, older] = [
    await watch({ startRevision: 9 }),
    await watch({ startRevision: 4, fragment: true }),
  ];
  paused.resume();
  await write(REVISIONS);

  const expected = Array.from({ length: (REVISIONS + 1) * KEYS }, (_, n) => {
    const [round, i] = [Math.floor(n / KEYS), n % KEYS];
    const previous = round === 0 ? null : `${round - 1}`.padEnd(40 * i);
    return { revision: round + 2, key: `k/${i}`, value: `${round}`.padEnd(40 * i), previous };
  });
  const starts = new Map<SeenWatch, number>([
    [prompt, 2],
    [paused, 2],
    [future, 7],
    [old, 9],
    [older, 4],
  ]);
  for (const [seen, start] of starts) {
    await eventually(() => seen.events.at(-1)?.revision === REVISIONS + 2 || seen.ended !== null);
    expect(seen.events).toEqual(expected.filter(({ revision }) => revision >= start));
  }
  expect([prompt.fragments > 0, paused.fragments]).toEqual(['txnEventsMax' in sizes, 0]);
});
