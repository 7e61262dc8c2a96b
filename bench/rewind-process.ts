/** A process that times rewinds in a small and a large store: `rewind-process DIST SCALE`. */

import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Package from '../src/index.ts';
import { check, scaled } from './row.ts';
import { median } from './statistics.ts';

const [dist = '', scale] = process.argv.slice(2);
const api: typeof Package = await import(pathToFileURL(join(dist, 'index.mjs')).href);
const CHANGED = 10;
const REWINDS = 100;
const VALUE = 'v'.repeat(100);

async function storeOf(size: number) {
  const seed = Object.fromEntries(Array.from({ length: size }, (_, i) => [`key/${i}`, VALUE]));
  const etcd = await api.startEtcd({ behaveAs: 'etcd-node', seed });
  const checkpoint = await etcd.checkpoint();
  let changes = 0;
  const rewindMs = async (isCompacted = false): Promise<number> => {
    let [key, revision] = ['', 0];
    for (let i = 0; i < CHANGED; i++) {
      // A prime step spreads the changes over the store.
      key = `key/${(changes++ * 7919) % size}`;
      ({ revision } = await etcd.client.put(key, 'changed'));
    }
    if (isCompacted) await etcd.client.compact(revision);
    const from = performance.now();
    const { restored } = await etcd.rewind(checkpoint);
    const ms = performance.now() - from;
    check('restored keys', restored, CHANGED);
    check('a restored value', await etcd.client.get(key), VALUE);
    return ms;
  };
  return { etcd, rewindMs, times: [] as number[] };
}

const stores = [await storeOf(1000), await storeOf(scaled(100_000, Number(scale)))] as const;
for (let i = 0; i < REWINDS; i++) {
  for (const { times, rewindMs } of stores) times.push(await rewindMs());
}
const [small, large] = [median(stores[0].times), median(stores[1].times)];
const compacted = await stores[1].rewindMs(true);
for (const { etcd } of stores) await etcd.close();
console.log(JSON.stringify({ small, large, growth: large / small, compacted }));
