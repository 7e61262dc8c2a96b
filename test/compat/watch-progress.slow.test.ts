// One seeded watch workload with progress requests, sent directly and through our grpc-proxy to
// etcd 3.4, etcd 3.7 and this server. SEED and OPS repeat or lengthen a run.
import { describe, expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { connect, op } from '../../src/index.ts';
import { startProxy } from '../support/proxies.ts';
import { Server } from '../support/server.ts';
import { until } from '../support/until.ts';
import { findBinaries } from './binaries.ts';
import { type BidiStream, GrpcClient } from './client.ts';
import { decode, type Message, method } from './proto.ts';
import { Prng } from './random.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const OPERATIONS = Number(process.env['OPS'] ?? 200);
const STREAMS = 3;
const KEYS = ['a', 'b', 'c'];

const { node, go, older } = await findBinaries();
const SERVERS = { '3.4': must(older, 'etcd 3.4 on the PATH').command, '3.7': go, node };

interface Response {
  readonly header: { readonly revision: string };
  readonly watch_id?: string;
  readonly created?: boolean;
  readonly canceled?: boolean;
  readonly events?: readonly { readonly kv: { readonly mod_revision: string } }[];
}

interface Watch {
  readonly events: string[];
  /** The revisions of its latest event and of the highest progress response. */
  latest: number;
  progress: number;
}

/** A Watch stream that checks each progress response against the events around it. */
class Stream {
  readonly watches = new Map<string, Watch>();
  readonly untrue: string[] = [];
  readonly #call: BidiStream;

  constructor(client: GrpcClient) {
    this.#call = client.bidi('Watch/Watch');
    this.#call.onMessage = (bytes) =>
      this.#receive(decode(method('Watch/Watch').response, bytes) as unknown as Response);
  }

  send(request: Message): void {
    this.#call.send(request);
  }

  hasReached(revision: number): boolean {
    return [...this.watches.values()].every(({ progress }) => progress >= revision);
  }

  #receive({ header, watch_id: id = '0', created, canceled, events = [] }: Response): void {
    if (canceled) this.watches.delete(id);
    else if (created) this.watches.set(id, { events: [], latest: 0, progress: 0 });
    if (created || canceled) return;
    for (const [own, watch] of this.watches) {
      if (id !== own && id !== '-1') continue;
      for (const event of events) {
        watch.events.push(JSON.stringify(event));
        watch.latest = Number(event.kv.mod_revision);
        if (watch.latest <= watch.progress)
          this.untrue.push(`watch ${own}: event ${watch.latest} after progress ${watch.progress}`);
      }
      if (events.length > 0) continue;
      const revision = Number(header.revision);
      watch.progress = Math.max(watch.progress, revision);
      if (revision < watch.latest)
        this.untrue.push(`watch ${own}: progress ${revision} after event ${watch.latest}`);
    }
  }
}

async function setUp(command: readonly string[]) {
  const server = await Server.start({ label: 'server', command });
  onTestFinished(() => server.close());
  const proxy = await startProxy('grpc-proxy', `--endpoints=${server.endpoint}`);
  onTestFinished(async () => proxy[Symbol.asyncDispose]());
  const [client, proxied] = [connect(server.endpoint), connect(proxy.url)];
  onTestFinished(async () => void (await Promise.all([client.close(), proxied.close()])));
  const streamsTo = (endpoint: string): readonly Stream[] => {
    const raw = new GrpcClient(endpoint);
    onTestFinished(() => raw.close());
    return Array.from({ length: STREAMS }, () => new Stream(raw));
  };
  return { server, proxy, client, proxied, streamsTo };
}

async function runWorkload(command: readonly string[]) {
  const { server, proxy, client, streamsTo } = await setUp(command);
  const [direct, proxied] = [streamsTo(server.endpoint), streamsTo(new URL(proxy.url).host)];
  const random = new Prng(SEED);
  const ids = direct.map((): number[] => []);
  let revision = 1;
  for (let step = 1; step <= OPERATIONS; step++) {
    const at = random.below(STREAMS);
    const [pair, own] = [[direct[at], proxied[at]], must(ids[at], 'the ids of a stream')];
    const send = (request: Message): void => {
      for (const stream of pair) stream?.send(request);
    };
    const key = random.pick(KEYS);
    const kind = random.weighted({ put: 6, txn: 2, delete: 2, watch: 3, cancel: 1, progress: 3 });
    if (kind === 'put') revision = (await client.put(key, `${step}`)).revision;
    else if (kind === 'delete') revision = (await client.delete(key)).revision;
    else if (kind === 'txn') {
      const puts = KEYS.map((each) => op.put(each, `${step}`));
      revision = (
        await client
          .txn()
          .do(...puts)
          .commit()
      ).revision;
    } else if (kind === 'progress') send({ progress_request: {} });
    else if (kind === 'cancel') {
      for (const id of own.splice(0, 1)) send({ cancel_request: { watch_id: id } });
    } else {
      own.push(step);
      const create_request = {
        watch_id: step,
        key: Buffer.from(key),
        range_end: Buffer.from(random.pick(['', 'z'])),
        start_revision: random.chance(30) ? 0 : 1 + random.below(revision + 1),
        prev_kv: random.chance(30),
        filters: random.pick([[], [], [0], [1]]),
      };
      send({ create_request });
      if (random.chance(50)) send({ progress_request: {} });
      await until('created', () => pair.every((one) => one?.watches.has(`${step}`)));
    }
  }
  revision = (await client.put('z', 'outside every range')).revision;
  const isDone = (): boolean => {
    for (const stream of proxied) stream.send({ progress_request: {} });
    return proxied.every((stream) => stream.hasReached(revision));
  };
  await expect.poll(isDone).toBe(true);
  const received = eventsOf(proxied);
  await expect.poll(() => eventsOf(direct)).toEqual(received);
  expect(proxied.flatMap(({ untrue }) => untrue)).toEqual([]);
  return { events: received, untrue: direct.flatMap(({ untrue }) => untrue) };
}

function eventsOf(streams: readonly Stream[]): Record<string, string[]> {
  const watches = streams.flatMap((stream) => [...stream.watches]);
  return Object.fromEntries(watches.map(([id, { events }]) => [id, [...events]]));
}

it('etcd 3.4, etcd 3.7 and this server send the same watch events, directly and through grpc-proxy', async () => {
  const old = await runWorkload(SERVERS['3.4']);
  const [current, ours] = [await runWorkload(SERVERS['3.7']), await runWorkload(SERVERS.node)];
  expect(Object.values(current.events).flat().length).toBeGreaterThan(OPERATIONS);
  expect(old.events).toEqual(current.events);
  expect(ours.events).toEqual(current.events);
  expect(ours.untrue).toEqual([]);
  // Without the proxy, etcd 3.4 fails the check that the proxy has passed.
  expect(old.untrue).not.toEqual([]);
});

describe.each(Object.entries(SERVERS))('with the server %s', (_, command) => {
  it('history() returns every revision of a key, directly and through grpc-proxy', async () => {
    const { client, proxied } = await setUp(command);
    for (let i = 0; i < 60; i++) await client.put('deleted', `${i}`);
    await client.delete('deleted');
    const histories = [client, proxied].flatMap((each) => [
      each.history('deleted'),
      each.history('never'),
    ]);
    expect((await Promise.all(histories)).map(({ length }) => length)).toEqual([61, 0, 61, 0]);
  });

  it('grpc-proxy responds to a single watch progress request while the store is idle', async () => {
    const { client, proxy, streamsTo } = await setUp(command);
    const { revision } = await client.put('a', '1');
    const streams = streamsTo(new URL(proxy.url).host);
    for (const [start_revision, stream] of streams.entries()) {
      stream.send({ create_request: { key: Buffer.from('a'), start_revision } });
      stream.send({ progress_request: {} });
    }
    await expect
      .poll(() => streams.map(({ watches }) => watches.get('0')?.progress))
      .toEqual([revision, revision, revision]);
    expect(streams.map(({ watches }) => watches.get('0')?.events.length)).toEqual([0, 1, 1]);
  });
});
