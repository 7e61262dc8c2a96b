import { describe, expect, it, vi } from 'vitest';
import { Gate } from '../../../test/support/gate.ts';
import { LoneReplica, SilentPeers } from '../../../test/support/lone-replica.ts';
import { must } from '../../base/assert.ts';
import { EMPTY_BYTES, hexId } from '../../base/types.ts';
import { openReplicatedStore } from '../../member/replicated-store.ts';
import type { Message } from '../../raft/messages.ts';
import { bootstrapMembers } from '../bootstrap/new-cluster.ts';
import { hasMarker } from './markers.ts';
import { verdictOn } from './policy.ts';
import type { WalGuard } from './wal-guard.ts';

const start = {
  kind: 'new',
  name: 'm1',
  clusterToken: 'token',
  initialCluster: [1, 2, 3].map((n) => ({ name: `m${n}`, peerUrls: [`http://10.0.0.${n}:2380`] })),
} as const;
const idOf = (wanted: string) =>
  must(
    bootstrapMembers(start).find(({ name }) => name === wanted),
    'an initial member',
  ).id;
const [from, to] = [idOf('m2'), idOf('m1')];
const HEARTBEAT = { type: 'heartbeat', from, to, term: 2, context: EMPTY_BYTES } as const;

it('a member stops if its leader commits entries that its log has lost', async () => {
  const peers = new SilentPeers();
  const lone = await LoneReplica.start({ start, peers });
  peers.events?.message({ ...HEARTBEAT, commit: 4 });
  await lone.clock.settle();
  expect(lone.fatal).toMatchObject([
    { message: expect.stringContaining('it ends at entry 3, but more was acknowledged') },
  ]);
  expect(await hasMarker({ disk: lone.disk, config: lone.options.config }, 'wal-lost')).toBe(true);
});

it('an empty member reports which peer it is waiting on for the member list', async () => {
  const peers = new SilentPeers();
  const lone = await LoneReplica.start({ start, peers });
  await lone.close();
  const dataDir = { disk: lone.disk, engine: lone.engine.restart() };
  const membersAt = () => Promise.reject(new Error('unreachable'));
  const { replica } = await lone.whileRunning(
    openReplicatedStore({ ...lone.options, dataDir, membersAt }),
  );
  replica.start();
  await lone.clock.settle();
  expect(replica.awaited).toBeNull();
  peers.events?.message({ ...HEARTBEAT, commit: 0 });
  await lone.clock.settle();
  expect(replica.awaited).toEqual({
    reason: expect.stringContaining("a peer's member list"),
    members: [`${hexId(from)}=http://10.0.0.2:2380`],
  });
});

describe('a member that lost its data and hears from a leader with no record of it', () => {
  const append: Message = {
    type: 'app',
    from,
    to,
    term: 2,
    index: 3,
    logTerm: 1,
    entries: [{ type: 'normal', index: 4, term: 2, data: EMPTY_BYTES }],
    commit: 3,
  };
  /** From the third member, whose member list shows that the emptied one has run before. */
  const preVote: Message = {
    type: 'pre-vote',
    from: idOf('m3'),
    to,
    term: 4,
    index: 9,
    logTerm: 3,
    context: EMPTY_BYTES,
  };

  /** Starts the member, which asks for that list. The list and each WAL write wait at a gate. */
  async function asking(lone = new LoneReplica()) {
    const peers = new SilentPeers();
    const [list, walWrite] = [new Gate(), new Gate()];
    const members = bootstrapMembers(start).map((member) => ({
      ...member,
      clientUrls: ['http://10.0.0.1:2379'],
      isLearner: false,
    }));
    const membersAt = async () => {
      await list.pass();
      return { clusterId: lone.replica.clusterId, members };
    };
    await lone.open({ start, peers, membersAt });
    const { raft, wal } = lone.started;
    const write = wal.append.bind(wal);
    vi.spyOn(wal, 'append').mockImplementation(async (batch) => {
      await walWrite.pass();
      await write(batch);
    });
    const receive = async (message: Message): Promise<void> => {
      peers.events?.message(message);
      await lone.clock.settle();
    };
    await receive(preVote);
    return { lone, raft, list, walWrite, receive };
  }

  /** Starts the member as `asking` does, on a disk that never completes the marker's write. */
  async function askingWithSlowMarker() {
    const member = await asking();
    vi.spyOn(member.lone.disk, 'syncDir').mockImplementationOnce(new Gate().pass);
    return member;
  }

  async function afterPowerLoss(lone: LoneReplica) {
    lone.crash(() => false);
    const { raft, list } = await asking(lone);
    await list.open();
    return { lastIndex: raft.lastIndex, recovers: raft.abstains };
  }

  it('stores nothing before the wal-lost marker is durable, if the member list arrives first', async () => {
    const { lone, raft, list, walWrite, receive } = await askingWithSlowMarker();
    await list.open();
    await receive(append);
    await walWrite.open();
    expect(raft.abstains).toBe(true);
    expect(await afterPowerLoss(lone)).toEqual({ lastIndex: 3, recovers: true });
  });

  it('keeps the wal-lost marker if another loss is detected just as its recovery ends', async () => {
    const { lone, list, walWrite, receive } = await asking();
    await receive(append);
    await list.open();
    await walWrite.open();
    const { config } = lone.options;
    const guard = lone.replica.walGuard as WalGuard;
    const stopped = guard.stop(verdictOn.emptiedLog(config, 4, null));
    guard.ownProposalApplied();
    guard.persisted({ term: 2, vote: from, commit: 4 });
    await stopped;
    await guard.close();
    expect(await hasMarker({ disk: lone.disk, config }, 'wal-lost')).toBe(true);
  });

  // The next two are the limit that docs/internals/raft.md states under "What remains undetectable".
  it('does not detect the loss if an append is durable before the member list arrives', async () => {
    const { lone, raft, list, walWrite, receive } = await asking();
    await receive(append);
    await walWrite.open();
    expect(list.count).toBe(1);
    await list.open();
    expect(raft.abstains).toBe(false);
    expect(await afterPowerLoss(lone)).toEqual({ lastIndex: 4, recovers: false });
  });

  it('forgets the loss in a crash if an append is durable before the wal-lost marker', async () => {
    const { lone, raft, list, walWrite, receive } = await askingWithSlowMarker();
    await receive(append);
    await list.open();
    await walWrite.open();
    expect(raft.abstains).toBe(true);
    expect(await afterPowerLoss(lone)).toEqual({ lastIndex: 4, recovers: false });
  });
});
