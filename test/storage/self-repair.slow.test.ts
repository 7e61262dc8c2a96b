// Embedded members on real directories whose backend or WAL is damaged.

import { existsSync } from 'node:fs';
import { cp, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { pino } from 'pino';
import { describe, expect, it } from 'vitest';
import { filesIn, flipBit } from '../support/damage.ts';
import { startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';
import { post } from '../support/post.ts';
import {
  cluster,
  damageValue,
  FROM_PEER,
  FROM_WAL,
  fatal,
  fill,
  type Node,
  remove,
  root,
  SCRUB,
  VALUE,
} from './nodes.ts';

/** Takes a copy of `path`, lets the member write more, and puts the copy back. */
async function makeStale(node: Node, path: string): Promise<unknown> {
  await node.etcd.close();
  await cp(path, join(root, 'stale'), { recursive: true });
  await node.start();
  await fill(node);
  const state = await node.state();
  await node.etcd.close();
  await remove(path);
  await cp(join(root, 'stale'), path, { recursive: true });
  return state;
}

describe('a single member', () => {
  it('rebuilds a deleted backend from the WAL', async () => {
    const { leader: node, state } = await cluster(1, 'new');
    await node.etcd.close();
    await remove(node.db);
    await node.start();
    expect(await node.state()).toEqual(state);
    expect(await node.metric(FROM_WAL)).toBe(1);
  });

  it('rebuilds a backend that disappears while it runs', async () => {
    const { leader: node, state } = await cluster(1, 'new', SCRUB);
    await node.etcd.client.rpc.hash({});
    await rename(node.db, join(root, 'moved'));
    await node.healed(FROM_WAL);
    expect(await node.state()).toEqual(state);
  });

  it('that was restored from a snapshot refuses to start if its backend is deleted', async () => {
    const { leader: node } = await cluster(1, 'restored');
    await node.etcd.close();
    await remove(node.db);
    await expect(node.start()).rejects.toThrow(/snap.db.*cannot be repaired.*snapshot restore/);
  });

  it('fails an impossible repair instead of waiting for a peer whose addition was refused', async () => {
    const { leader: node } = await cluster(1, 'restored', { snapshotCount: 1000 });
    const { rpc } = node.etcd.client;
    const add = async () =>
      rpc.memberAdd({ peerUrls: [`http://127.0.0.1:${await freePort()}`], isLearner: true });
    const { member } = await add();
    await expect(add()).rejects.toThrow('too many learner members');
    await rpc.memberRemove({ id: member?.id ?? 0n });
    await node.etcd.close();
    await remove(node.db);
    await expect(node.start()).rejects.toThrow('cannot be repaired');
  });

  it('brings a stale backend up to date', async () => {
    const { leader: node } = await cluster(1, 'restored');
    const state = await makeStale(node, node.db);
    await node.start();
    expect(await node.state()).toEqual(state);
  });

  it('repairs damage that the scrub finds three times, and stops at the fourth', async () => {
    const { leader: node, state } = await cluster(1, 'new', SCRUB);
    for (const count of [1, 2, 3]) {
      await damageValue(node);
      await node.healed(FROM_WAL, count);
      expect(await node.state()).toEqual(state);
    }
    expect(filesIn(`${node.db}.damaged`).size).toBeGreaterThan(0);
    await damageValue(node);
    await expect.poll(() => fatal.splice(0).join()).toContain('check the disk');
  });

  it.each(['range', 'put'])('repairs damage that a %s request finds', async (call) => {
    const { leader: node } = await cluster(1, 'new');
    await node.etcd.close();
    await node.start();
    await damageValue(node);
    const body = { key: btoa('large'), ...(call === 'put' && { ignore_value: true }) };
    await expect(
      post(node, `kv/${call}`, body).then(
        ({ ok }) => ok,
        () => false,
      ),
    ).resolves.toBe(false);
    await node.healed(FROM_WAL);
    expect(await node.etcd.client.get('large')).toBe(VALUE);
  });

  it('fails health checks and serves intact keys when it cannot be repaired', async () => {
    const { leader: node } = await cluster(1, 'restored', SCRUB);
    await damageValue(node);
    await expect.poll(() => node.get('/health')).toContain('STORAGE DAMAGED');
    expect(await node.get('/readyz')).toContain('data_corruption failed');
    await fill(node);
    expect(await node.etcd.client.get('restored')).toBe('yes');
    expect(await node.metric('damaged')).toBe(1);
    expect(existsSync(`${node.db}.damaged`)).toBe(false);
  });

  it.each(['kv/range', 'maintenance/hashkv', 'maintenance/snapshot'])(
    'responds to %s with a "storage is damaged" error if a value cannot be repaired',
    async (call) => {
      const { leader: node } = await cluster(1, 'restored');
      await node.etcd.close();
      await node.start();
      await damageValue(node);
      const response = await post(node, call, { key: btoa('large') });
      expect(await response.text()).toContain("etcdserver: member's storage is damaged");
    },
  );

  it('restarts after the scrub has found damage in the WAL', async () => {
    const { leader: node, state } = await cluster(1, 'new', SCRUB);
    await expect.poll(() => node.metric('last_scrub_timestamp_seconds')).toBeGreaterThan(0);
    expect(await node.metric('corruptions_total{part="wal"}')).toBe(0);
    flipBit(node.wal, VALUE);
    await expect.poll(() => node.metric('corruptions_total{part="wal"}')).toBe(1);
    const found = Date.now() / 1000;
    await expect.poll(() => node.metric('last_scrub_timestamp_seconds')).toBeGreaterThan(found);
    await node.etcd.close();
    await node.start();
    expect(await node.state()).toEqual(state);
  });

  it.each([
    ['damaged', (node: Node) => flipBit(node.wal, VALUE)],
    ['missing', (node: Node) => remove(node.wal)],
    ['stale', (node: Node) => makeStale(node, node.wal)],
  ])('refuses to start on a %s WAL', async (kind, damage) => {
    const { leader: node } = await cluster(1, 'new');
    await node.etcd.close();
    await damage(node);
    await expect(node.start()).rejects.toThrow(/member.wal.*Nothing was deleted.*member remove/);
    expect(existsSync(node.wal)).toBe(kind !== 'missing');
  });
});

describe('one of three members', { timeout: 60_000 }, () => {
  it('repairs its backend from a peer while it is the leader', async () => {
    const { leader, follower } = await cluster(3, 'restored', SCRUB);
    await damageValue(leader);
    await leader.healed(FROM_PEER);
    await fill(leader);
    expect(await leader.state()).toEqual(await follower.state());
  });

  it('keeps its directory locked while it waits for a peer to repair from, and keeps entries that the peer lacks', async () => {
    const { leader, follower, third } = await cluster(3, 'restored');
    await follower.etcd.close();
    await follower.start({ snapshotCount: 10_000 });
    await third.state();
    await third.etcd.close();
    await fill(leader);
    const state = await leader.state();
    await follower.etcd.close();
    await leader.etcd.close();
    await remove(follower.db);
    const starting = follower.start();
    await expect.poll(() => follower.get('/health')).toContain('STORAGE DAMAGED');
    expect(await follower.get('/livez')).toBe('ok\n');
    await expect(startEtcd({ dataDir: follower.dataDir })).rejects.toMatchObject({
      kind: 'locked',
    });
    await Promise.all([starting, third.start()]);
    expect([await follower.state(), await third.state()]).toEqual([state, state]);
  });

  it('does not help elect a lagging member after its own directory was wiped', async () => {
    const { leader, follower, third } = await cluster(3, 'new');
    await third.etcd.close();
    await leader.etcd.client.put('acknowledged', 'yes');
    await follower.etcd.close();
    await leader.etcd.close();
    await remove(follower.dataDir);
    const lines: string[] = [];
    const logger = pino({}, { write: (line) => lines.push(line) });
    const fast = { heartbeatInterval: 10, electionTimeout: 50 };
    const starting = [third.start({ ...fast, logger })];
    await expect.poll(async () => (await fetch(`${third.peerUrl}/members`)).ok).toBe(true);
    starting.push(follower.start({ initialClusterState: 'existing' }));
    const marker = join(follower.dataDir, 'member', 'wal-lost');
    await expect
      .poll(() => existsSync(marker) && lines.join().includes('peer became active'))
      .toBe(true);
    await Promise.all([...starting, leader.start()]);
    expect(await follower.etcd.client.get('acknowledged')).toBe('yes');
    await expect.poll(() => existsSync(marker)).toBe(false);
  });

  it('fails to start when the leader shows that its directory is an old copy', async () => {
    const { follower } = await cluster(3, 'new', { electionTimeout: 5000 });
    await makeStale(follower, follower.dataDir);
    await expect(follower.start()).rejects.toThrow(/WAL in .* is truncated or lost/);
    expect(existsSync(join(follower.dataDir, 'member', 'wal-lost'))).toBe(false);
  });
});
