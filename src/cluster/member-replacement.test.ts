import { expect, it, vi } from 'vitest';
import { FakeCluster, memberId } from '../../test/support/fake-cluster.ts';
import { errors } from '../base/errors.ts';
import { silentLog } from '../log/log.ts';
import { MemberChanges } from './member-changes.ts';
import { replaceMember } from './member-replacement.ts';

/** Members 1 to 3 are voters, of which 1 leads, and member 4 is a learner. */
async function setUp() {
  const replica = Object.assign(await FakeCluster.of(3, 1), {
    isLeader: true,
    readBarrier: vi.fn(),
  });
  let nowMs = 10_000;
  const clock = {
    now: () => 0,
    monotonic: () => nowMs,
    every(ms: number, tick: () => void) {
      nowMs += ms;
      queueMicrotask(tick);
      return () => {};
    },
  };
  const effects: unknown[] = [];
  const version = vi.fn(async () => ({ jointChanges: true }));
  const deps = {
    replica,
    clock,
    peers: { version },
    changes: new MemberChanges({ replica, strict: true, clock, log: silentLog() }),
    changeMembers: async (steps: unknown) => effects.push(steps),
    leaderTransfer: { transferBeforeStop: async () => effects.push('transfer') },
  };
  const request = { voterId: memberId(1), learnerId: memberId(4) };
  const caller = { cancelled: false };
  const replace = () => replaceMember(deps as never, request, caller as never);
  return { replica, version, request, caller, effects, replace };
}

it.each([
  [1, ['transfer', [{ promote: 4n }, { remove: 1n }]]],
  [2, [[{ promote: 4n }, { remove: 2n }]]],
])(
  'voter %i is replaced in one change, and gives up any leadership first',
  async (id, expected) => {
    const { request, effects, replace } = await setUp();
    request.voterId = memberId(id);
    await replace();
    expect(effects).toEqual(expected);
  },
);

it.each<[string, (given: Awaited<ReturnType<typeof setUp>>) => unknown]>([
  ['has only 99 of 100 entries', ({ replica }) => replica.match.set(memberId(4), 99)],
  ['(m3) does not respond', ({ replica }) => replica.active.delete(memberId(3))],
  ['(m4) does not respond', ({ replica }) => replica.active.delete(memberId(4))],
  ['(m2) does not respond', ({ version }) => version.mockRejectedValueOnce(new Error('refused'))],
  ["runs Go's etcd", ({ version }) => version.mockResolvedValueOnce({} as never)],
  ['unhealthy', ({ replica }) => replica.active.set(memberId(2), 9000).set(memberId(3), 9000)],
  ['is not a voter', ({ request }) => Object.assign(request, { voterId: 4n })],
  ['is not a learner', ({ request }) => Object.assign(request, { learnerId: 2n })],
  [
    '9 is not in the cluster',
    ({ request }) => Object.assign(request, { voterId: 9n, learnerId: 2n }),
  ],
  ['not leader', ({ replica }) => Object.assign(replica, { isLeader: false })],
  ['timed out', ({ replica }) => replica.readBarrier.mockRejectedValue(errors.timeout)],
  ['context canceled', ({ caller }) => Object.assign(caller, { cancelled: true })],
])('a replacement that fails with "%s" changes nothing', async (message, arrange) => {
  const given = await setUp();
  arrange(given);
  await expect(given.replace()).rejects.toThrow(message);
  expect(given.effects).toEqual([]);
});

it('a repeated replacement succeeds only if the learner votes and the change is complete', async () => {
  const { replica, request, effects, replace } = await setUp();
  request.voterId = memberId(2);
  await replica.changeMembership({
    type: 'remove-node',
    nodeId: memberId(2),
    context: Buffer.of(),
  });
  await expect(replace()).rejects.toThrow('2 is not in the cluster');
  request.learnerId = memberId(3);
  await replace();
  replica.whenMembersSettled = () => Promise.reject(errors.timeout);
  await expect(replace()).rejects.toBe(errors.timeout);
  expect(effects).toEqual([]);
});
