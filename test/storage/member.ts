// A single member as a process, of this checkout or of a release, and the tools beside it.
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { type CallOptions, connect, type EtcdClient } from '../../src/index.ts';
import type { Program } from '../support/program.ts';
import { testServer } from '../support/test-server.ts';
import type { Node } from './nodes.ts';
import { noise } from './rows.ts';

export const PROJECT = join(import.meta.dirname, '../..');
export const EVERY_KEY = { key: Buffer.of(0), rangeEnd: Buffer.of(0) };

export async function tool(name: string, args: string[], checkout = PROJECT): Promise<string> {
  const command = [join(checkout, `dist/${name}.js`), ...args];
  return (await promisify(execFile)(process.execPath, command, { timeout: 240_000 })).stdout;
}

export async function spawnMember(dataDir: string, checkout = PROJECT, flags: string[] = []) {
  // etcd's default, which `snapshot restore` uses too.
  const server = await testServer({ dataDir, advertisedPeerUrl: 'http://localhost:2380' });
  return { url: server.url, program: server.spawn(flags, commandOf(checkout)) };
}

/** A member of a cluster whose directory has been restored. */
export async function spawnNode(node: Node, checkout = PROJECT): Promise<Program> {
  return (await testServer(node)).spawn([], commandOf(checkout));
}

function commandOf(checkout: string): string[] {
  return [process.execPath, join(checkout, 'dist/etcd.js')];
}

export async function startMember(...args: Parameters<typeof spawnMember>) {
  const { url, program } = await spawnMember(...args);
  await program.ready();
  const client = connect([url], { timeoutMs: 240_000 });
  const stop = async (signal: NodeJS.Signals = 'SIGTERM') => {
    await client.close();
    await program.stop(signal);
  };
  return { url, program, client, stop };
}

/** Reads that together cover what a member stores. */
export const READS: readonly ((client: EtcdClient, options?: CallOptions) => Promise<unknown>)[] = [
  async ({ rpc }, options) => {
    const { kvs, header } = await rpc.range(EVERY_KEY, options);
    return [header?.revision, ...kvs.map((kv) => Buffer.from(kv).toString('base64'))];
  },
  async ({ rpc }, options) => {
    const { hash, compactRevision } = await rpc.hashKV({ revision: 0 }, options);
    return { hash, compactRevision };
  },
  async ({ rpc }, options) =>
    (await rpc.leaseLeases({}, options)).leases.map(({ id }) => id).sort(),
  async ({ rpc }, options) => (await rpc.roleList({}, options)).roles,
  async ({ rpc }, options) => (await rpc.memberList({}, options)).members.map(({ id }) => id),
];

export function readAll(client: EtcdClient): Promise<unknown[]> {
  return Promise.all(READS.map((read) => read(client)));
}

/** Small and large values, overwrites, deletes, a lease, a role and a compaction. */
export async function fill(client: EtcdClient, round: number): Promise<void> {
  const { id: lease } = await client.rpc.leaseGrant({ ttl: 100_000 });
  await client.rpc.roleAdd({ name: `role${round}` });
  const puts = Array.from({ length: 40 }, (_, i) => {
    const value = noise(`${round}/${i}`, i % 8 === 0 ? 4000 : 1 + 20 * i);
    return client.rpc.put({ key: Buffer.from(`key${20 * round + i}`), value, lease });
  });
  await Promise.all(puts);
  const { header } = await client.rpc.deleteRange({ key: Buffer.from(`key${20 * round + 8}`) });
  await client.rpc.compact({ revision: (header?.revision ?? 0) - 10, physical: true });
}
