import { expect, it, vi } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import type { PeerEvents, Peers } from '../raft/peers.ts';
import { Traffic } from './traffic.ts';

const LEADER = 1n as MemberId;
const FOLLOWER = 2n as MemberId;

it("a follower's latency leaves out the idle time after a commit index that it did not acknowledge", async () => {
  const clock = new HandClock();
  const traffic = new Traffic(clock);
  const start = vi.fn<Peers['start']>();
  const peers = traffic.observe({ start, send() {} } as unknown as Peers);
  peers.start({ message() {} } as unknown as PeerEvents);
  const position = { term: 1, logTerm: 1, index: 1 };
  const append = { type: 'app', from: LEADER, to: FOLLOWER, ...position, commit: 1 } as const;

  peers.send([{ ...append, entries: [] }]);
  await clock.advance(10_000);
  peers.send([{ ...append, entries: [{ type: 'normal', term: 1, index: 2, data: EMPTY_BYTES }] }]);
  await clock.advance(3);
  const response = {
    from: FOLLOWER,
    to: LEADER,
    ...position,
    index: 2,
    reject: false,
    rejectHint: 0,
  };
  start.mock.calls[0]?.[0].message({ type: 'app-resp', ...response });

  expect(traffic.followerStats(FOLLOWER)).toMatchObject({ latency: { current: 3, maximum: 3 } });
});
