/** Seeds, forks, resets and credentials of embedded members, and options of earlier versions. */

import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { connect } from '../../src/index.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

let dataDir = '';
beforeEach(async () => {
  dataDir = await mkdtemp(join(tmpdir(), 'etcd-state-'));
});
afterEach(() => rm(dataDir, { recursive: true }));

describe('an embedded store', () => {
  it('runs fork(), reset() and close() in call order when they are not awaited', async () => {
    await using etcd = await startEtcd({ seed: { a: '1' } });
    await etcd.client.put('a', '2');
    const [before, , after] = await Promise.all([etcd.fork(), etcd.reset(), etcd.fork()]);
    expect([await before.dump(), await after.dump()]).toEqual([{ a: '2' }, { a: '1' }]);
    await Promise.all([before.reset(), before.close(), after.close()]);
    await expect(fetch(`${before.clientUrls[0]}/version`)).rejects.toThrow();
  });

  it('serves dump(), diff() and history() without credentials and without triggering an injected fault', async () => {
    await using etcd = await startEtcd({ seed: { a: Buffer.from([255]) }, auth: true });
    await etcd.client.auth.changePassword('root', 'other');
    const fault = etcd.fail();
    expect(await etcd.dump()).toEqual({ a: { base64: '/w==' } });
    expect(await etcd.diff(1)).toEqual({ a: { from: null, to: 'base64:/w==' } });
    expect(await etcd.diff(0)).toEqual(await etcd.diff(1));
    for (const from of [-1, undefined as never]) {
      await expect(etcd.diff(from)).rejects.toThrow('diff needs the revision to compare with');
    }
    expect(await etcd.history('a')).toHaveLength(1);
    expect(fault.hits).toBe(0);
  });

  it('that is forked from a cluster member lists only itself as a member', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    await using fork = await cluster.member('m2').fork();
    const { peerUrls, clientUrls } = fork;
    expect(await fork.client.cluster.members()).toMatchObject([{ peerUrls, clientUrls }]);
  });

  it.each([1, 3])(
    'that reopens existing data on disk ignores the seed and rejects reset() (members: %i)',
    async (size) => {
      const options = { dataDir, seed: { a: 'seed' }, auth: true };
      const start = () => (size === 1 ? startEtcd(options) : startCluster(size, options));
      {
        await using first = await start();
        await first.client.put('a', 'written');
      }
      await using second = await start();
      await expect(second.reset()).rejects.toThrow('would delete data that existed before');
      expect(await second.client.get('a')).toBe('written');
    },
  );

  it.each([true, false])('includes v2 keys in fork() and reset() (memory: %s)', async (memory) => {
    await using etcd = await startEtcd({ enableV2: true, memory, dataDir });
    const url = ({ clientUrls }: typeof etcd) => `${clientUrls[0]}/v2/keys/a`;
    expect((await fetch(`${url(etcd)}?value=1`, { method: 'PUT' })).status).toBe(201);
    await using fork = await etcd.fork();
    await Promise.all([etcd.reset(), fork.reset()]);
    expect((await fetch(url(etcd))).status).toBe(404);
    expect(await (await fetch(url(fork))).json()).toMatchObject({ node: { value: '1' } });
  });

  it('cannot be reopened with another cluster size or without members.json', async () => {
    await (await startCluster(2, { dataDir })).close();
    await expect(startCluster(3, { dataDir })).rejects.toThrow('cluster of 2 members, not 3');
    await rm(join(dataDir, 'members.json'));
    await expect(startCluster(2, { dataDir })).rejects.toThrow('has no members.json');
  });

  it('whose seeding failed is seeded in full at the next start', async () => {
    const options = {
      dataDir,
      walDir: join(dataDir, 'log'),
      seed: { a: '1', b: 'x'.repeat(5000) },
    };
    await expect(startEtcd({ ...options, maxRequestBytes: 2000 })).rejects.toThrow('too large');
    await using etcd = await startEtcd(options);
    expect(await etcd.dump()).toEqual(options.seed);
  });
});

describe('credentials', () => {
  it('limit each user to the configured prefixes, over verified TLS', async () => {
    const app = { password: 'secret', read: ['config/'], readWrite: ['app/'] };
    await using etcd = await startEtcd({ tls: true, auth: { users: { app } } });
    const { clientUrls, connectOptions, caFile } = etcd;
    expect(connectOptions.tls).toEqual({ ca: expect.stringContaining('BEGIN CERTIFICATE') });
    await using user = connect(clientUrls, {
      ...connectOptions,
      username: 'app',
      password: 'secret',
    });
    await user.put('app/a', '1');
    expect(await user.get('config/a')).toBeNull();
    await expect(user.put('config/a', '1')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' });
    expect(existsSync(caFile ?? '')).toBe(true);
    await etcd.close();
    expect(existsSync(caFile ?? '')).toBe(false);
  });

  it('from autoTls and peerAutoTls make a cluster serve TLS', async () => {
    await using cluster = await startCluster(2, { autoTls: true, peerAutoTls: true });
    const urls = [...cluster.clientUrls, ...cluster.member('m1').peerUrls];
    expect(urls.map((url) => new URL(url).protocol)).toEqual(['https:', 'https:', 'https:']);
    expect(await cluster.client.get('a')).toBeNull();
  });
});

describe('a relative dataDir', () => {
  it('stays the same after chdir, and is created only for a member on disk', async () => {
    const script = `
      import { startCluster, startEtcd } from '${new URL('../../dist/index.mjs', import.meta.url)}';
      for (const options of [{ memory: false }, { memory: true, dataDir: 'unused' }, {}, {}]) {
        await (await startEtcd(options)).close();
      }
      await (await startCluster(1, { memory: false })).close();
      const starting = startCluster(1, { dataDir: 'relative' });
      process.chdir('default.etcd');
      const cluster = await starting;
      await cluster.client.put('a', 'kept');
      console.log(await (await cluster.restart('m1')).client.get('a'));
      await cluster.close();`;
    const words = ['--input-type=module', '-e', script];
    const { stdout } = await promisify(execFile)(process.execPath, words, { cwd: dataDir });
    expect(stdout).toBe('kept\n');
    expect((await readdir(dataDir)).sort()).toEqual(['default.etcd', 'relative']);
  });
});
