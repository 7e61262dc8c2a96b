import { expect, it, onTestFinished } from 'vitest';
import { HandClock } from '../../../test/support/hand-clock.ts';
import { encodeAuthenticateResponse } from '../../codec/gen/etcdserverpb.ts';
import { encode } from '../../codec/wire.ts';
import { unaryMethods } from '../rpc.ts';
import type { Channel } from '../runtime.ts';
import { NEVER, Waits } from '../waits.ts';
import { Connection, type ConnectionOptions } from './connection.ts';

/** One call in manual time. The nth dial takes `dialMs(n)`, and each response `responseMs`. */
async function callWith(dialMs: (n: number) => number, options: ConnectionOptions, responseMs = 1) {
  const clock = new HandClock();
  const waits = new Waits(clock);
  const open = new Set<Channel>();
  let dials = 0;
  const openChannel = (): Channel => {
    const channel = {
      isConnected: false,
      async connect() {
        await waits.pause(dialMs(dials++));
        channel.isConnected = true;
      },
      unary(
        path: string,
        _request: unknown,
        _metadata: unknown,
        resolve: (bytes: Uint8Array) => void,
      ) {
        const token = encode(encodeAuthenticateResponse, { header: null, token: 't' });
        const response = path === unaryMethods.authenticate.path ? token : new Uint8Array(0);
        return waits.after(responseMs, () => resolve(response));
      },
      stream: () => expect.unreachable(),
      close: (): void => void open.delete(channel),
    };
    open.add(channel);
    return channel;
  };
  const connection = new Connection(['a:1'], options, { clock, openChannel });
  onTestFinished(() => connection.close());
  const result = connection.call(unaryMethods.put, {}).then(
    () => ({ code: 'OK', ms: clock.monotonic() }),
    ({ code, method }) => ({ code, method, ms: clock.monotonic() }),
  );
  await clock.settle();
  await clock.advance(60_000);
  return { ...(await result), openChannels: open.size };
}

it.each([2010, 3000, 9000, 19_000])(
  'the client connects when every dial takes %i ms',
  async (ms) => {
    const result = await callWith(() => ms, { timeoutMs: 30_000 });
    expect(result).toMatchObject({ code: 'OK', openChannels: 1 });
    expect(result.ms).toBeLessThan(ms + 1000);
  },
);

it.each([NEVER, 5000])(
  'a call succeeds on a second dial without waiting for a first dial that takes %d ms',
  async (ms) => {
    const result = await callWith((n) => (n === 0 ? ms : 1), {});
    expect(result).toMatchObject({ code: 'OK', openChannels: 1 });
    expect(result.ms).toBeLessThan(3000);
  },
);

it('a call fails within its timeout and closes every channel if no dial completes', async () => {
  const result = await callWith(() => NEVER, {});
  expect(result).toMatchObject({ code: 'UNAVAILABLE', openChannels: 0 });
  expect(result.ms).toBeLessThanOrEqual(10_000);
});

it("the first login is limited by dialTimeoutMs, and the call's own timeout starts after it", async () => {
  const login = { username: 'u', password: 'p', timeoutMs: 1000 };
  const run = (dialTimeoutMs: number, responseMs?: number) =>
    callWith(() => 3000, { ...login, dialTimeoutMs }, responseMs);
  expect(await run(4000)).toMatchObject({ code: 'OK' });
  expect(await run(NEVER)).toMatchObject({ code: 'OK' });
  expect(await run(1500)).toMatchObject({ method: 'Auth/Authenticate', ms: 1500 });
  expect(await run(9000, 2000)).toMatchObject({ code: 'DEADLINE_EXCEEDED', method: 'KV/Put' });
});
