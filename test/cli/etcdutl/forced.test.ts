// The offline tools and the repair of a backend, on a directory after --force-new-cluster.
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import type { MemberId } from '../../../src/base/types.ts';
import type { EtcdOptions } from '../../../src/index.ts';
import { startEtcd } from '../../support/kit.ts';
import { appendToWal, putEntry, removalOf } from '../../support/log-tail.ts';
import { salvaged } from './salvaged.ts';
import { DB, newPath, utl } from './support.ts';

async function keysAfterStart(options: EtcdOptions): Promise<Record<string, string>> {
  const etcd = await startEtcd(options);
  return etcd.dump().finally(() => etcd.close());
}

/** A forced directory whose log ended with the removal of a member, and a write. */
async function forced(removed: 'survivor' | 'learner'): Promise<string> {
  const dataDir = newPath();
  const etcd = await startEtcd({ dataDir });
  const { header, member } = await etcd.client.rpc
    .memberAdd({ peerUrls: ['http://127.0.0.1:1'], isLearner: true })
    .finally(() => etcd.close());
  const id = (removed === 'survivor' ? header?.memberId : member?.id) as MemberId;
  await appendToWal(dataDir, [removalOf(id), putEntry('key', 'kept')]);
  expect(await keysAfterStart({ dataDir, forceNewCluster: true })).toEqual({ key: 'kept' });
  return dataDir;
}

it.each(['survivor', 'learner'] as const)(
  'verify, salvage and restore work after --force-new-cluster on a WAL that removes the %s',
  async (who) => {
    const dataDir = await forced(who);
    expect((await utl('verify', dataDir)).code).toBe(0);
    const { losses, state } = await salvaged(dataDir);
    expect([losses, [...state.keys.keys()]]).toEqual([[], ['key']]);
    const restored = newPath();
    expect((await utl('snapshot', 'restore', dataDir, '--data-dir', restored)).code).toBe(0);
    expect(await keysAfterStart({ dataDir: restored })).toEqual({ key: 'kept' });
  },
);

it('a member rebuilds a deleted backend from the WAL after --force-new-cluster', async () => {
  const dataDir = await forced('learner');
  rmSync(join(dataDir, DB), { recursive: true });
  expect(await keysAfterStart({ dataDir })).toEqual({ key: 'kept' });
});

it('after --force-new-cluster, a member refuses to rebuild its backend from a WAL with its own removal', async () => {
  const dataDir = await forced('survivor');
  rmSync(join(dataDir, DB), { recursive: true });
  await expect(keysAfterStart({ dataDir })).rejects.toThrow('It cannot be repaired');
});
