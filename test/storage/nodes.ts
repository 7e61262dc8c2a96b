// Embedded members on real directories, for tests that damage them.

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pino } from 'pino';
import { afterEach, beforeEach, expect } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { execute } from '../../src/cli/commands/command-line.ts';
import { etcdutl } from '../../src/cli/etcdutl/commands.ts';
import type { Etcd, EtcdClient, EtcdOptions } from '../../src/index.ts';
import { flipBit, largeValue } from '../support/damage.ts';
import { startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';
import { noise } from './rows.ts';

export const VALUE = largeValue();
export const SCRUB = { extScrubInterval: 100 };
export const FROM_WAL = 'repairs_total{source="wal"}';
export const FROM_PEER = 'repairs_total{source="peer"}';
export let root: string;
const started: Etcd[] = [];
export const fatal: unknown[] = [];

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'etcd-repair-'));
});
afterEach(async () => {
  for (const etcd of started.splice(0)) await etcd.close();
  await rm(root, { recursive: true, force: true });
  expect(fatal.splice(0)).toEqual([]);
});

export class Node {
  readonly name: string;
  readonly dataDir: string;
  readonly db: string;
  readonly wal: string;
  readonly url: string;
  readonly peerUrl: string;
  initialCluster = '';
  /** The warnings and errors of all its runs, except those about connections. */
  readonly lines: string[] = [];
  #etcd: Etcd | null = null;

  constructor(name: string, port: number, peerPort: number) {
    this.name = name;
    this.dataDir = join(root, name);
    this.db = join(this.dataDir, 'member', 'snap', 'db');
    this.wal = join(this.dataDir, 'member', 'wal');
    this.url = `http://127.0.0.1:${port}`;
    this.peerUrl = `http://127.0.0.1:${peerPort}`;
  }

  get etcd(): Etcd {
    return must(this.#etcd, 'it was started');
  }

  async start(options: EtcdOptions = {}): Promise<void> {
    const { name, dataDir, initialCluster } = this;
    const urls = { listenClientUrls: [this.url], listenPeerUrls: [this.peerUrl] };
    const onFatal = (error: unknown) => fatal.push(error);
    this.#etcd = await startEtcd({
      name,
      dataDir,
      initialCluster,
      ...urls,
      snapshotCount: 10,
      onFatal,
      logger: pino(
        { level: 'warn', base: null },
        { write: (line) => /remote peer/.test(line) || this.lines.push(line) },
      ),
      ...options,
    });
    started.push(this.#etcd);
  }

  /** `null` while a repair resets the connection. */
  get(path: string): Promise<string | null> {
    return fetch(this.url + path)
      .then((response) => response.text())
      .catch(() => null);
  }

  async metric(name: string): Promise<number> {
    return Number.parseFloat(
      (await this.get('/metrics'))?.split(`\netcd_ext_storage_${name} `)[1] ?? '',
    );
  }

  async state(): Promise<unknown> {
    const { client } = this.etcd;
    const keys = await client.getAll({ prefix: '' });
    const { hash } = await client.rpc.hashKV({ revision: 0 });
    return { keys, hash, leases: (await client.rpc.leaseLeases({})).leases };
  }

  /** Waits for the metric `repairs` to reach `count`. Without it, waits for a new, clean scrub. */
  async healed(repairs?: string, count = 1): Promise<void> {
    const scrubbed = () => this.metric('last_scrub_timestamp_seconds');
    if (repairs !== undefined) await expect.poll(() => this.metric(repairs)).toBe(count);
    for (let i = 0; i < 2 && repairs === undefined; i++) {
      const since = Date.now() / 1000;
      await expect
        .poll(scrubbed, { timeout: 60_000 })
        .toBeGreaterThan(since)
        .catch((cause: unknown) => {
          const log = this.lines.slice(0, 60).join('');
          throw new Error(`${this.name} has finished no scrub:\n${log}`, { cause });
        });
    }
    await expect.poll(() => this.get('/health')).toContain('"true"');
  }
}

export async function fill({ etcd: { client } }: Node): Promise<void> {
  for (let i = 0; i < 25; i++) await client.put(`key${i % 10}`, `${i}`);
  await client.delete('key3');
}

export async function newNodes(size: number, prefix = 'm'): Promise<Node[]> {
  const nodes: Node[] = [];
  for (let i = 0; i < size; i++)
    nodes.push(new Node(prefix + i, await freePort(), await freePort()));
  for (const node of nodes)
    node.initialCluster = nodes.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join();
  return nodes;
}

/** Running members with some history. The first keys of `restored` ones are in no WAL. */
export async function cluster(size: number, origin: 'new' | 'restored', options: EtcdOptions = {}) {
  const nodes = await newNodes(size);
  if (origin === 'restored') await restore(nodes);
  await Promise.all(nodes.map((node) => node.start(options)));
  nodes.sort((a, b) => Number(b.etcd.isLeader) - Number(a.etcd.isLeader));
  const leader = must(nodes[0], 'a member');
  await leader.etcd.client.put('large', VALUE);
  await leader.etcd.client.lease(1000);
  await fill(leader);
  await leader.etcd.client.rpc.compact({ revision: 15, physical: true });
  await fill(leader);
  const state = await leader.state();
  for (const node of nodes) await expect.poll(() => node.state()).toEqual(state);
  return { leader, follower: nodes[1] ?? leader, third: nodes[2] ?? leader, state };
}

export async function restore(
  nodes: readonly Node[],
  write = (client: EtcdClient): Promise<unknown> => client.put('restored', 'yes'),
): Promise<void> {
  const dataDir = join(root, 'origin');
  const origin = await startEtcd({ dataDir });
  await write(origin.client).finally(() => origin.close());
  await restoreFrom(dataDir, nodes);
}

/** Restores each node from a snapshot file or a data directory. */
export async function restoreFrom(source: string, nodes: readonly Node[]): Promise<void> {
  for (const node of nodes) {
    const flags = [
      `--name=${node.name}`,
      `--data-dir=${node.dataDir}`,
      `--initial-cluster=${node.initialCluster}`,
      `--initial-advertise-peer-urls=${node.peerUrl}`,
    ];
    expect(
      await execute(etcdutl, ['snapshot', 'restore', source, ...flags], { out() {}, err() {} }),
    ).toBe(0);
  }
}

export const remove = (path: string) => rm(path, { recursive: true });
export const damageValue = (node: Node) =>
  expect.poll(() => flipBit(node.db, VALUE)).not.toBeNull();

/** Text that does not compress, so that a file holds it verbatim. */
export const text = (seed: string, bytes: number) =>
  noise(seed, (bytes * 3) / 4).toString('base64');

/** Flips two bits of `value` on disk, because a member corrects a single one in a table. */
export function damage(node: Node, value: string): void {
  expect(flipBit(node.db, value.slice(20, 44))).not.toBeNull();
  expect(flipBit(node.db, value.slice(21, 44))).not.toBeNull();
}

/** Keeps earlier keys out of the table block that has the member's position. */
export const pad = (client: EtcdClient) =>
  Promise.all(Array.from({ length: 600 }, (_, i) => client.put(`pad${i}`, text(`${i}`, 200))));
