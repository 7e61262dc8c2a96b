import { expect, it } from 'vitest';
import type { MemberId } from '../base/types.ts';
import { HeartbeatWatch } from './transport.ts';

const to = (id: number, term = 2) => ({ to: BigInt(id) as MemberId, term });

it('HeartbeatWatch reports a heartbeat as late after twice its interval, per peer', () => {
  const watch = new HeartbeatWatch(100);
  expect(watch.sent(to(2), 1000)).toBe(0);
  expect(watch.sent(to(2), 1200)).toBe(0);
  expect(watch.sent(to(3), 1900)).toBe(0);
  expect(watch.sent(to(2), 1450)).toBe(50);
  expect(watch.sent(to(2), 1550)).toBe(0);
});

it('HeartbeatWatch does not report the first heartbeat of a new term as late', () => {
  const watch = new HeartbeatWatch(100);
  watch.sent(to(2), 1000);
  expect(watch.sent(to(2, 5), 9000)).toBe(0);
  expect(watch.sent(to(2, 5), 9300)).toBe(100);
});
