// A watcher of the library etcd3, whose window of 64 KiB lets the server notice that it is cut off.
import { Etcd3 } from 'etcd3';
import type { Etcd } from '../../src/index.ts';
import { until } from '../support/until.ts';

const PATIENCE_MS = 30_000;

/** Returns how a watch of `config` ends that is behind a black hole during some writes and a compaction. */
export async function watchBehindOutage(
  etcd: Etcd,
  writes: number,
  bytes: number,
): Promise<{ isCancelled: boolean; lastValue: string }> {
  await using link = await etcd.link();
  const service = new Etcd3({ hosts: [...link.clientUrls] });
  const stream = await service.watchClient.watch();
  let events = -1;
  let isCancelled = false;
  let lastValue = '';
  stream.on('error', () => undefined);
  stream.on('data', (response) => {
    isCancelled ||= Number(response.compact_revision) > 0;
    events += response.created ? 1 : response.events.length;
    lastValue = response.events.at(-1)?.kv.value.toString() ?? lastValue;
  });
  try {
    stream.write({ create_request: { key: Buffer.from('config') } });
    await until('the watch is created', () => events === 0, PATIENCE_MS);
    const outage = link.blackHole();
    let revision = 0;
    for (let i = 0; i < writes; i++)
      ({ revision } = await etcd.client.put('config', `${i}`.padEnd(bytes)));
    await etcd.client.compact(revision);
    outage.clear();
    await until('the watch ends', () => isCancelled || events === writes, PATIENCE_MS);
    return { isCancelled, lastValue };
  } finally {
    stream.cancel();
    service.close();
  }
}
