/**
 * The cases in which members of Go's etcd end up with different keys (G1 to G4 of docs/reference/compat.md).
 * The releases that are not affected are the control.
 *
 * @module-tag ci-long
 */
import { describe, expect, it } from 'vitest';
import { withCluster } from '../cluster/support/cluster.ts';
import type { Member } from '../cluster/support/member.ts';
import { until } from '../support/until.ts';
import { olderThan } from './binaries.ts';
import { programsWith, RELEASES } from './etcd-releases.ts';
import type { Message } from './proto.ts';

const key = Buffer.from('key');
const other = Buffer.from('other');
const NOSPACE = { memberID: 1, alarm: 1 };

/** Whether each member has the key, by a linearizable read. Ours may first compare its keys. */
function whoHasKey(members: readonly Member[]): Promise<boolean[]> {
  const read = async ({ api }: Member) => {
    const reply = await api.call('KV/Range', { key });
    if (!reply.ok) expect(reply.text).toContain('keys may differ');
    return reply.ok && reply.message;
  };
  return Promise.all(
    members.map(async (one) => 'kvs' in (await until('a read', () => read(one), 60_000))),
  );
}

async function expectRefusal({ api }: Member, name: string, request: Message, text: string) {
  const reply = await api.call(name, request);
  expect(reply).toMatchObject({ ok: false, text: expect.stringContaining(text) });
}

/** Each has a put of the key refused, and then removes the reason without writing a key. */
const REFUSED_PUTS = {
  async 'a missing lease'(member: Member) {
    await expectRefusal(member, 'KV/Put', { key, lease: 1 }, 'lease not found');
    await member.api.must('Lease/LeaseGrant', { ID: 1, TTL: 1000 });
  },
  async 'an alarm'(member: Member) {
    await member.api.must('Maintenance/Alarm', { ...NOSPACE, action: 1 });
    await member.api.must('KV/DeleteRange', { key: other });
    await expectRefusal(member, 'KV/Put', { key }, 'space exceeded');
    await member.api.must('Maintenance/Alarm', { ...NOSPACE, action: 2 });
  },
};

describe.each(RELEASES)('etcd %s', (version) => {
  const txnThrough = 'G1: a transaction with a write and a failing range, sent to %s';
  it.each(['etcd', 'this server'])(txnThrough, async (target) => {
    const { ours, go, ctl } = await programsWith(version);
    await withCluster({ ctl }, async (cluster) => {
      await cluster.bootstrap([go, go, ours]);
      const [first, , third] = cluster.members as [Member, Member, Member];
      const proposer = target === 'etcd' ? first : third;
      const success = [{ request_put: { key } }, { request_range: { key, revision: 100 } }];
      await expectRefusal(proposer, 'KV/Txn', { success }, 'future revision');
      const writes = olderThan(version, 3, 7) && proposer === first;
      expect(await whoHasKey(cluster.members)).toEqual([false, writes, false]);
    });
  });

  it.each(Object.entries(REFUSED_PUTS))(
    'applies on restart a put refused for %s only if it is older than 3.5 (G2, G3)',
    async (_, refusePut) => {
      const { go, ctl } = await programsWith(version);
      await withCluster({ ctl }, async (cluster) => {
        await cluster.bootstrap([go, go, go]);
        const [member] = cluster.members as [Member];
        await member.api.must('KV/Put', { key: other });
        await refusePut(member);
        await member.stop();
        await cluster.restart(member);
        expect(await whoHasKey(cluster.members)).toEqual([olderThan(version, 3, 5), false, false]);
      });
    },
  );
});

it("etcd 3.5.16 applies a write-only user's prev_kv transaction, which 3.5.37 and we deny (G4)", async () => {
  const { ours, go: older, ctl } = await programsWith('3.5.16');
  const { go: newer } = await programsWith('3.5.37');
  await withCluster({ ctl, flags: ['--bcrypt-cost=4'] }, async (cluster) => {
    await cluster.bootstrap([older, newer, ours]);
    const [{ api }] = cluster.members as [Member];
    for (const name of ['root', 'app']) {
      await api.must('Auth/UserAdd', { name, password: name });
      await api.must('Auth/RoleAdd', { name });
      await api.must('Auth/UserGrantRole', { user: name, role: name });
    }
    await api.must('Auth/RoleGrantPermission', { name: 'app', perm: { permType: 1, key } });
    await api.must('Auth/AuthEnable', {});
    await api.login('app', 'app');
    await api.must('KV/Txn', { success: [{ request_put: { key, prev_kv: true } }] });
    for (const member of cluster.members) await member.api.login('root', 'root');
    expect(await whoHasKey(cluster.members)).toEqual([true, false, false]);
  });
});
