// `extJoin` in the test kit, which reaches the endpoints through grpc-js.

import { expect, it } from 'vitest';
import { startEtcd } from '../../src/index.ts';

it.each([
  ['real', 'etcd-node'],
  ['manual', 'etcd-node'],
  ['manual', '3.7'],
] as const)('joins in %s time as %s, and serves as a voter', async (time, behaveAs) => {
  await using founder = await startEtcd({ name: 'founder', time, behaveAs });
  await founder.client.put('key', 'value');
  await using member = await startEtcd({
    name: 'joiner',
    time,
    behaveAs,
    extJoin: founder.clientUrls,
  });
  await member.client.put('reply', 'value');
  expect(await member.client.get('key')).not.toBeNull();
  expect(await founder.client.get('reply')).not.toBeNull();
});
