/** Disks that are slow, full or broken because a test wants them to be. */

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type DiskFault, ValueError } from '../../src/index.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

let folder = '';

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'etcd-disk-'));
});

afterAll(() => rm(folder, { recursive: true, force: true }));

describe.each([
  ['in memory', {}],
  ['in a folder', { dataDir: 'single' }],
])('a member %s', (_, where) => {
  const options = () => ('dataDir' in where ? { dataDir: join(folder, where.dataDir) } : {});

  it('delays a write by the injected disk delay, and keeps working once the delay is cleared', async () => {
    await using etcd = await startEtcd(options());
    await etcd.client.put('a', '1');
    etcd.disturbDisk({ delay: '60ms' });
    const began = performance.now();
    await etcd.client.put('a', '2');
    expect(performance.now() - began).toBeGreaterThan(59);
    etcd.disturbDisk();
    await etcd.client.put('a', '3');
    expect(await etcd.client.get('a')).toBe('3');
  });

  it.each(['ENOSPC', 'EIO'] as const)(
    'stops at its first write after the disk error %s is injected',
    async (error) => {
      let hasEnded = (_: unknown): void => undefined;
      const ended = new Promise((resolve) => {
        hasEnded = resolve;
      });
      await using etcd = await startEtcd({ ...options(), onFatal: hasEnded });
      await etcd.client.put('a', '1');
      etcd.disturbDisk({ error });
      expect(await etcd.client.get('a', { serializable: true })).toBe('1');
      await expect(etcd.client.put('a', '2')).rejects.toMatchObject({ isOutcomeUnknown: true });
      expect(await ended).toMatchObject({ code: error });
      await expect(fetch(`${etcd.clientUrls[0]}/version`)).rejects.toThrow();
    },
  );
});

it('disturbDisk() rejects invalid options', async () => {
  await using etcd = await startEtcd();
  expect(() => etcd.disturbDisk({ delay: 'long' })).toThrow(ValueError);
  expect(() => etcd.disturbDisk({ dely: '1s' } as DiskFault)).toThrow('has no option dely');
  expect(() => etcd.disturbDisk({ error: 'EPERM' } as unknown as DiskFault)).toThrow(
    'option error must be one of ENOSPC, EIO, not EPERM',
  );
});

describe('a cluster', () => {
  it('replaces a leader whose disk is full, which rejoins after heal()', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    await cluster.client.put('a', '1');
    const first = await cluster.leader();
    first.disturbDisk({ error: 'ENOSPC' });
    await first.client.put('a', '2').catch(() => undefined);
    const second = await cluster.leader();
    expect(second.name).not.toBe(first.name);
    expect(() => cluster.member(first.name)).toThrow('restart it first');
    await cluster.client.put('a', '3', { repeatable: true });
    await expect(cluster.restart(first.name)).rejects.toThrow('no space left on device');
    cluster.heal();
    const back = await cluster.restart(first.name);
    expect(await back.client.get('a')).toBe('3');
  });

  it("commits writes without waiting for one member's slow disk", async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    const { name, client } = await cluster.leader();
    const slow = cluster.names.find((other) => other !== name) ?? '';
    // Manual time stands still, so what needs this disk never ends.
    cluster.member(slow).disturbDisk({ delay: '1s' });
    await client.put('a', '1');
    expect(await client.get('a')).toBe('1');
  });
});
