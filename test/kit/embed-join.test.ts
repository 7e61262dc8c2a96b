// `extJoin` in the test kit, which reaches the endpoints through grpc-js.

import { expect, it } from 'vitest';
import { startEtcd } from '../../src/index.ts';

it('joins a running member, and serves as a voter when its start resolves', async () => {
  await using founder = await startEtcd({ name: 'founder' });
  await founder.client.put('key', 'value');
  await using member = await startEtcd({ name: 'joiner', extJoin: founder.clientUrls });
  await member.client.put('reply', 'value');
  expect(await member.client.get('key')).not.toBeNull();
  expect(await founder.client.get('reply')).not.toBeNull();
});
