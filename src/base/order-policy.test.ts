import { expect, it } from 'vitest';
import { seededRandom } from '../platform/random.ts';
import { OrderPolicy, type Topic } from './order-policy.ts';

/** Makes calls in turn that each take `callMs`, and may lag. Returns the lag of each. */
function lagsOf() {
  let nowMs = 0;
  const every = (ms: number) => {
    nowMs += ms;
    return () => undefined;
  };
  const policy = new OrderPolicy({ monotonic: () => nowMs, every } as never, () =>
    seededRandom(1n),
  );
  return (count: number, callMs: number, topic: Topic = 'apply'): number[] =>
    Array.from({ length: count }, () => {
      nowMs += callMs;
      const beforeMs = nowMs;
      expect(policy.lag(topic, 12, () => undefined)).toBe(nowMs > beforeMs);
      return nowMs - beforeMs;
    });
}

it('lags add little to a long run of calls, but long ones keep occurring', () => {
  const lags = lagsOf()(10_000, 1);
  expect(lags.reduce((sum, ms) => sum + ms)).toBeLessThan(600);
  expect(lags.slice(5000)).toContain(12);
});

it('the first calls lag, as do those after a pause and those of another topic', () => {
  const lags = lagsOf();
  expect(lags(5, 1)).not.toContain(0);
  expect(lags(100, 1)).toContain(0);
  expect(lags(5, 1, 'event')).not.toContain(0);
  expect([...lags(1, 3000), ...lags(4, 1)]).not.toContain(0);
});

it('lags keep occurring while manual time stands still', () => {
  const lags = lagsOf()(5000, 0);
  expect(lags.slice(2500).filter(Boolean).length).toBeGreaterThan(4);
});
