// Merged watch responses as clients see them: over gRPC, the JSON gateway and grpc-proxy.
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { expect, it, onTestFinished } from 'vitest';
import { configFromOptions } from '../../src/config/options.ts';
import { connect, type EtcdClient, type Watcher } from '../../src/index.ts';
import { silentLog } from '../../src/log/log.ts';
import { startMember } from '../../src/member/member.ts';
import { MemoryDataDir } from '../../src/member/memory-data-dir.ts';
import { systemClock } from '../../src/platform/clock.ts';
import { HOLD_MS_MAX, RESPONSES_BURST } from '../../src/server/services/watch-pacer.ts';
import { startEtcd } from '../support/kit.ts';
import { post } from '../support/post.ts';
import { startProxy } from '../support/proxies.ts';

const LOAD_WATCHES = 500;

function kept<T extends AsyncDisposable>(resource: T): T {
  onTestFinished(async () => resource[Symbol.asyncDispose]());
  return resource;
}

async function valuesOf(watcher: Watcher, count: number): Promise<(string | undefined)[]> {
  const values = [];
  while (values.length < count) values.push((await watcher.next()).value?.value);
  return values;
}

/** Receives `responses` responses with one event each. */
async function load(client: EtcdClient, responses: number): Promise<void> {
  const watchers = Array.from({ length: LOAD_WATCHES }, () => client.watch('load'));
  await Promise.all(watchers.map((watcher) => watcher.ready()));
  for (let i = 0; i < responses / LOAD_WATCHES; i++) {
    await client.put('load', String(i));
    for (const watcher of watchers) expect(await valuesOf(watcher, 1)).toEqual([String(i)]);
  }
}

/** Each call returns the header revision and the values of the next response. */
async function gatewayWatch(url: string, key: string) {
  const stop = new AbortController();
  const request = { create_request: { key: btoa(key) } };
  const { body } = await post(url, 'watch', request, { signal: stop.signal });
  const input = Readable.from(body ?? []);
  const lines = createInterface({ input })
    .on('error', () => {})
    [Symbol.asyncIterator]();
  onTestFinished(() => stop.abort());
  return async () => {
    const { header, events = [] } = JSON.parse((await lines.next()).value as string).result;
    const values = events.map(({ kv }: { kv: { value: string } }) => atob(kv.value));
    return { revision: Number(header.revision), values };
  };
}

it('a busy member merges several revisions into one watch response, and every kind of client gets all events', async () => {
  let nowMs = 0;
  const anyPort = ['http://127.0.0.1:0'];
  const member = await startMember({
    config: configFromOptions({ listenClientUrls: anyPort, listenPeerUrls: anyPort }).config,
    log: silentLog(),
    clock: { ...systemClock, monotonic: () => nowMs },
    memory: new MemoryDataDir(),
    pacesWatches: true,
    wrapPeers: (peers) => peers,
    onFatal: (error) => expect.unreachable(String(error)),
    onRemoved: () => expect.unreachable(),
  });
  onTestFinished(() => member.close());
  const [url = ''] = member.clientUrls;
  const client = kept(connect(url));
  const proxy = kept(await startProxy('grpc-proxy', `--endpoints=${url}`));
  const proxied = kept(connect(proxy.url));
  await load(client, RESPONSES_BURST);
  const watchers = [client.watch('a'), proxied.watch('a')];
  await Promise.all(watchers.map((watcher) => watcher.ready()));
  const nextLine = await gatewayWatch(url, 'a');
  const { revision } = await nextLine();

  await client.put('a', '1');
  for (const watcher of watchers) expect(await valuesOf(watcher, 1)).toEqual(['1']);
  expect(await nextLine()).toEqual({ revision: revision + 1, values: ['1'] });

  for (const value of ['2', '3', '4']) await client.put('a', value);
  // It shares the proxy's upstream watch, whose next response begins before its revision.
  const late = proxied.watch('a', { from: revision + 4 });
  await late.ready();
  nowMs += HOLD_MS_MAX;
  expect(await nextLine()).toEqual({ revision: revision + 4, values: ['2', '3', '4'] });
  for (const watcher of watchers) expect(await valuesOf(watcher, 3)).toEqual(['2', '3', '4']);
  expect(await valuesOf(late, 1)).toEqual(['4']);
});

it('a member of the test kit never delays events, because its clock may be manual', async () => {
  const etcd = kept(await startEtcd({ memory: true, time: 'manual' }));
  await load(etcd.client, RESPONSES_BURST + 2 * LOAD_WATCHES);
});
