/** A right test whose fault has tested nothing gets advice that applies to it, and that works. */

import { createRequire } from 'node:module';
import { describe, expect, it } from 'vitest';
import type * as api from '../../src/index.ts';
import { startCluster, startEtcd } from '../../src/index.ts';
import { startControl } from '../../src/kit/control/server.ts';
import { controlCaller } from '../support/control.ts';
import { gatewayPut } from '../support/post.ts';

// A thread needs the build.
const built: typeof api = createRequire(import.meta.url)('../../dist/index.js');
const QUICK = { downtime: 0 } as const;

const verdictOf = (etcd: { close(): Promise<void> }): Promise<string> =>
  etcd.close().then(
    () => 'passed',
    ({ message }) => message,
  );

describe('a service that starts while etcd is down', () => {
  it('is told of a link and of optional(), and not of its clientUrls', async () => {
    const etcd = await startEtcd();
    await etcd.stop();
    await expect(gatewayPut(etcd, 'a')).rejects.toThrow();
    const verdict = await verdictOf(etcd);
    expect(verdict).toMatch(/while etcd is down, connect it through a link.*optional\(\)/);
    expect(verdict).not.toContain('clientUrls');
  });

  it('passes through a link', async () => {
    const etcd = await startEtcd();
    await etcd.stop();
    await expect(gatewayPut(await etcd.link(), 'a')).rejects.toThrow();
    expect(await verdictOf(etcd)).toBe('passed');
  });
});

describe('a fault without a hit', () => {
  it.each<[string, (etcd: api.Etcd) => unknown]>([
    ['fail', (etcd) => etcd.fail({ method: 'range' })],
    ['pause', (etcd) => etcd.pause()],
  ])('suggests optional() for a %s that follows the calls of a cache', async (_, inject) => {
    const etcd = await startEtcd();
    await etcd.client.get('a');
    inject(etcd);
    expect(await verdictOf(etcd)).toMatch(/never hit.*serves from a cache.*optional\(\)/);
  });

  it('does not suggest it if a later call came close', async () => {
    const etcd = await startEtcd();
    etcd.fail({ method: 'txn', key: 'a' });
    await etcd.client.put('a', '1');
    expect(await verdictOf(etcd)).toMatch(/tested nothing\.\nThese calls came close/);
  });

  it('suggests the clientUrls if there has been no client', async () => {
    const etcd = await startEtcd();
    etcd.fail();
    const verdict = await verdictOf(etcd);
    expect(verdict).toMatch(/never hit.*Give your service this etcd's clientUrls/);
    expect(verdict).not.toContain('optional');
  });
});

describe.each(['stop', 'crash', 'restart'] as const)('optional() of a %s', (name) => {
  const ONLY_THE_FIRST = /^The fault \w+\.restart\(\) tested nothing.*$/;

  it.each([
    ['a member', startEtcd],
    ['a thread', built.startEtcdInThread],
  ])('excuses only that outage of %s', async (_, start) => {
    const etcd = await start(QUICK);
    await etcd.restart();
    await (await etcd[name]()).optional();
    expect(await verdictOf(etcd)).toMatch(ONLY_THE_FIRST);
  });

  it('excuses only that outage of a cluster', async () => {
    const cluster = await startCluster(1, QUICK);
    await cluster.restart('m1');
    (await cluster[name]('m1')).optional();
    expect(await verdictOf(cluster)).toMatch(ONLY_THE_FIRST);
  });

  it.each([
    ['/stores', {}, {}],
    ['/clusters', { size: 1 }, { name: 'm1' }],
  ])('excuses only that outage in %s of the control API', async (kind, options, member) => {
    await using control = await startControl({ defaults: QUICK });
    const { post, send } = controlCaller(control);
    const { path } = await post(kind, options);
    await post(`${path}/restart`, member);
    await post(`${(await post(`${path}/${name}`, member)).outage}/optional`);
    expect((await send('DELETE', path)).body.error).toMatch(ONLY_THE_FIRST);
  });
});

it('optional() of a restart does not excuse the stop before it', async () => {
  const etcd = await startEtcd(QUICK);
  await etcd.stop();
  (await etcd.restart()).optional();
  expect(await verdictOf(etcd)).toContain('stop() tested nothing');
});

it.each([
  ['a member', startEtcd],
  ['a cluster', () => startCluster(1)],
  ['a thread', built.startEtcdInThread],
])('a library may change the clientUrls that it gets from %s', async (_, start) => {
  await using etcd = await start();
  etcd.clientUrls.pop();
  expect(etcd.clientUrls).toHaveLength(1);
});
