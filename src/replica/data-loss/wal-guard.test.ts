import { describe, expect, it, vi } from 'vitest';
import { Gate } from '../../../test/support/gate.ts';
import { LoneReplica, SilentPeers } from '../../../test/support/lone-replica.ts';
import { must } from '../../base/assert.ts';
import { EMPTY_BYTES, hexId } from '../../base/types.ts';
import { openStorage } from '../../member/storage.ts';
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

it('a member stops if its leader counts on entries that its log lacks', async () => {
  const peers = new SilentPeers();
  const lone = await LoneReplica.start({ start, peers });
  peers.events?.message({ ...HEARTBEAT, commit: 4 });
  await lone.clock.settle();
  expect(lone.fatal).toMatchObject([
    { message: expect.stringContaining('it ends at entry 3, but more was acknowledged') },
  ]);
  expect(await hasMarker({ disk: lone.disk, config: lone.options.config }, 'wal-lost')).toBe(true);
});

it('a blank member names the peer whose member list it awaits', async () => {
  const peers = new SilentPeers();
  const lone = await LoneReplica.start({ start, peers });
  await lone.close();
  const dataDir = { disk: lone.disk, engine: lone.engine.restart() };
  const membersAt = () => Promise.reject(new Error('unreachable'));
  const { replica } = await lone.whileRunning(openStorage({ ...lone.options, dataDir, membersAt }));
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

describe('an emptied member hears from a leader that has no record of it, and', () => {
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

  it('stores nothing before the marker is durable, if the list came first', async () => {
    const { lone, raft, list, walWrite, receive } = await askingWithSlowMarker();
    await list.open();
    await receive(append);
    await walWrite.open();
    expect(raft.abstains).toBe(true);
    expect(await afterPowerLoss(lone)).toEqual({ lastIndex: 3, recovers: true });
  });

  it('keeps the marker if its recovery ends just as a leader reveals another loss', async () => {
    const { lone, list, walWrite, receive } = await asking();
    await receive(append);
    await list.open();
    await walWrite.open();
    const { config } = lone.options;
    const guard = lone.replica.walGuard as WalGuard;
    const stopped = guard.stop(verdictOn.shortLog(config, 4, null));
    guard.ownProposalApplied();
    guard.persisted({ term: 2, vote: from, commit: 4 });
    await stopped;
    await guard.close();
    expect(await hasMarker({ disk: lone.disk, config }, 'wal-lost')).toBe(true);
  });

  // The next two are the limit that docs/raft.md states under "What remains undetectable".
  it('does not notice its loss, if the append was durable first', async () => {
    const { lone, raft, list, walWrite, receive } = await asking();
    await receive(append);
    await walWrite.open();
    expect(list.count).toBe(1);
    await list.open();
    expect(raft.abstains).toBe(false);
    expect(await afterPowerLoss(lone)).toEqual({ lastIndex: 4, recovers: false });
  });

  it('is in that same state after a crash, if the append overtakes the marker', async () => {
    const { lone, raft, list, walWrite, receive } = await askingWithSlowMarker();
    await receive(append);
    await list.open();
    await walWrite.open();
    expect(raft.abstains).toBe(true);
    expect(await afterPowerLoss(lone)).toEqual({ lastIndex: 4, recovers: false });
  });
});
