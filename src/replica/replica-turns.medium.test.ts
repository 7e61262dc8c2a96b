// Runs one replica of a cluster of three. The test sends and receives the other members' messages.

import { describe, expect, it, vi } from 'vitest';
import { Gate } from '../../test/support/gate.ts';
import { type Payload, putEntry } from '../../test/support/log-tail.ts';
import {
  type LoneOptions,
  LoneReplica,
  SilentPeers,
  TICK_MS,
} from '../../test/support/lone-replica.ts';
import { putRequest } from '../../test/support/put-request.ts';
import { must } from '../base/assert.ts';
import { clusterVersionRow } from '../base/buckets.ts';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { EMPTY_BYTES, type LeaseId, type MemberId } from '../base/types.ts';
import { AlarmAction, AlarmType } from '../codec/gen/etcdserverpb.ts';
import { openReplicatedStore } from '../member/replicated-store.ts';
import { EMPTY_CONF_STATE } from '../raft/membership.ts';
import type { Message } from '../raft/messages.ts';
import type { SnapMessage } from '../raft/peers.ts';
import { Wal } from '../wal/wal.ts';
import { checkPosition, writeSnapshotRecord } from './bootstrap/bootstrap.ts';
import { bootstrapMembers } from './bootstrap/new-cluster.ts';
import { hasMarker, setMarker } from './data-loss/markers.ts';
import { snapshotRequest } from './snapshot/snapshot-request.ts';

const start = {
  kind: 'new',
  name: 'm1',
  clusterToken: 'token',
  initialCluster: [1, 2, 3].map((n) => ({ name: `m${n}`, peerUrls: [`http://10.0.0.${n}:2380`] })),
} as const;
const [SELF, B, C] = ['m1', 'm2', 'm3'].map(
  (wanted) => bootstrapMembers(start).find(({ name }) => name === wanted)?.id,
) as [MemberId, MemberId, MemberId];
const AS_ETCD = { settings: { extBehaveAs: '3.7' } };
const NO_OP: Payload = { type: 'normal', data: EMPTY_BYTES };

class PlayedPeers extends SilentPeers {
  readonly sent: Message[] = [];
  readonly snapshots: SnapMessage[] = [];
  activeSince: number | null = null;
  checksTerms = false;
  takesSnapshots = true;

  override send(messages: readonly Message[] = []): void {
    this.sent.push(...messages);
  }
  override activeSinceMs(): number | null {
    return this.activeSince;
  }
  override checksProposalTerms(): boolean {
    return this.checksTerms;
  }
  override async sendSnapshot(message?: SnapMessage, image?: { close(): Promise<void> }) {
    this.snapshots.push(must(message, 'a message'));
    await image?.close();
    return this.takesSnapshots;
  }
}

function outcomeOf(promise: Promise<unknown>): { value: unknown } {
  const outcome: { value: unknown } = { value: 'pending' };
  promise.then(
    () => (outcome.value = 'done'),
    (error) => (outcome.value = error),
  );
  return outcome;
}

async function member(options: LoneOptions = {}, prepare = (_: LoneReplica) => {}) {
  const peers = new PlayedPeers();
  const lone = new LoneReplica();
  prepare(lone);
  await lone.open({ start, peers, ...options });
  const { replica, clock } = lone;
  const events = must(peers.events, 'the replica was started');
  /** Delivers a message from B in the current term, unless `fields` say otherwise. */
  const hear = (type: Message['type'], fields: object = {}) => {
    const zeros = { index: 0, logTerm: 0, commit: 0, rejectHint: 0, reject: false, entries: [] };
    const envelope = { type, from: B, to: SELF, term: replica.term, context: EMPTY_BYTES };
    events.message({ ...zeros, ...envelope, ...fields } as Message);
    return clock.settle();
  };
  /** The leader appends and commits entries. */
  const append = (payloads: readonly Payload[], { term = replica.term, from = B } = {}) => {
    const index = lone.replica.raftStatus().last;
    const entries = payloads.map((payload, i) => ({ ...payload, term, index: index + 1 + i }));
    const logTerm = lone.started.raft.termAt(index);
    return hear('app', { from, term, index, logTerm, entries, commit: index + entries.length });
  };
  const acknowledge = () => hear('app-resp', { index: replica.raftStatus().last });
  const taken = <T extends Message['type']>(type: T) =>
    peers.sent.splice(0).filter((message) => message.type === type) as (Message & { type: T })[];
  const commit = async <T>(proposal: Promise<T>) => {
    await clock.settle();
    await acknowledge();
    return proposal;
  };
  return { lone, replica, clock, peers, events, hear, append, acknowledge, taken, commit };
}

async function follower(...args: Parameters<typeof member>) {
  const made = await member(...args);
  await made.append([NO_OP], { term: 2 });
  return made;
}

async function leader(...args: Parameters<typeof member>) {
  const made = await follower(...args);
  await made.hear('timeout-now');
  await made.hear('vote-resp');
  await made.acknowledge();
  expect([made.replica.isLeader, made.replica.applied]).toEqual([true, 5]);
  made.peers.sent.length = 0;
  return made;
}

/** Makes the WAL's syncs wait while `isHeld` is set. */
function heldSyncs() {
  const gate = new Gate();
  const syncs = {
    isHeld: false,
    release() {
      syncs.isHeld = false;
      return gate.open();
    },
    prepare({ disk }: LoneReplica) {
      const open = disk.open.bind(disk);
      disk.open = async (path, mode) => {
        const file = await open(path, mode);
        const sync = async () => {
          if (syncs.isHeld) await gate.pass();
          await file.sync();
        };
        return { ...file, sync };
      };
    },
  };
  return syncs;
}

describe('a leadership transfer', () => {
  it('resolves when its target becomes leader, and times out if another member does', async () => {
    const { replica, hear, taken, clock } = await leader();
    await replica.transferLeadership(SELF);
    const [toB, toC] = [B, C].map((to) => outcomeOf(replica.transferLeadership(to, 500)));
    await clock.settle();
    expect(taken('timeout-now')).toMatchObject([{ to: B }]);
    await hear('heartbeat', { term: 4 });
    expect([toB?.value, toC?.value]).toEqual(['done', 'pending']);
    await clock.advance(500);
    expect(toC?.value).toBe(errors.timeoutLeaderTransfer);
  });

  const forwarded = { from: C, entries: [{ ...putEntry('k', 'v'), term: 0, index: 0 }] };

  it.each([
    [{}, 2],
    [AS_ETCD, 0],
  ])(
    'forwards proposals received meanwhile to the new leader, unless behaving as etcd (options: %j, forwarded: %d)',
    async (options, count) => {
      const { replica, hear, taken, clock } = await leader(options);
      outcomeOf(replica.transferLeadership(B));
      await hear('prop', forwarded);
      await hear('vote', {
        term: 4,
        index: 5,
        logTerm: 3,
        context: Buffer.from('CampaignTransfer'),
      });
      await hear('prop', forwarded);
      expect(taken('prop')).toEqual([]);
      await hear('heartbeat');
      await clock.advance(TICK_MS);
      expect(taken('prop')).toHaveLength(count);
    },
  );

  it('queues a limited number of incoming proposals, and appends them if the transfer is aborted', async () => {
    const { replica, hear, events, clock } = await leader();
    outcomeOf(replica.transferLeadership(C));
    const entries = [{ ...NO_OP, term: 0, index: 0 }];
    for (let i = 0; i < limits.messagesQueuedMax; i++)
      events.message({ type: 'prop', from: B, to: SELF, entries });
    await clock.settle();
    await hear('prop', { entries });
    await clock.advance(10 * TICK_MS);
    expect(replica.raftStatus().last).toBe(5 + limits.messagesQueuedMax);
  });

  it('requested by a peer drops the proposals that arrive during the transfer', async () => {
    const { replica, hear, clock } = await leader();
    await hear('transfer-leader', { from: C });
    await hear('prop', forwarded);
    await clock.advance(10 * TICK_MS);
    expect(replica.raftStatus()).toMatchObject({ last: 5, transferee: null });
  });
});

describe('a proposal at a follower', () => {
  it.each([
    [{}, true, 2],
    [{}, false, 0],
    [AS_ETCD, true, 0],
  ])(
    'carries its term only if the leader checks terms, and never when behaving as etcd (options: %j, leader checks: %s, term: %d)',
    async (options, checksTerms, term) => {
      const { lone, peers, taken, clock } = await follower(options);
      peers.checksTerms = checksTerms;
      outcomeOf(lone.put('k'));
      await clock.settle();
      expect(taken('prop')).toMatchObject([{ entries: [{ term }] }]);
    },
  );

  it.each([
    ['is forwarded if the unreachable peer is not the leader', {}, C, false, 1],
    ['is forwarded to an unreachable leader if it can be retried safely', {}, B, true, 1],
    ['is forwarded to an unreachable leader when behaving as etcd', AS_ETCD, B, false, 1],
    [
      'is not forwarded to an unreachable leader, even if another peer sends a message',
      {},
      B,
      false,
      0,
    ],
  ])('%s', async (_, options, unreachable, checksTerms, count) => {
    const { lone, peers, events, hear, taken, clock } = await follower(options);
    peers.checksTerms = checksTerms;
    events.unreachable(unreachable);
    await clock.advance(TICK_MS);
    outcomeOf(lone.put('k'));
    await hear('heartbeat-resp', { from: C });
    expect(taken('prop')).toHaveLength(count);
  });

  it('is not forwarded to an unreachable leader until the link reopens, even if a heartbeat arrives', async () => {
    const { lone, peers, events, hear, taken, clock } = await follower();
    const link = vi.spyOn(peers, 'linkTo');
    events.unreachable(B);
    outcomeOf(lone.put('k'));
    await clock.advance(4 * TICK_MS);
    for (const state of ['closed', 'refused', 'open'] as const) {
      link.mockReturnValue(state);
      await hear('heartbeat');
      expect(taken('prop')).toHaveLength(state === 'open' ? 1 : 0);
    }
  });

  it('whose leader is unreachable is forwarded as soon as a new leader is known', async () => {
    const { lone, events, hear, taken } = await follower();
    events.unreachable(B);
    outcomeOf(lone.put('k'));
    await hear('heartbeat', { from: C, term: 3 });
    expect(taken('prop')).toMatchObject([{ to: C }]);
  });

  it.each([
    [{}, errors.timeoutDueToLeaderFail],
    [AS_ETCD, errors.timeout],
  ])(
    'times out if it is lost in a leader change (options: %j, error: %s)',
    async (options, error) => {
      let failures = 0;
      const { lone, replica, peers, hear, clock } = await follower({
        ...options,
        observer: { proposalFailed: () => failures++ },
      });
      peers.activeSince = 0;
      const outcome = outcomeOf(lone.put('k'));
      for (let i = 0; i < 14; i++) {
        await clock.advance(500);
        await hear('heartbeat', { from: C, term: 3 });
      }
      expect([outcome.value, failures, replica.pendingProposals]).toEqual([error, 1, 0]);
    },
  );
});

it.each([
  [0, errors.timeout],
  [null, errors.timeoutDueToConnectionLost],
])(
  'a leader\'s uncommitted proposal times out, as "connection lost" if no peer is active (activeSince: %s, error: %s)',
  async (activeSince, error) => {
    const { lone, peers, hear, clock } = await leader();
    peers.activeSince = activeSince;
    const outcome = outcomeOf(lone.put('k'));
    for (let i = 0; i < 14; i++) {
      await clock.advance(500);
      await hear('heartbeat-resp');
    }
    expect(outcome.value).toBe(error);
  },
);

describe('a follower', () => {
  it("calls onLeaderChange listeners for a new leader, and again for that leader's first entry", async () => {
    const { replica, hear, append } = await follower();
    let calls = 0;
    replica.onLeaderChange(() => calls++);
    await hear('vote-resp', { term: 3 });
    expect(calls).toBe(0);
    await hear('heartbeat');
    expect(calls).toBe(1);
    await append([NO_OP]);
    await append([NO_OP]);
    expect([calls, replica.view().lessor.isPrimary]).toEqual([2, false]);
  });

  it('resolves each wait for an index when that entry is applied', async () => {
    const { replica, append } = await follower();
    const waits = [4, 5, 6].map((index) => outcomeOf(replica.whenApplied(index)));
    await append([NO_OP]);
    expect(waits.map(({ value }) => value)).toEqual(['done', 'done', 'pending']);
  });

  it('reports when its oldest pending call began to wait', async () => {
    const { lone, replica, clock } = await follower();
    expect(replica.waitingSinceMs).toBe(Number.POSITIVE_INFINITY);
    await clock.advance(10);
    outcomeOf(lone.put('k'));
    await clock.advance(10);
    outcomeOf(replica.readBarrier());
    expect(replica).toMatchObject({
      waitingSinceMs: 10,
      pendingProposals: 1,
      isLearner: false,
      restarted: false,
      remotes: [],
    });
  });

  it('reports an invalid message and keeps running', async () => {
    const reasons: string[] = [];
    const { lone, hear } = await follower({
      observer: { messageRefused: (_, reason) => reasons.push(reason) },
    });
    await hear('heartbeat', { from: 0n });
    expect([reasons, lone.fatal]).toEqual([['sender ID is 0'], []]);
  });

  it('reports its commit index only if the leader sends a heartbeat with commit index 0', async () => {
    const { hear, taken } = await follower();
    taken('app-resp');
    await hear('heartbeat', { commit: 1 });
    await hear('app', { index: 4, logTerm: 2 });
    expect(taken('app-resp')).toHaveLength(1);
    await hear('heartbeat');
    expect(taken('app-resp')).toMatchObject([{ index: 4 }]);
  });

  it('refuses proposals while too many committed entries are unapplied', async () => {
    const syncs = heldSyncs();
    const { lone, append } = await follower({}, syncs.prepare);
    syncs.isHeld = true;
    await append(Array(limits.applyBacklogEntriesMax).fill(NO_OP));
    const atLimit = outcomeOf(lone.put('k'));
    await append([NO_OP]);
    await expect(lone.put('k')).rejects.toBe(errors.tooManyRequests);
    expect(atLimit.value).toBe('pending');
  });

  it('reports why it does not campaign', async () => {
    const reasons: string[] = [];
    const syncs = heldSyncs();
    const { replica, append, hear, clock } = await follower(
      { observer: { campaignRefused: (reason) => reasons.push(reason) } },
      syncs.prepare,
    );
    syncs.isHeld = true;
    await append([NO_OP]);
    expect(replica.isDiskStalled).toBe(false);
    await clock.advance(11 * TICK_MS);
    await hear('timeout-now');
    expect([replica.isDiskStalled, reasons]).toEqual([true, ['a WAL write has stalled']]);
  });

  it.each([
    [true, 2],
    [false, 0],
  ])(
    'with --initial-election-tick-advance=%s sends %d pre-vote requests within 12 ticks',
    async (advance, count) => {
      const { peers, taken, clock } = await member({
        settings: { initialElectionTickAdvance: advance },
      });
      peers.activeSince = 0;
      await clock.advance(12 * TICK_MS);
      expect(taken('pre-vote')).toHaveLength(count);
    },
  );
});

describe('during a slow WAL sync,', () => {
  it.each([
    [{}, 6, false],
    [AS_ETCD, 0, true],
  ])(
    'a leader keeps sending heartbeats unless it behaves as etcd (options: %j, heartbeats: %d)',
    async (options, count, isOverdue) => {
      const syncs = heldSyncs();
      const { lone, replica, taken, clock } = await leader(options, syncs.prepare);
      await clock.advance(TICK_MS);
      taken('heartbeat');
      syncs.isHeld = true;
      outcomeOf(lone.put('k'));
      await clock.settle();
      await clock.advance(2 * TICK_MS);
      expect(replica.isQuorumOverdue).toBe(false);
      await clock.advance(TICK_MS);
      expect([taken('heartbeat').length, replica.isQuorumOverdue]).toEqual([count, isOverdue]);
      await syncs.release();
      expect([taken('heartbeat').length, replica.isQuorumOverdue]).toEqual([
        isOverdue ? 2 : 0,
        false,
      ]);
    },
  );

  it('a follower that behaves as etcd pauses its election timer, but times out waiting callers', async () => {
    const syncs = heldSyncs();
    const { replica, append, hear, taken, clock } = await follower(AS_ETCD, syncs.prepare);
    syncs.isHeld = true;
    await append([NO_OP]);
    await hear('heartbeat');
    expect(taken('heartbeat-resp')).toEqual([]);
    const wait = outcomeOf(replica.whenApplied(9));
    await clock.advance(30 * TICK_MS);
    expect(wait.value).toBe(errors.timeoutWaitAppliedIndex);
    await syncs.release();
    await clock.advance(8 * TICK_MS);
    expect(taken('pre-vote')).toEqual([]);
  });

  it('each read at a member that behaves as etcd has its own deadline', async () => {
    const syncs = heldSyncs();
    const { replica, append, hear, taken, clock } = await follower(AS_ETCD, syncs.prepare);
    syncs.isHeld = true;
    await append([NO_OP]);
    const read = () => outcomeOf(replica.readBarrier({ cancelled: false }));
    const early = read();
    await clock.advance(60 * TICK_MS);
    const late = read();
    await clock.advance(60 * TICK_MS);
    expect([early.value, late.value]).toEqual([errors.timeout, 'pending']);
    await syncs.release();
    const { context } = must(taken('read-index').at(-1), 'a request is sent');
    await hear('read-index-resp', { index: replica.applied, context });
    expect(late.value).toBe('done');
  });

  it('a leader hands over leadership if its followers commit without it', async () => {
    const successors: MemberId[] = [];
    const syncs = heldSyncs();
    const { lone, hear, clock } = await leader(
      { observer: { gaveWay: (id) => successors.push(id) } },
      syncs.prepare,
    );
    syncs.isHeld = true;
    outcomeOf(lone.put('k'));
    await clock.settle();
    for (const from of [B, C]) await hear('app-resp', { from, index: 6 });
    await clock.advance(11 * TICK_MS);
    expect(successors).toHaveLength(1);
  });

  it('the lease clock of a leader stops once its quorum check is overdue', async () => {
    const syncs = heldSyncs();
    const { lone, replica, clock } = await leader({}, syncs.prepare);
    await clock.advance(10 * TICK_MS);
    syncs.isHeld = true;
    outcomeOf(lone.put('k'));
    await clock.settle();
    await clock.advance(30 * TICK_MS);
    expect([replica.isQuorumOverdue, replica.leaseClock.monotonic()]).toEqual([true, 20 * TICK_MS]);
  });
});

describe('a leader', () => {
  it('is the primary lessor from the commit of its first entry until it is deposed', async () => {
    const { replica, hear, acknowledge } = await follower();
    await hear('timeout-now');
    await hear('vote-resp');
    const { lessor } = replica.view();
    expect(lessor.isPrimary).toBe(false);
    await acknowledge();
    expect(lessor.isPrimary).toBe(true);
    await hear('heartbeat', { term: 4 });
    expect(lessor.isPrimary).toBe(false);
  });

  it('does not forward the revocation of an expired lease to its successor', async () => {
    const { replica, hear, commit, taken, clock } = await leader();
    await commit(replica.propose('leaseGrant', { id: 1n as LeaseId, ttl: 2 }));
    const revocations: { value: unknown }[] = [];
    replica.onLeaseExpiry = (_, revoked) => {
      revocations.push(outcomeOf(revoked));
      void hear('heartbeat', { term: 4 });
    };
    for (let i = 0; i < 5; i++) {
      await hear('heartbeat-resp');
      await clock.advance(500);
    }
    expect([revocations, taken('prop')]).toEqual([[{ value: errors.leaderChanged }], []]);
  });

  it('reports how long its own requests took', async () => {
    const completed: unknown[] = [];
    const applySeconds: number[] = [];
    const { lone, hear, acknowledge, clock } = await leader({
      observer: {
        requestCompleted: (...args) => completed.push(args),
        entryApplied: (_, seconds) => applySeconds.push(seconds),
      },
    });
    await clock.advance(TICK_MS);
    outcomeOf(lone.put('k'));
    await hear('prop', { entries: [{ ...putEntry('k', 'v'), term: 0, index: 0 }] });
    await clock.advance(250);
    await acknowledge();
    expect([completed, applySeconds.slice(-2)]).toEqual([[['put', 0.25]], [0, 0]]);
    outcomeOf(lone.put('k'));
    await clock.settle();
    clock.msPerLook = 1;
    await acknowledge();
    expect(applySeconds.at(-1)).toBe(0.001);
  });

  it('shares one NOSPACE proposal among concurrent callers, and proposes again later', async () => {
    const { replica, commit } = await leader();
    const raised = replica.raiseNoSpace();
    expect(replica.raiseNoSpace()).toBe(raised);
    await commit(raised);
    await commit(replica.raiseNoSpace());
    expect([replica.applied, replica.view().alarms.list()]).toEqual([
      7,
      [{ memberId: SELF, alarm: AlarmType.NOSPACE }],
    ]);
  });

  it('probes a peer that is reported as unreachable', async () => {
    const { replica, events } = await leader();
    events.unreachable(B);
    expect(replica.raftStatus().progress.find(({ id }) => id === B)?.state).toBe('probe');
  });

  it('stops if sending a snapshot throws', async () => {
    const { lone, peers, hear, clock } = await leader();
    const error = new Error('EIO');
    vi.spyOn(peers, 'sendSnapshot').mockRejectedValueOnce(error);
    lone.started.raft.compactLog(5);
    await hear('heartbeat-resp', { from: C });
    await expect.poll(() => clock.settle().then(() => lone.fatal)).toEqual([error]);
  });

  it.each([
    [true, 7],
    [false, 6],
  ])(
    'appends an entry after sending a snapshot only if the peer accepts it (accepted: %s, last index: %d)',
    async (takesSnapshots, last) => {
      const { lone, replica, peers, hear, commit, clock } = await leader();
      await commit(lone.put('k'));
      lone.started.raft.compactLog(6);
      peers.takesSnapshots = takesSnapshots;
      await hear('heartbeat-resp', { from: C });
      await expect
        .poll(() => clock.settle().then(() => peers.snapshots))
        .toMatchObject([{ to: C, term: 3 }]);
      await clock.settle();
      expect(peers.sent.filter(({ type }) => type === 'snap')).toEqual([]);
      expect(replica.raftStatus().last).toBe(last);
      expect(replica.raftStatus().progress.find(({ id }) => id === C)?.state).toBe('probe');
    },
  );
});

it('the replica loop does not flush the peer transport if it has no messages to send', async () => {
  const peers = new SilentPeers();
  const send = vi.spyOn(peers, 'send');
  await LoneReplica.start({ start, peers });
  expect(send).not.toHaveBeenCalled();
});

describe("a peer's request for a snapshot", () => {
  it.each([
    ['is served if it asks for the applied index', 6, 0, AlarmType.NOSPACE, 1],
    ['is ignored if it asks for an unapplied index', 7, 0, AlarmType.NOSPACE, 0],
    ['is ignored without a connection', 6, null, AlarmType.NOSPACE, 0],
    ['is ignored under a CORRUPT alarm', 6, 0, AlarmType.CORRUPT, 0],
  ])('%s', async (_, index, activeSince, alarm, count) => {
    const { replica, peers, events, commit, clock } = await leader();
    await commit(replica.propose('alarm', { action: AlarmAction.ACTIVATE, memberId: B, alarm }));
    peers.activeSince = activeSince;
    for (let i = 0; i < 2; i++) events.message(snapshotRequest(C, SELF, index));
    await clock.advance(TICK_MS);
    const expected = {
      type: 'snap',
      from: SELF,
      to: C,
      term: 1,
      snapshot: { metadata: { index: 6 } },
    };
    expect(peers.snapshots).toMatchObject(Array(count).fill(expected));
  });
});

describe('a stopped member', () => {
  it.each(['close', 'abandon'] as const)(
    'rejects pending and new calls, and sends nothing, after %s()',
    async (how) => {
      const { lone, replica, peers, hear, clock } = await follower();
      const calls = () =>
        [
          replica.propose('put', putRequest('k')),
          replica.proposeEncoded('normal', () => EMPTY_BYTES),
          replica.readBarrier(),
          replica.whenApplied(9),
          replica.transferLeadership(C),
        ].map(outcomeOf);
      const before = calls();
      await lone.whileRunning(Promise.resolve(replica[how]()));
      const after = calls();
      await hear('heartbeat');
      expect([...before, ...after].map(({ value }) => value)).toEqual(
        Array(10).fill(errors.stopped),
      );
      // After `abandon`, the timer still runs the member's background tasks, but no longer Raft.
      await clock.advance(5000);
      expect([peers.sent.at(-1)?.type, lone.fatal]).toEqual(['app-resp', []]);
      await expect(replica.flush()).rejects.toBe(errors.stopped);
      await lone.whileRunning(replica.close());
      expect(clock.timerCount).toBe(0);
    },
  );
});

it('a request of exactly --max-request-bytes is accepted', async () => {
  const { lone, taken, clock } = await follower();
  outcomeOf(lone.put('k'));
  await clock.settle();
  const maxRequestBytes = must(taken('prop')[0]?.entries[0], 'the proposal').data.length;
  const limited = await follower({ settings: { maxRequestBytes } });
  const outcomes = ['v', 'vv'].map((value) => outcomeOf(limited.lone.put('k', value)));
  await limited.clock.settle();
  expect(outcomes.map(({ value }) => value)).toEqual(['pending', errors.requestTooLarge]);
});

describe('a follower after an event loop stall', () => {
  async function reopened(more: object) {
    const { lone, peers, hear, taken, clock, events } = await follower();
    await lone.close();
    const dataDir = { disk: lone.disk, engine: lone.engine.restart() };
    const { replica } = await lone.whileRunning(
      openReplicatedStore({ ...lone.options, dataDir, ...more }),
    );
    replica.start();
    Object.assign(events, peers.events);
    return { replica, hear, taken, clock, events };
  }

  it.each([
    [true, 4000, 0, 300],
    [true, 3999, 1, 300],
    [false, 4000, 1, 4000],
  ])(
    'delays proposals only if toleratesStalls is set and the stall reached 4 s (toleratesStalls=%s, %d ms, forwarded at once: %d)',
    async (toleratesStalls, ms, count, leaseMs) => {
      const { replica, hear, taken, clock } = await reopened({ toleratesStalls });
      await clock.advance(TICK_MS);
      clock.stall(ms);
      outcomeOf(replica.propose('put', putRequest('k')));
      await hear('heartbeat');
      expect([taken('prop').length, replica.leaseClock.monotonic()]).toEqual([
        count,
        TICK_MS + leaseMs,
      ]);
      clock.stall(TICK_MS);
      await hear('heartbeat');
      expect([taken('prop').length, replica.restarted]).toEqual([1 - count, true]);
    },
  );
});

describe('a starting member', () => {
  const at = (index: number, term = 2) => ({ index, term, confState: EMPTY_CONF_STATE });

  it.each([
    [2, 4, { term: 2, vote: B, commit: 4 }],
    [1, 9, { term: 2, vote: B, commit: 9 }],
    [3, 9, { term: 3, vote: null, commit: 9 }],
  ])(
    'updates its hard state to cover a snapshot that it records (term %d, index %d, hard state: %o)',
    async (term, index, expected) => {
      const { lone, hear, clock } = await follower();
      await hear('vote', { index: 4, logTerm: 2, context: Buffer.from('CampaignTransfer') });
      await lone.close();
      const open = () => Wal.open(lone.disk, 'data/member/wal', { clock });
      const { wal } = await open();
      await writeSnapshotRecord(
        { wal, hardState: { term: 2, vote: B, commit: 4 } },
        at(index, term),
      );
      expect(await open()).toMatchObject({ hardState: expected, snapshot: { index } });
      await expect(wal.saveSnapshot(at(index))).rejects.toThrow('the log is open');
    },
  );

  it('keeps its wal-lost marker if it only receives appends and heartbeats', async () => {
    const { lone, peers, events, hear, append } = await follower();
    await hear('vote', { index: 4, logTerm: 2, term: 3, context: Buffer.from('CampaignTransfer') });
    const directory = { disk: lone.disk, config: lone.options.config };
    await setMarker(directory, 'wal-lost');
    await lone.restart({ peers });
    Object.assign(events, peers.events);
    await append([NO_OP]);
    await hear('heartbeat', { term: 4 });
    expect([lone.replica.term, await hasMarker(directory, 'wal-lost')]).toEqual([4, true]);
  });

  it('ignores an append that contradicts its last committed entry', async () => {
    const { lone, hear, taken } = await follower();
    const { commit: index, term } = lone.replica;
    const logTerm = lone.started.raft.termAt(index) ?? 0;
    taken('app-resp');
    await hear('app', { term: term + 1, index, logTerm: term + 1, entries: [], commit: index });
    expect(taken('app-resp')).toEqual([]);
    await hear('app', { term: term + 1, index, logTerm, entries: [], commit: index });
    expect(taken('app-resp')).toMatchObject([{ reject: false }]);
  });

  it('fails if the cluster version is newer than the server', async () => {
    const { lone } = await follower();
    lone.rows.put(clusterVersionRow, Buffer.from('9.0.0'));
    await expect(lone.restart()).rejects.toThrow('invalid downgrade');
  });

  it("rejects a backend whose index is before the WAL's snapshot or beyond its last entry", () => {
    const log = { snapshot: at(5), entries: [6, 7].map((index) => ({ ...NO_OP, term: 2, index })) };
    const check = (applied: number) => () => checkPosition(applied, log, 'wal');
    expect(check(4)).toThrow('database is at index 4, before the snapshot at 5 of the WAL');
    expect(check(8)).toThrow('database is at index 8, beyond the last entry 7 of the WAL');
    for (const applied of [5, 7]) expect(check(applied)).not.toThrow();
  });

  it.each([true, false])(
    'that lost its WAL abstains from voting unless it forces a new cluster (--force-new-cluster=%s)',
    async (forceNewCluster) => {
      const { lone } = await follower();
      const directory = { disk: lone.disk, config: lone.options.config };
      await setMarker(directory, 'wal-lost');
      await lone.restart({ settings: { forceNewCluster } });
      expect([lone.started.raft.abstains, await hasMarker(directory, 'wal-lost')]).toEqual([
        !forceNewCluster,
        !forceNewCluster,
      ]);
    },
  );

  it.each([
    [false, true],
    [true, false],
  ])(
    'chooses from --ext-wal-sync-in-pool=%s where to sync the WAL under load (on the event loop: %s)',
    async (extWalSyncInPool, isOnLoop) => {
      const syncs = heldSyncs();
      const lone = new LoneReplica();
      syncs.prepare(lone);
      await lone.open({ settings: { extWalSyncInPool } });
      for (let i = 0; i < 40; i++) await lone.whileRunning(lone.put('k'));
      syncs.isHeld = true;
      const outcome = outcomeOf(lone.put('k'));
      await lone.clock.settle();
      expect(outcome.value).toBe(isOnLoop ? 'done' : 'pending');
    },
  );
});

it('the backend is flushed after each entry of a batch if each takes a whole flush interval to apply', async () => {
  const lone = await LoneReplica.start();
  const { replica, rows, state, clock } = lone;
  const flushedAt: number[] = [];
  const flush = rows.flush.bind(rows);
  rows.flush = (...args) => {
    flushedAt.push(replica.applied);
    return flush(...args);
  };
  const apply = state.apply.bind(state);
  state.apply = function* (entry) {
    const steps = apply(entry);
    steps.next();
    clock.stall(limits.flushIntervalMs);
    yield;
    return yield* steps;
  };
  const { applied } = replica;
  const twoSteps = { compare: [], success: Array(50).fill({ request: null }), failure: [] };
  await lone.whileRunning(Promise.all([1, 2].map(() => replica.propose('txn', twoSteps))));
  expect(flushedAt).toEqual([applied + 1, applied + 2]);
});
