// Seeded requests of every kind that changes a member's state, and a reading of all of that state.
import type { Random } from '../../src/base/ports.ts';
import type { EtcdClient } from '../../src/index.ts';
import { pick } from './damages.ts';
import { READS } from './member.ts';
import { noise } from './rows.ts';

export const ROOT = { username: 'root', password: 'secret' };
const [ACTIVATE, DEACTIVATE, NOSPACE] = [1, 2, 1];

type Step = (client: EtcdClient, random: Random) => Promise<unknown>;

const name = (prefix: string, random: Random, count = 3) => `${prefix}${random.below(count)}`;
const lease = (random: Random) => BigInt(1 + random.below(4));
const pair = (random: Random) => ({
  key: name('key', random, 12),
  value: noise(`${random.u64()}`, pick([5, 200, 3000], random)),
});

const STEPS: readonly Step[] = [
  ...Array<Step>(5).fill(({ rpc }, random) => rpc.put(pair(random))),
  ({ rpc }, random) => rpc.put({ ...pair(random), lease: lease(random) }),
  ({ rpc }, random) => rpc.deleteRange({ key: name('key', random, 12) }),
  ({ rpc }, random) =>
    rpc.txn({
      success: [pair(random), { ...pair(random), key: 'other' }].map((value) => ({
        request: { case: 'requestPut', value },
      })),
    }),
  async ({ rpc }, random) => {
    const { header } = await rpc.range({ key: 'key' });
    return rpc.compact({ revision: 1 + random.below(header?.revision ?? 1), physical: true });
  },
  ({ rpc }, random) => rpc.leaseGrant({ id: lease(random), ttl: 10_000 + random.below(100) }),
  ({ rpc }, random) => rpc.leaseRevoke({ id: lease(random) }),
  ({ rpc }, random) => rpc.userAdd({ name: name('user', random), password: 'p' }),
  ({ rpc }, random) => rpc.userDelete({ name: name('user', random) }),
  ({ rpc }, random) => rpc.roleAdd({ name: name('role', random) }),
  ({ rpc }, random) =>
    rpc.userGrantRole({ user: name('user', random), role: name('role', random) }),
  ({ rpc }, random) =>
    rpc.roleGrantPermission({ name: name('role', random), perm: { key: name('key', random) } }),
  // A learner that never starts. Its URL is on loopback, at a port that nothing serves.
  ({ rpc }, random) =>
    rpc.memberAdd({ peerUrls: [`http://127.0.0.1:${1 + random.below(3)}`], isLearner: true }),
  async ({ rpc }) => {
    const learner = (await rpc.memberList({})).members.find(({ isLearner }) => isLearner);
    return learner && rpc.memberRemove({ id: learner.id });
  },
  async ({ rpc }, random) => {
    await rpc.alarm({ action: ACTIVATE, memberId: 1n, alarm: NOSPACE });
    await rpc.put(pair(random)).catch(() => {});
    await rpc.alarm({ action: DEACTIVATE, memberId: 1n, alarm: NOSPACE });
  },
];

/** Refused requests are part of a history. A request that gets no response is an error. */
export async function live(client: EtcdClient, random: Random, steps: number): Promise<void> {
  for (let i = 0; i < steps; i++) {
    await pick(STEPS, random)(client, random).catch((error: Error & { code?: string }) => {
      if (!/PRECONDITION|NOT_FOUND|OUT_OF_RANGE/.test(error.code ?? '')) throw error;
    });
  }
}

export async function enableAuth({ rpc }: EtcdClient): Promise<void> {
  await rpc.userAdd({ name: ROOT.username, password: ROOT.password });
  await rpc.roleAdd({ name: 'root' });
  await rpc.userGrantRole({ user: 'root', role: 'root' });
  await rpc.authEnable({});
}

/** Learners keep a member from knowing that it is alone, so it would wait for them to help. */
export async function removeLearners({ rpc }: EtcdClient): Promise<void> {
  for (const { id, isLearner } of (await rpc.memberList({})).members) {
    if (isLearner) await rpc.memberRemove({ id });
  }
}

/** `hash` covers every row: passwords, permissions, TTLs, removed members and alarms too. */
export async function wholeState(client: EtcdClient): Promise<unknown> {
  const reads = await Promise.all(READS.map((read) => read(client)));
  return {
    reads,
    users: (await client.rpc.userList({})).users,
    hash: (await client.rpc.hash({})).hash,
  };
}
