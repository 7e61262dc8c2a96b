// `extJoin` in the test kit, which reaches the endpoints through grpc-js.

import { expect, it } from 'vitest';
import { startEtcd } from '../../src/index.ts';

it.each(['real', 'manual'] as const)('joins in %s time, and serves as a voter', async (time) => {
  await using founder = await startEtcd({ name: 'founder', time });
  await founder.client.put('key', 'value');
  await using member = await startEtcd({ name: 'joiner', time, extJoin: founder.clientUrls });
  await member.client.put('reply', 'value');
  expect(await member.client.get('key')).not.toBeNull();
  expect(await founder.client.get('reply')).not.toBeNull();
});
