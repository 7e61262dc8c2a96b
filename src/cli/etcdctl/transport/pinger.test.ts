import { expect, it } from 'vitest';
import { HandClock } from '../../../../test/support/hand-clock.ts';
import { Pinger } from './pinger.ts';

function start(intervalMs = 10_000, timeoutMs = 6000) {
  const clock = new HandClock();
  const events: string[] = [];
  const calls = { open: true };
  const pinger = new Pinger(
    clock,
    { intervalMs, timeoutMs },
    {
      hasCalls: () => calls.open,
      ping: () => events.push(`ping ${clock.monotonic()}`),
      onTimeout: () => events.push(`timeout ${clock.monotonic()}`),
    },
  );
  return { clock, events, calls, pinger };
}

it('the pinger restarts its interval on any received data, and accepts any data as a ping response', async () => {
  const { clock, events, pinger } = start();
  for (const ms of [9000, 9000, 15_000]) {
    await clock.advance(ms);
    pinger.onBytesReceived();
  }
  await clock.advance(60_000);
  expect(events).toEqual(['ping 28000', 'ping 43000', 'timeout 49000']);
});

it('the pinger does not ping while no call is open, and pings as soon as one opens', async () => {
  const { clock, events, calls, pinger } = start(10_000, 0);
  calls.open = false;
  await clock.advance(55_000);
  calls.open = true;
  pinger.callOpened();
  await clock.advance(60_000);
  expect(events).toEqual(['ping 55000', 'timeout 75000']);
});

it('the pinger does not time out if data arrived while the process was blocked', async () => {
  const { clock, events, pinger } = start();
  await clock.advance(10_000);
  clock.stall(60_000);
  clock.defer(() => pinger.onBytesReceived());
  await clock.advance(1);
  expect(events).toEqual(['ping 10000']);
});

it('the pinger leaves no timer running when it is disabled or stopped', () => {
  expect(start(Number.POSITIVE_INFINITY).clock.timerCount).toBe(0);
  const { clock, pinger } = start();
  pinger.stop();
  expect(clock.timerCount).toBe(0);
});
