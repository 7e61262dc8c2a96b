// `extJoin` in the test kit, which reaches the endpoints through grpc-js.

import { expect, it, vi } from 'vitest';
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

it('a second process with the name of a running member does not replace it, and a removed member stops', async () => {
  const onRemoved = vi.fn();
  await using initialMember = await startEtcd({ name: 'founder', strictReconfigCheck: false });
  const options = { name: 'joiner', extJoin: initialMember.clientUrls };
  await using member = await startEtcd({ ...options, onRemoved });
  // With the same client URLs, only the peer port can show that the member is running.
  const copy = startEtcd({ ...options, advertiseClientUrls: member.clientUrls });
  await expect(copy).rejects.toThrow('is running');
  await initialMember.client.rpc.memberRemove({ id: BigInt(`0x${member.memberId}`) });
  await expect.poll(() => onRemoved).toHaveBeenCalledOnce();
});
