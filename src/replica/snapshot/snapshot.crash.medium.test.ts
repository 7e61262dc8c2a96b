/**
 * Injects a power failure at every disk and backend operation while a member with uncommitted
 * entries receives and installs a snapshot. After recovery it must have exactly the old state or
 * the new one, with a matching log.
 */

import { expect, it } from 'vitest';
import {
  DIR,
  FOLLOWER,
  Follower,
  type Sent,
  startLeader,
  stateOf,
} from '../../../test/support/follower.ts';
import type { LoneReplica } from '../../../test/support/lone-replica.ts';
import { must } from '../../base/assert.ts';
import type { Index, MemberId } from '../../base/types.ts';
import { seededRandom } from '../../platform/random.ts';
import type { Message } from '../../raft/messages.ts';
import { MemoryEngine } from '../../storage/memory-engine.ts';

/** Fails every operation from `lastOperation` on. That one may still take effect. */
class Power {
  operations = 0;
  isOn = true;
  /** `null` only counts operations. */
  lastOperation: number | null = null;
  landsLast = false;

  readonly use = (): void => {
    this.operations++;
    if (this.operations === this.lastOperation) this.isOn = false;
    if (!this.isOn) throw new Error('power');
  };

  readonly commit = async (land: () => void): Promise<void> => {
    const wasOn = this.isOn;
    try {
      this.use();
    } catch (error) {
      if (wasOn && this.landsLast) land();
      throw error;
    }
    land();
  };
}

interface Story {
  readonly leader: LoneReplica;
  readonly first: Sent;
  readonly second: Sent;
  readonly hashes: ReadonlyMap<Index, number>;
}

async function hashOf(lone: LoneReplica): Promise<number> {
  const result = await lone.whileRunning(lone.state.store.hashKv(0));
  if (!('hash' in result)) throw result;
  return result.hash;
}

async function tell(): Promise<Story> {
  const leader = await startLeader();
  const hashes = new Map<Index, number>();
  const states: Sent[] = [];
  for (const round of ['first', 'second']) {
    for (let i = 0; i < 30; i++) await leader.whileRunning(leader.put(`key${i}`, round));
    await leader.whileRunning(leader.put(round));
    states.push(await stateOf(leader));
    hashes.set(leader.replica.applied, await hashOf(leader));
  }
  const [first, second] = states.map((sent, round) => ({
    ...sent,
    // The second snapshot comes from the successor of the leader that sent the stale entries.
    message: { ...sent.message, term: sent.message.term + 2 * round },
  }));
  return { leader, first: must(first, 'two'), second: must(second, 'two'), hashes };
}

/** An append of entries that are never committed. */
function staleAppend({ message }: Sent, count: number): Message {
  const { index, term } = message.snapshot.metadata;
  return {
    type: 'app',
    from: 0x99n as MemberId,
    to: FOLLOWER,
    term: message.term + 1,
    index,
    logTerm: term,
    commit: index,
    entries: Array.from({ length: count }, (_, i) => ({
      type: 'normal',
      term: message.term + 1,
      index: index + 1 + i,
      data: Buffer.alloc(0),
    })),
  };
}

/** A member with the first snapshot and stale entries, which then receives the second snapshot. */
async function live(story: Story, stale: number, power: Power): Promise<Follower> {
  const follower = new Follower(story.leader);
  const { lone } = follower;
  const armed = { isOn: false };
  lone.engine = new MemoryEngine({
    commit: (land) => (armed.isOn ? power.commit(land) : Promise.resolve(land())),
  });
  await follower.open();
  await follower.receive(story.first);
  await follower.settle();
  must(follower.wire.events, 'started').message(staleAppend(story.first, stale));
  await follower.settle();
  expect(lone.started.wal.lastIndex).toBe(lone.replica.applied + stale);
  expect(lone.fatal).toEqual([]);
  armed.isOn = true;
  lone.disk.setFault(power.use);
  await follower.receive(story.second).catch((error: unknown) => {
    expect(String(error)).toContain('power');
  });
  await follower.settle();
  return follower;
}

// The stale log ends either before or after the second snapshot's index.
it.each([3, 60])(
  'a follower with %d stale entries installs a snapshot atomically across power failures',
  async (stale) => {
    const story = await tell();
    const { leader, second, hashes } = story;
    const { index: secondIndex } = second.message.snapshot.metadata;
    const measured = new Power();
    const unharmed = await live(story, stale, measured);
    expect(unharmed.lone.replica.applied).toBe(secondIndex);
    expect(unharmed.lone.started.raft.status().last).toBe(secondIndex);
    expect(measured.operations).toBeGreaterThan(10);
    const random = seededRandom(3);
    const outcomes = new Map<Index, number>();
    for (let operation = 1; operation <= measured.operations; operation++) {
      for (const landsLast of [false, true]) {
        const power = new Power();
        power.lastOperation = operation;
        power.landsLast = landsLast;
        const follower = await live(story, stale, power);
        const { lone } = follower;
        expect(power.isOn).toBe(false);
        lone.fatal.length = 0;
        const survives = random.below(3);
        lone.crash(() => survives === 0 || (survives === 1 && random.below(2) === 0));
        await follower.open();

        const { applied } = lone.replica;
        outcomes.set(applied, (outcomes.get(applied) ?? 0) + 1);
        expect(await hashOf(lone)).toBe(hashes.get(applied));
        expect(await lone.disk.list(DIR)).toEqual([]);
        const { last, term } = lone.started.raft.status();
        if (applied === secondIndex) expect(last).toBe(secondIndex);
        expect(term).toBeGreaterThanOrEqual(second.message.snapshot.metadata.term);
        // The recovered member accepts the snapshot again, and keeps it across a restart.
        await follower.receive(second);
        await follower.settle();
        expect(lone.fatal).toEqual([]);
        expect(lone.replica.applied).toBe(secondIndex);
        await lone.close();
        lone.crash(() => true);
        await follower.open();
        expect(lone.replica.applied).toBe(secondIndex);
        expect(lone.started.raft.status().last).toBe(secondIndex);
        expect(await hashOf(lone)).toBe(hashes.get(secondIndex));
        await lone.close();
      }
    }
    // Both the old and the new state occur, and no other.
    expect([...outcomes.keys()].sort((a, b) => a - b)).toEqual([...hashes.keys()]);
    await unharmed.lone.close();
    await leader.close();
  },
);
