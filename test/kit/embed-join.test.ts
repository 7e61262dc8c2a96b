// `extJoin` in the test kit, which reaches the endpoints through grpc-js.

import { expect, it } from 'vitest';
import { startEtcd } from '../../src/index.ts';

it.each([
  ['real', 'etcd-node'],
  ['manual', 'etcd-node'],
  ['manual', '3.7'],
] as const)(
  'a member joins with extJoin and serves reads and writes (time: %s, behaveAs: %s)',
  async (time, behaveAs) => {
    await using initialMember = await startEtcd({ name: 'founder', time, behaveAs });
    await initialMember.client.put('key', 'value');
    await using member = await startEtcd({
      name: 'joiner',
      time,
      behaveAs,
      extJoin: initialMember.clientUrls,
    });
    await member.client.put('reply', 'value');
    expect(await member.client.get('key')).not.toBeNull();
    expect(await initialMember.client.get('reply')).not.toBeNull();
  },
);

it("a member joins in manual time even if the leader's first append arrives before the MemberAdd response", async () => {
  await using initialMember = await startEtcd({ name: 'founder', time: 'manual' });
  const link = await initialMember.link();
  // The response to the addition is late, and the append is not.
  link.delay('30ms');
  await using member = await startEtcd({ time: 'manual', extJoin: link.clientUrls });
  await member.client.put('reply', 'value');
  expect(await initialMember.client.get('reply')).toBe('value');
});
