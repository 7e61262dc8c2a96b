/** `behaveAs` reaches members however they are started, and gives a cluster etcd's timing. */

import { mkdtempDisposable } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import type * as api from '../../src/index.ts';
import { startCluster, startEtcd } from '../../src/index.ts';
import { startControl } from '../../src/kit/control/server.ts';
import { controlCaller } from '../support/control.ts';
import { post as gateway } from '../support/post.ts';

// A thread needs the build.
const built: typeof api = createRequire(import.meta.url)('../../dist/index.js');
const control = await startControl();
afterAll(() => control[Symbol.asyncDispose]());
const { post, send, close } = controlCaller(control);

type Server = Pick<api.Etcd, 'clientUrls'>;

/** Only etcd-node's gateway adds the field `error`. */
async function behaviorOf(server: Server): Promise<string> {
  const response = await gateway(server, 'kv/put', {});
  expect(response.status).toBe(400);
  return 'error' in ((await response.json()) as object) ? 'etcd-node' : '3.7';
}

/** One and a half election timeouts, rounded up. */
async function leastTtlOf(server: Server): Promise<number> {
  const response = await gateway(server, 'lease/grant', { TTL: 1 });
  return Number(((await response.json()) as { TTL: string }).TTL);
}

describe.each([
  ['3.7', {}],
  ['etcd-node', { behaveAs: 'etcd-node' }],
] as const)('behaveAs %s, from the options %j,', (behaveAs, options) => {
  it('applies in a thread, also after a restart or reset and in a fork', async () => {
    await using etcd = await built.startEtcdInThread(options);
    await using fork = await etcd.fork();
    expect(await behaviorOf(fork)).toBe(behaveAs);
    for (const operation of [() => undefined, etcd.restart, etcd.reset]) {
      await operation();
      expect(await behaviorOf(etcd)).toBe(behaveAs);
    }
  });

  it('applies to the stores, clusters and added members of the control API', async () => {
    const store = await post('/stores', options);
    const cluster = await post('/clusters', { size: 1, ...options, time: 'manual' });
    const added = await post(`${cluster.path}/addMember`);
    for (const server of [store, cluster, added]) expect(await behaviorOf(server)).toBe(behaveAs);
    for (const { path } of [store, cluster]) await close(path);
  });
});

it.each([
  [{ keepAlive: true }, 'etcd-node'],
  [{ keepAlive: true, behaveAs: '3.7' }, '3.7'],
  [{ keepAlive: true, memory: true }, '3.7'],
  [{}, '3.7'],
] as const)('a member with a dataDir and %j behaves as %s', async (options, behaveAs) => {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'behave-as-'));
  await using etcd = await startEtcd({ dataDir: dir.path, ...options });
  expect(await behaviorOf(etcd)).toBe(behaveAs);
});

it('the control API rejects an unknown or numeric behaveAs', async () => {
  for (const behaveAs of ['3.5', 3.7]) {
    expect(await send('POST', '/stores', { behaveAs })).toEqual({
      status: 400,
      body: { error: expect.stringContaining('behaveAs') },
    });
  }
});

it.each([
  [{ behaveAs: 'etcd-node' }, 1],
  [{}, 2],
  [{ heartbeatInterval: 20, electionTimeout: 200 }, 1],
  [{ electionTimeout: 200 }, 1],
] as const)(
  'with the options %j, the election timeout gives a minimum lease TTL of %i s',
  async (options, ttl) => {
    await using cluster = await startCluster(1, options);
    expect(await leastTtlOf(cluster)).toBe(ttl);
  },
);
