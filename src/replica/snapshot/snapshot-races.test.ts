// A snapshot that arrives while the follower is busy with the log that it replaces.
import { expect, it, onTestFinished, vi } from 'vitest';
import { FOLLOWER, Follower, startLeader, stateOf } from '../../../test/support/follower.ts';
import { Gate } from '../../../test/support/gate.ts';
import { must } from '../../base/assert.ts';
import { limits } from '../../base/limits.ts';
import type { MemberId } from '../../base/types.ts';
import type { Entry } from '../../raft/messages.ts';
import { memberJson } from '../apply/members.ts';

async function startPair() {
  const leader = await startLeader({ settings: { maxLearners: 3 } });
  const follower = new Follower(leader);
  follower.settings = { maxLearners: 3 };
  await follower.open();
  await follower.receive(await stateOf(leader));
  await follower.settle();
  const { memberId: from, term, applied: index } = leader.replica;
  const append = (after: number, entries: Entry[], commit: number, inTerm = term): void =>
    must(follower.wire.events, 'it has started').message({
      ...{ type: 'app', from, to: FOLLOWER, term: inTerm, logTerm: inTerm },
      ...{ index: after, entries, commit },
    });
  /** Keeps the next WAL append in flight, so that a snapshot cannot be installed yet. */
  const holdAppend = (): Gate => {
    const [gate, { wal }] = [new Gate(), follower.lone.started];
    const write = wal.append.bind(wal);
    vi.spyOn(wal, 'append').mockImplementationOnce(async (batch) => {
      await gate.pass();
      await write(batch);
    });
    return gate;
  };
  return { leader, follower, lone: follower.lone, index, term, append, holdAppend };
}

function learner(number: number) {
  const id = BigInt(number) as MemberId;
  const peerUrls = [`http://127.0.0.1:${number}`];
  const member = { id, name: '', peerUrls, clientUrls: [], isLearner: true };
  return { nodeId: id, context: Buffer.from(memberJson(member)) };
}

it("a follower does not apply an older conf change on top of a received snapshot's configuration", async () => {
  const { leader, follower, lone, index, append, holdAppend } = await startPair();
  const change = learner(7);
  await leader.whileRunning(leader.put('slow'));
  for (const type of ['add-learner-node', 'remove-node'] as const) {
    await leader.whileRunning(leader.replica.changeMembership({ ...change, type }));
  }
  await leader.whileRunning(leader.put('last'));
  const at = (offset: number) => must(leader.started.raft.entryAt(index + offset), 'it is logged');
  const snapshot = await stateOf(leader);
  append(index, [at(1), at(2)], index);
  await follower.settle();

  // The put before the conf change takes turn after turn, until Raft has accepted the snapshot.
  const { turnMsMax } = limits;
  Object.assign(limits, { turnMsMax: 0 });
  onTestFinished(() => void Object.assign(limits, { turnMsMax }));
  const apply = lone.state.apply.bind(lone.state);
  const slow = vi.spyOn(lone.state, 'apply').mockImplementationOnce(function* (entry) {
    while (!lone.started.raft.snapshotPending) yield;
    return yield* apply(entry);
  });
  const gate = holdAppend();
  append(index + 2, [at(3)], index + 2);
  await follower.receive(snapshot);
  await follower.settle();
  await gate.open();
  await follower.settle();

  expect(slow).toHaveBeenCalled();
  expect([lone.fatal, lone.replica.applied]).toEqual([[], leader.replica.applied]);
  expect(lone.started.raft.applyConfChange(null).learners).toEqual([FOLLOWER]);
});

it('a follower that shuts down in the middle of an entry applies no conf change older than a received snapshot', async () => {
  const { leader, follower, lone, index, append } = await startPair();
  await leader.whileRunning(leader.put('slow'));
  for (const number of [7, 8]) {
    const change = { ...learner(number), type: 'add-learner-node' } as const;
    await leader.whileRunning(leader.replica.changeMembership(change));
  }
  const at = (offset: number) => must(leader.started.raft.entryAt(index + offset), 'it is logged');
  const snapshot = await stateOf(leader);

  // The put takes turn after turn. The member is closed between the snapshot and the next turn.
  const { turnMsMax } = limits;
  const restore = (): void => void Object.assign(limits, { turnMsMax });
  Object.assign(limits, { turnMsMax: 0 });
  onTestFinished(restore);
  const { replica, state, started } = lone;
  const apply = state.apply.bind(state);
  vi.spyOn(state, 'apply').mockImplementationOnce(function* (entry) {
    while (!started.raft.snapshotPending) yield;
    return yield* apply(entry);
  });
  const step = started.raft.step.bind(started.raft);
  const closings: Promise<void>[] = [];
  vi.spyOn(started.raft, 'step').mockImplementation((message) => {
    if (message.type === 'snap') {
      restore();
      queueMicrotask(() => closings.push(replica.close()));
    }
    return step(message);
  });
  append(index, [at(1), at(2)], index + 2);
  await follower.receive(snapshot);
  await lone.whileRunning(must(closings[0], 'the snapshot was stepped'));

  expect([lone.fatal, state.appliedIndex]).toEqual([[], index + 1]);
  expect(state.confState.learners).toEqual([FOLLOWER]);
});

it('a follower restarts after a crash between writing a snapshot and the committed entries that follow it', async () => {
  const { leader, follower, lone, index, term, append, holdAppend } = await startPair();
  const empty = (offset: number, inTerm: number): Entry => {
    return { type: 'normal', index: index + offset, term: inTerm, data: new Uint8Array() };
  };
  await leader.whileRunning(leader.put('a'));
  const { message, body } = await stateOf(leader);
  // The follower's log is longer than the snapshot, which is from a later term.
  const gate = holdAppend();
  append(index, [empty(1, term), empty(2, term), empty(3, term)], index);
  await follower.settle();
  const metadata = { ...message.snapshot.metadata, term: term + 1 };
  const snapshot = { ...message.snapshot, metadata };
  await follower.receive({ message: { ...message, term: term + 1, snapshot }, body });
  append(index + 1, [empty(2, term + 1)], index + 2, term + 1);
  await follower.settle();
  const afterSnapshot = holdAppend();
  await gate.open();
  await follower.settle();
  expect(afterSnapshot.count).toBe(1);

  lone.crash(() => true);
  await follower.open();
  expect(lone.replica.applied).toBe(index + 1);
});
