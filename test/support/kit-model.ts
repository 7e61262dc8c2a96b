/** Runs a seeded sequence of test kit operations and compares every store with a plain map. */

import { mkdtemp, rm } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'vitest';
import { must } from '../../src/base/assert.ts';
import type * as api from '../../src/index.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { PROBED } from './probed-kit.ts';

// `startEtcdInThread` loads its worker from `dist`, so this uses the built package.
const built: typeof api = createRequire(import.meta.url)('../../dist/index.js');

export interface Combination {
  readonly shape: 'single' | 'thread' | 'cluster';
  readonly storage: 'memory' | 'manual time' | 'disk';
  readonly tls: boolean;
  readonly auth: boolean;
}

export const COMBINATIONS: readonly Combination[] = (
  ['single', 'thread', 'cluster'] as const
).flatMap((shape) =>
  (['memory', 'manual time', 'disk'] as const).flatMap((storage) =>
    [false, true].flatMap((tls) => [false, true].map((auth) => ({ shape, storage, tls, auth }))),
  ),
);

type Member = api.Etcd | api.EtcdInThread;
/** Keys and values have one character per byte. */
type Contents = Map<string, string>;

interface Store {
  readonly system: Member | api.EtcdCluster;
  readonly initial: Contents;
  contents: Contents;
}

const KEYS = ['a', 'b/1', '10', '__proto__', '\xff', '\xfe', 'base64:/w=='];
const VALUES = ['', 'x', '1.10', '\x00', '\xff\xfe', 'v'.repeat(3000)];
const STORES_MAX = 3;
const bytes = (text: string): Buffer => Buffer.from(text, 'latin1');

export async function runKitModel(
  combination: Combination,
  seed: number,
  steps: number,
): Promise<void> {
  const { shape, storage, tls, auth } = combination;
  const dataDir = await mkdtemp(join(tmpdir(), 'etcd-kit-model-'));
  const run = new Run(combination, seed);
  const initial: Contents = new Map(run.pick([[], [['a', '\xff']] as const]));
  const options: api.ThreadOptions = {
    ...PROBED,
    ...{ tls, auth, heartbeatInterval: 50, electionTimeout: 500 },
    seed: Object.fromEntries([...initial].map(([key, value]) => [key, bytes(value)])),
    ...{ memory: {}, 'manual time': { time: 'manual' as const }, disk: { dataDir } }[storage],
  };
  const start = {
    single: () => built.startEtcd(options),
    thread: () => built.startEtcdInThread(options),
    cluster: () => built.startCluster(3, options),
  }[shape];
  try {
    run.stores.push({ system: await start(), initial, contents: new Map(initial) });
    for (let step = 0; step < steps; step++) await run.step();
  } catch (cause) {
    throw new Error(`seed ${seed} failed after: ${run.trace.join(', ')}`, { cause });
  } finally {
    await Promise.all(run.stores.map(({ system }) => system.close()));
    await rm(dataDir, { recursive: true });
  }
}

class Run {
  readonly stores: Store[] = [];
  readonly trace: string[] = [];
  readonly #combination: Combination;
  readonly #random: ReturnType<typeof seededRandom>;

  constructor(combination: Combination, seed: number) {
    this.#combination = combination;
    this.#random = seededRandom(seed);
  }

  pick<T>(items: readonly T[]): T {
    return must(items[this.#random.below(items.length)], 'an item');
  }

  async step(): Promise<void> {
    const store = this.pick([must(this.stores[0], 'the first store'), ...this.stores]);
    const name = this.pick([
      ...(['put', 'put', 'delete', 'fork', 'reseed', 'reset', 'fail', 'link', 'pause'] as const),
      ...(this.#combination.storage === 'manual time' ? (['expire'] as const) : []),
      ...('names' in store.system ? (['restart', 'outage', 'isolate', 'resize'] as const) : []),
    ]);
    this.trace.push(`${name} ${this.stores.indexOf(store)}`);
    await this[name](store);
    for (const each of this.stores) {
      for (const member of membersOf(each)) {
        expect(contentsOf(await member.dump<api.SeedValue>())).toEqual(each.contents);
        expect(member.clientUrls[0]?.startsWith('https:')).toBe(this.#combination.tls);
      }
    }
  }

  async put(store: Store, client = this.#member(store).client): Promise<void> {
    const [key, value] = [this.pick(KEYS), this.pick(VALUES)];
    await client.put(bytes(key), bytes(value));
    store.contents.set(key, value);
  }

  async delete(store: Store): Promise<void> {
    const key = this.pick(KEYS);
    const { deleted } = await this.#member(store).client.delete(bytes(key));
    expect(deleted).toBe(Number(store.contents.delete(key)));
  }

  async fork(store: Store): Promise<void> {
    await this.#adopt(await this.#member(store).fork(), store);
  }

  async reseed(store: Store): Promise<void> {
    const { tls, auth, storage } = this.#combination;
    const seed = await this.#member(store).dump();
    const time = storage === 'manual time' ? 'manual' : 'real';
    await this.#adopt(await built.startEtcd({ ...PROBED, seed, tls, auth, time }), store);
  }

  /** Resets a store that has an open watch, a lease and pending faults. None may survive. */
  async reset(store: Store): Promise<void> {
    const member = this.#member(store);
    const lease = await member.client.lease(600);
    const watcher = member.client.watch('unused');
    await watcher.ready();
    const ended = watcher[Symbol.asyncIterator]()
      .next()
      .catch((error: unknown) => error);
    await member.fail({ method: 'put' });
    await member.disturbDisk({ error: 'EIO' });
    await member.reset();
    store.contents = new Map(store.initial);
    expect(await ended).toMatchObject({ code: 'ABORTED' });
    expect(lease.signal.aborted).toBe(true);
    expect(await member.client.auth.isEnabled()).toBe(this.#combination.auth);
  }

  async fail(store: Store): Promise<void> {
    const member = this.#member(store);
    const isCarriedOut = this.pick([false, true]);
    const fault = await member.fail({ method: 'put', code: 'DATA_LOSS', isCarriedOut });
    await expect(member.client.put('a', 'failed')).rejects.toMatchObject({ code: 'DATA_LOSS' });
    if (isCarriedOut) store.contents.set('a', 'failed');
    expect(await hitsOf(fault)).toBe(1);
  }

  async link(store: Store): Promise<void> {
    await using link = await store.system.link();
    await this.put(store, link.client);
    const fault = await link[this.pick(['cut', 'blackHole'] as const)]();
    await expect(link.client.get('a', { timeoutMs: 30 })).rejects.toThrow();
    await this.put(store);
    await expect.poll(() => hitsOf(fault)).toBeGreaterThan(0);
  }

  async pause(store: Store): Promise<void> {
    const member = this.#member(store);
    const fault = await member.pause();
    await expect(member.client.get('a', { serializable: true, timeoutMs: 30 })).rejects.toThrow();
    await fault.clear();
  }

  async expire(store: Store): Promise<void> {
    const { client } = this.#member(store);
    const lease = await client.lease(30);
    await client.put('leased', '1', { lease });
    await store.system.advance('33s');
    expect(lease.signal.aborted).toBe(true);
  }

  async restart({ system }: Store): Promise<void> {
    const cluster = system as api.EtcdCluster;
    const name = this.pick(cluster.names);
    await cluster[this.pick(['stop', 'crash'] as const)](name);
    await cluster.restart(name);
  }

  async outage({ system }: Store): Promise<void> {
    const cluster = system as api.EtcdCluster;
    await Promise.all(cluster.names.map((name) => cluster.crash(name)));
    for (const name of cluster.names) await cluster.restart(name);
  }

  async isolate(store: Store): Promise<void> {
    const cluster = store.system as api.EtcdCluster;
    const [name, before] = [this.pick(cluster.names), new Map(store.contents)];
    using _ = cluster.isolate(name);
    await this.put(store, (await cluster.leader()).client);
    expect(contentsOf(await cluster.member(name).dump<api.SeedValue>())).toEqual(before);
  }

  async resize({ system }: Store): Promise<void> {
    const cluster = system as api.EtcdCluster;
    if (cluster.names.length === 3) await cluster.addMember();
    else await cluster.removeMember(this.pick(cluster.names));
    const members = await cluster.client.cluster.members();
    expect(members.map(({ name }) => name).sort()).toEqual([...cluster.names].sort());
  }

  #member(store: Store): Member {
    return this.pick(membersOf(store));
  }

  async #adopt(system: Member, { contents }: Store): Promise<void> {
    this.stores.push({ system, initial: new Map(contents), contents: new Map(contents) });
    expect(await system.client.auth.isEnabled()).toBe(this.#combination.auth);
    if (this.stores.length > STORES_MAX) await this.stores.splice(1, 1)[0]?.system.close();
  }
}

function membersOf({ system }: Store): readonly Member[] {
  return 'names' in system ? system.names.map((name) => system.member(name)) : [system];
}

function hitsOf({ hits }: api.Fault | api.ThreadFault): number | Promise<number> {
  return typeof hits === 'number' ? hits : hits();
}

function contentsOf(dump: Record<string, api.SeedValue>): Contents {
  const text = (data: api.SeedValue): string =>
    (typeof data === 'string'
      ? Buffer.from(data)
      : Buffer.from((data as { base64: string }).base64, 'base64')
    ).toString('latin1');
  return new Map(
    Object.entries(dump).map(([name, entry]) =>
      typeof entry === 'object' && 'key' in entry
        ? [text(entry.key), text(entry.value)]
        : [text(name), text(entry)],
    ),
  );
}
