// What the kernel holds for watchers that do not read, over real TCP and on every transport.

import { expect, it } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { readTcpQueues } from '../../../src/platform/tcp-queues.ts';
import { type Member, startMember, until, withLimits } from './member.ts';
import { type Call, TRANSPORTS, type Transport } from './transports.ts';

const MIB = 1024 * 1024;
const BUDGET = 4 * MIB;
const PAUSED = 10;
const PUTS = 30;
/** With HTTP/2's default window, the kernel gets no more than 64 KiB of a stream. */
const CASES = TRANSPORTS.filter(
  ({ api, isHttp2, hasLargeWindows }) => api !== 'plain' && (!isHttp2 || hasLargeWindows),
);

async function queuedBy({ port }: Member): Promise<number> {
  const queues = (await readTcpQueues()).get(`127.0.0.1:${port}`)?.values() ?? [];
  return [...queues].reduce((sum, bytes) => sum + bytes, 0);
}

async function watch(member: Member, transport: Transport) {
  const client = await member.client(transport).connect();
  const call = client.watch();
  await until(() => call.hasBegun);
  return { wire: client.wire, tcp: client.wire.tcp, call };
}

const hasLast = ({ text }: Call, transport: Transport, value: string): boolean =>
  text.slice(-100_000).includes(transport.api === 'v2' ? value : btoa(value));

it.runIf(process.platform === 'linux').each(CASES)(
  '$name: stays within the budget, and a client is reset only when it has held up a reader',
  async (transport) => {
    withLimits({ sendBuffersBytesMax: BUDGET, responseStallMs: 3_600_000 });
    await using member = await startMember();
    const resets = () => member.warnings.filter((line) => line.startsWith('reset a client'));
    const reader = await watch(member, transport);
    const paused: (typeof reader)[] = [];
    for (let i = 0; i < PAUSED; i++) paused.push(await watch(member, transport));
    for (const { tcp } of paused) tcp.pause();
    const write = async (puts: number, bytes: number, last: string): Promise<void> => {
      for (let i = 0; i < puts; i++) await member.put(transport, 'watched', 'v'.repeat(bytes));
      for (const value of ['small', last]) await member.put(transport, 'watched', value);
      await until(() => hasLast(reader.call, transport, last));
    };

    await write(PUTS, 50_000, 'first round');
    const queued = await queuedBy(member);
    expect(queued).toBeGreaterThan(BUDGET / 4);
    expect(queued).toBeLessThan(BUDGET + PAUSED * 3 * limits.socketBufferBytes);
    expect(resets()).toEqual([]);

    // Now the paused clients have the whole budget, and their stall time is over.
    withLimits({ sendBuffersBytesMax: queued, responseStallMs: 0 });
    await write(1, 1_000_000, 'second round');
    expect(resets()[0]).toContain('"reason":"stalled"');
    // Closing a socket would leave its bytes with the kernel.
    expect(await queuedBy(member)).toBeLessThan(queued * 0.6);

    withLimits({ responseStallMs: 3_600_000 });
    for (const { tcp } of paused) tcp.resume();
    const hasAll = ({ call }: { call: Call }) => hasLast(call, transport, 'second round');
    await until(() => paused.every((one) => one.wire.isClosed || hasAll(one)));
    expect(paused.filter(hasAll).length).toBe(PAUSED - resets().length);
    expect(resets().length).toBeLessThan(PAUSED);
    member.closeClients();
    await member.expectNothingHeld();
  },
);
