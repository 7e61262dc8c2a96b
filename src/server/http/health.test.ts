import { afterEach, beforeEach, expect, it } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';
import { post } from '../../../test/support/post.ts';
import type { Etcd } from '../../index.ts';

let etcd: Etcd;

beforeEach(async () => {
  etcd = await startEtcd({ memory: true });
});
afterEach(() => etcd.close());

async function get(path: string): Promise<string> {
  const answer = await fetch(`${etcd.clientUrls[0]}${path}`);
  return `${answer.status} ${await answer.text()}`;
}

it('health checks pass with auth enabled, because they read as root', async () => {
  for (const [path, body] of [
    ['auth/user/add', { name: 'root', password: 'r' }],
    ['auth/role/add', { name: 'root' }],
    ['auth/user/grant', { user: 'root', role: 'root' }],
    ['auth/enable', {}],
  ] as const) {
    expect((await post(etcd, path, body)).status).toBe(200);
  }
  expect((await post(etcd, 'kv/range', { key: 'YQ==' })).status).toBe(400);
  expect(await get('/health')).toBe('200 {"health":"true","reason":""}');
  expect(await get('/readyz')).toBe('200 ok\n');
  expect(await get('/livez')).toBe('200 ok\n');
});
