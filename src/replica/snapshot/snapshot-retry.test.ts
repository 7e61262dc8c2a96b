// The backoff for a snapshot that keeps failing while Raft requests it with every heartbeat.
import { expect, it } from 'vitest';
import { FOLLOWER, startLeader, stateOf } from '../../../test/support/follower.ts';
import { HandClock } from '../../../test/support/hand-clock.ts';
import type { Peers } from '../../raft/peers.ts';
import { Snapshots } from './snapshot.ts';

it('a leader backs off to one snapshot retry every five seconds after five failures', async () => {
  const leader = await startLeader();
  const { message } = await stateOf(leader);
  const clock = new HandClock();
  const attemptsMs: number[] = [];
  const sendSnapshot: Peers['sendSnapshot'] = async (_, image) => {
    await image.close();
    return attemptsMs.push(clock.monotonic()) === 8;
  };
  const snapshots = new Snapshots(
    { engine: leader.engine, clock, yieldToLoop: async () => {} } as never,
    { sendSnapshot },
    { flush: async () => {} } as never,
    new AbortController().signal,
  );
  for (; clock.monotonic() <= 15_600; await clock.advance(100))
    await snapshots.send({ ...message, to: FOLLOWER });
  expect(attemptsMs).toEqual([0, 100, 200, 300, 400, 5400, 10_400, 15_400, 15_500, 15_600]);
  await leader.close();
});
