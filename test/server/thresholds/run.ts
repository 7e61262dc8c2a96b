/**
 * One seeded run of concurrent writers, readers and watchers on a member with tiny thresholds. The
 * seed chooses the operations, but real sockets decide how they interleave.
 */

import { expect, onTestFinished } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import { startEtcd } from '../../support/kit.ts';
import { startProxy } from '../../support/proxies.ts';
import { eventually } from '../../support/until.ts';
import {
  type SeenWatch,
  type WatchOptions,
  watchOverGrpc,
  watchOverJson,
} from '../../support/watch-streams.ts';
import {
  countCrossings,
  type HistoryRead,
  recordHistoryReads,
  setResponseBudgets,
  TINY_LIMITS,
} from './crossings.ts';
import { ALL, Load, randomSpan, type Target } from './load.ts';
import { Model } from './model.ts';

const WRITERS = 3;

interface Watching {
  readonly name: string;
  readonly options: WatchOptions;
  readonly watch: SeenWatch;
  /** A prompt watcher is live before the load starts, and never pauses. It must get every event. */
  readonly isPrompt: boolean;
}

async function start() {
  Object.assign(limits, TINY_LIMITS);
  setResponseBudgets(8000);
  const etcd = await startEtcd({
    auth: true,
    bcryptCost: 4,
    callLogSize: 0,
    maxRequestBytes: 4000,
  });
  onTestFinished(() => etcd.close());
  const [url = ''] = etcd.clientUrls;
  const proxy = await startProxy('grpc-proxy', `--endpoints=${url}`);
  onTestFinished(async () => proxy[Symbol.asyncDispose]());
  const { auth, rpc } = etcd.client;
  await auth.addUser('app', 'secret');
  await auth.grantRole('app', 'root');
  const logIn = async (): Promise<Target[]> => {
    const { token } = await rpc.authenticate({ name: 'app', password: 'secret' });
    return [
      { via: 'gRPC', url, token },
      { via: 'JSON', url, token },
      { via: 'the proxy', url: proxy.url, token },
    ];
  };
  // A change of the password invalidates the user's tokens, as their expiry would.
  const expireTokens = () => rpc.userChangePassword({ name: 'app', password: 'secret' });
  return { load: new Load(etcd.client), logIn, expireTokens };
}

async function open(
  { via, url, token }: Target,
  options: WatchOptions,
  isPrompt: boolean,
): Promise<Watching> {
  const watch = await (via === 'JSON' ? watchOverJson : watchOverGrpc)(url, { ...options, token });
  return { name: `a watch over ${via} with ${JSON.stringify(options)}`, options, watch, isPrompt };
}

export async function run(seed: number, changesPerWriter: number): Promise<void> {
  const random = seededRandom(seed);
  const reads = recordHistoryReads();
  const crossings = countCrossings(reads);
  const { load, logIn, expireTokens } = await start();
  const watchings: Watching[] = [];
  for (const target of await logIn()) {
    watchings.push(
      await open(target, { ...ALL, prevKv: true, fragment: true }, true),
      await open(target, { from: 'k/000', to: 'k/002', prevKv: true }, true),
      await open(target, { ...ALL, watchId: 7 }, false),
    );
  }
  // The proxy confirms a watch before the member has it.
  await load.put(random, 0, 1);
  await eventually(() => watchings.every(({ watch }) => watch.events.length > 0));
  await expireTokens();
  const targets = await logIn();
  const pausing = watchings.filter(({ isPrompt }) => !isPrompt).map(({ watch }) => watch);

  const write = async (writer: number): Promise<void> => {
    const own = seededRandom(1000 * seed + writer);
    for (let i = 0; i < changesPerWriter; i++) {
      if (own.below(3) === 0) pausing[writer]?.pause();
      await (i === writer ? load.cleanUp(own) : load.change(own));
      if (own.below(2) === 0) pausing[writer]?.resume();
    }
    pausing[writer]?.resume();
  };
  const read = async (target: Target, reader: number): Promise<void> => {
    const own = seededRandom(1000 * seed + WRITERS + reader);
    for (let i = 0; i < changesPerWriter; i++) {
      const { revision } = load;
      await load.read(own, target);
      if (i % Math.ceil(changesPerWriter / 3) !== 0) continue;
      const startRevision = Math.max(1, revision - own.below(10));
      watchings.push(await open(target, { ...randomSpan(own), startRevision }, false));
    }
  };
  await Promise.all([...Array.from({ length: WRITERS }, (_, i) => write(i)), ...targets.map(read)]);

  // These watches start in the past while all is quiet, so nothing may cancel them either.
  await load.put(random, 0, 50);
  const startRevision = load.revision;
  await load.delete(ALL);
  for (const target of targets) {
    await load.read(random, target);
    watchings.push(await open(target, { from: 'k/001', to: 'k/002', startRevision }, true));
  }

  const model = new Model(load.writes);
  for (const watching of watchings) await checkWatch(watching, model, load.compactRevision);
  for (const { via, span, revision, limit, pairs, count } of load.ranges) {
    const all = model.pairsAt(span, revision);
    const expected = { pairs: limit === 0 ? all : all.slice(0, limit), count: all.length };
    expect({ pairs, count }, `a range over ${via} at revision ${revision}`).toEqual(expected);
  }
  checkWork(reads, watchings);
  const counts = crossings();
  for (const { name, options, watch } of watchings) {
    if (options.fragment) counts[`${name} gets fragments`] = watch.fragments;
  }
  const missed = Object.entries(counts).filter(([, count]) => count === 0);
  expect(missed, 'thresholds that the run never crossed').toEqual([]);
}

async function checkWatch(
  { name, options, watch, isPrompt }: Watching,
  model: Model,
  compactRevision: number,
): Promise<void> {
  const expected = model
    .eventsIn(options, options.startRevision ?? watch.createdAt + 1)
    .map((event) => (options.prevKv ? event : { ...event, previous: null }));
  await eventually(() => watch.events.length >= expected.length || watch.ended !== null);
  if (isPrompt || watch.ended !== 'compacted') {
    expect(watch.ended, name).toBeNull();
    return expect(watch.events, name).toEqual(expected);
  }
  const last = watch.events.at(-1)?.revision ?? 0;
  expect(watch.events, name).toEqual(expected.filter(({ revision }) => revision <= last));
  expect(watch.compactRevision, name).toBeGreaterThan(last + 1);
  expect(watch.compactRevision, name).toBeLessThanOrEqual(compactRevision);
}

/** Checks that the scans of the backend are in proportion to the events delivered. */
function checkWork(reads: readonly HistoryRead[], watchings: readonly Watching[]): void {
  // Pages double up to their full size, and one more finds the end.
  const smallPages = Math.log2(limits.scanPageRowsMax) + 2;
  const wasteful = reads.filter(
    ({ events, scans }) => scans > smallPages + events / limits.scanPageRowsMax,
  );
  expect(wasteful, 'reads with too many scans').toEqual([]);
  const read = reads.reduce((sum, { events }) => sum + events, 0);
  const delivered = watchings.reduce((sum, { watch }) => sum + watch.events.length, 0);
  expect(read, 'events read from the backend').toBeLessThan(4 * delivered);
}
