// Two members exchange rows over a direct connection, on a manual clock.
import { getEventListeners } from 'node:events';
import { types } from 'node:util';
import { expect, it } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { pause } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import { silentLog } from '../log/log.ts';
import type { Message } from '../raft/messages.ts';
import type { Peers } from '../raft/peers.ts';
import { RowExchange } from './row-exchange.ts';

const [ASKER, DONOR] = [1n, 2n] as [MemberId, MemberId];
const { signal } = new AbortController();

/** Asks four times, every twenty seconds. Returns which requests got their page. */
async function requestsTo(
  readMs: number,
  connectedMs = Number.POSITIVE_INFINITY,
): Promise<boolean[]> {
  const clock = new HandClock();
  const receivers = new Map<MemberId, (message: Message) => void>();
  const [asker] = [ASKER, DONOR].map((self) => {
    const peers = {
      start: ({ message }) => void receivers.set(self, message),
      activeSinceMs: (_) => (clock.monotonic() < connectedMs ? 0 : null),
      send(messages) {
        for (const message of messages) receivers.get(message.to)?.(message);
      },
    } as Peers;
    const exchange = new RowExchange(peers, {
      self,
      clock,
      log: silentLog(),
      members: () => [ASKER, DONOR],
      read: () =>
        pause(clock, readMs, signal).then(() => ({ rows: [], next: null, isDamaged: true })),
    });
    exchange.peers.start({ message() {} } as never);
    return exchange;
  });
  const results: boolean[] = [];
  for (let i = 0; i < 4; i++) {
    const page = asker?.fetchPage(DONOR, { from: 'a', to: 'z' }, signal);
    await clock.advance(20_000);
    results.push((await page) !== null);
  }
  return results;
}

it('fetching records from a peer succeeds at the first attempt if the peer responds promptly', async () => {
  expect(await requestsTo(1000)).toEqual([true, true, true, true]);
});

it('fetching records from a slow peer times out at first, and then succeeds with a longer timeout', async () => {
  expect(await requestsTo(10_000)).toEqual([false, false, true, true]);
});

it('fetching records from a peer fails once the connection is lost', async () => {
  expect(await requestsTo(2000, 20_500)).toEqual([true, false, false, false]);
});

it("fetching records from a peer leaks no listener or derived signal on the caller's AbortSignal", async () => {
  await requestsTo(1000);
  expect(getEventListeners(signal, 'abort')).toEqual([]);
  // Node keeps a set with an entry for each signal derived with `AbortSignal.any`.
  const fields = Reflect.ownKeys(signal).map((key) => Reflect.get(signal, key));
  expect(fields.filter((field) => types.isSet(field) && field.size > 0)).toEqual([]);
});
