// Every way in which a client can stall or end a connection, at every stage of a request, on every
// transport. A client that still listens gets its response, and afterwards nothing is held.

import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { requestMemory } from '../../../src/base/flow/memory-budget.ts';
import { Lock } from '../../../src/codec/gen/methods.ts';
import { LARGE_BYTES, type Member, startMember, until, withLimits } from './member.ts';
import { type Call, type Client, TRANSPORTS, type Transport } from './transports.ts';

let member: Member;
beforeAll(async () => {
  member = await startMember();
  await member.putLarge();
});
afterAll(() => member[Symbol.asyncDispose]());

/** A request that has reached a stage. */
interface Reached {
  readonly call?: Call;
  /** Lets the request go on, and waits for its whole response. */
  finish(): Promise<void>;
}

async function expectSuccess(call: Call, { api }: Transport, bytes = 1): Promise<void> {
  // A WebSocket carries only streams, which stay open.
  await until(() => (api === 'WebSocket' && call.text.length > bytes) || call.outcome !== null);
  expect(`${call.outcome}`).toMatch(api === 'WebSocket' ? 'null' : /^20[01]$/);
  expect(call.text.length).toBeGreaterThan(bytes);
  expect(call.text.slice(0, 100)).not.toContain('"error"');
}

async function stalledWrite(client: Client, passed: number): Promise<Reached> {
  await client.connect();
  client.wire.holdAfter(passed);
  const call = client.write(100_000);
  await until(() => client.wire.isHolding);
  const finish = (): Promise<void> => {
    client.wire.release();
    return expectSuccess(call, client.transport);
  };
  return { call, finish };
}

const STAGES: Record<string, (client: Client) => Promise<Reached>> = {
  async 'before its first byte'(client) {
    await until(() => member.sockets.size === 1);
    return {
      finish: async () => expectSuccess((await client.connect()).write(1), client.transport),
    };
  },
  async 'in its handshake'(client) {
    client.wire.holdAfter(10);
    const call = client.connect().then(() => client.write(1));
    await until(() => [...member.sockets][0]?.bytesRead === 10);
    return {
      async finish() {
        client.wire.release();
        await expectSuccess(await call, client.transport);
      },
    };
  },
  'in the headers': (client) => stalledWrite(client, 12),
  async 'in the body'(client) {
    const reached = await stalledWrite(client, 40_000);
    // The plain routes discard a body.
    if (client.transport.api !== 'plain') await until(() => requestMemory.bytes > 0);
    return reached;
  },
  async 'right after its request'(client) {
    const { call, finish } = await stalledWrite(client, 0);
    client.wire.release();
    return { call, finish } as Reached;
  },
  async 'during a watch'(client) {
    const call = (await client.connect()).watch();
    await until(() => call.hasBegun);
    expect(await member.watchers()).toBe(1);
    return {
      call,
      async finish() {
        await member.put(client.transport, 'watched', 'abc');
        await until(() => /"value":"(abc|YWJj)"/.test(call.text));
      },
    };
  },
  async 'during a large response'(client) {
    const { transport, wire } = await client.connect();
    const isLarge = transport.api !== 'plain';
    wire.pauseAfter(10_000);
    const call = client.read();
    await until(() => wire.tcp.isPaused() && (!isLarge || member.memory.bytes > 0));
    return {
      call,
      finish() {
        wire.tcp.resume();
        return expectSuccess(call, transport, isLarge ? LARGE_BYTES : 100_000);
      },
    };
  },
  async 'after its response'(client) {
    await expectSuccess((await client.connect()).write(1), client.transport);
    return { finish: async () => expect(client.wire.isClosed).toBe(false) };
  },
};

/** What an HTTP/1.1 client gets after it has closed its side. Go's etcd responds in the same way. */
async function expectAfterHalfClose(stage: string, transport: Transport, reached: Reached) {
  const { call, finish } = reached;
  if (call === undefined || transport.isHttp2 || transport.api === 'WebSocket') return;
  if (stage === 'during a large response') return finish();
  await until(() => call.outcome !== null);
  const isCancelled = transport.api === 'gateway';
  if (stage === 'right after its request') {
    // The put may finish before the member sees the end.
    expect(call.outcome).toMatch(isCancelled ? /^(499|200)$/ : /^20[01]$/);
  } else if (stage === 'during a watch') {
    expect(call.outcome).toBe('200');
    expect(call.text.includes('context canceled')).toBe(isCancelled);
  } else if (stage === 'in the body') {
    expect(call.outcome).toMatch(transport.api === 'plain' ? /^(200|400)$/ : '400');
  }
}

type Way = (client: Client, reached: Reached, stage: string) => Promise<void> | void;

const WAYS: Record<string, Way> = {
  async 'stalls and goes on'(client, { finish }) {
    // Others are served meanwhile.
    await member.put(client.transport, 'other', 'v');
    await finish();
    client.close();
  },
  closes: (client) => client.close(),
  resets: (client) => void client.wire.tcp.resetAndDestroy(),
  async 'closes its side and listens'(client, reached, stage) {
    client.halfClose();
    // Reading on at once could finish the response before the member sees the end.
    await until(() => client.wire.tcp.writableFinished || client.wire.tcp.destroyed);
    await member.put(client.transport, 'other', 'v');
    client.wire.tcp.resume();
    await expectAfterHalfClose(stage, client.transport, reached);
    await until(() => client.wire.isClosed);
  },
  'closes its side and stops reading'(client) {
    withLimits({ halfClosedIdleMsMax: 50, tlsHandshakeMsMax: 50 });
    client.wire.tcp.pause();
    client.halfClose();
  },
  async 'resets its stream'(client, { call }) {
    call?.cancel();
    client.wire.release();
    client.wire.tcp.resume();
    await until(() => requestMemory.bytes + member.memory.bytes === 0);
    await until(async () => (await member.watchers()) === 0);
    await expectSuccess(client.write(1), client.transport);
    client.close();
  },
};

describe.each(TRANSPORTS.map((one) => [one.name, one] as const))(
  'over %s, the member frees the resources of a client that',
  (_, transport) => {
    for (const [stage, reach] of Object.entries(STAGES)) {
      if (stage === 'during a watch' && transport.api === 'plain') continue;
      for (const [way, act] of Object.entries(WAYS)) {
        const hasStream =
          transport.isHttp2 && !/first byte|handshake|after its response/.test(stage);
        if (way === 'resets its stream' && !hasStream) continue;
        it(`${way} ${stage}`, async () => {
          await member.expectNothingHeld();
          await until(() => member.sockets.size === 0);
          // Node takes a reset that overtakes the end of the handshake for an ordinary end, and
          // frees the socket only after twice this limit.
          const isUnseenBody = stage === 'in the body' && transport.api === 'plain';
          const mayOvertake =
            transport.isSecure && (isUnseenBody || /in the headers|right after/.test(stage));
          if (mayOvertake && /^(closes|resets)$/.test(way)) withLimits({ halfClosedIdleMsMax: 50 });
          const client = member.client(transport);
          await act(client, await reach(client), stage);
          await member.expectNothingHeld();
        });
      }
    }
  },
);

describe.each(TRANSPORTS.filter(({ api, isHttp2 }) => api === 'gateway' && !isHttp2))(
  'over $name, a client that half-closes its connection',
  (transport) => {
    it('cancels its pending call, and receives status 499', async () => {
      const name = btoa(transport.name);
      const holder = (await member.client(transport).connect()).rpc(Lock.Lock, {
        name,
        lease: await member.lease(),
      });
      await expectSuccess(holder, transport);
      const client = await member.client(transport).connect();
      const call = client.rpc(Lock.Lock, { name, lease: await member.lease() });
      await until(async () => (await member.watchers()) === 1);
      client.halfClose();
      await until(() => client.wire.isClosed);
      expect(call).toMatchObject({
        outcome: '499',
        text: expect.stringContaining('context canceled'),
      });
      member.closeClients();
      await member.expectNothingHeld();
    });

    it('gets the responses to all its pipelined requests', async () => {
      const client = await member.client(transport).connect();
      const received = text(client.socket);
      client.socket.end('GET /health HTTP/1.1\r\nHost: member\r\n\r\n'.repeat(50));
      expect((await received).match(/"health":"true"/g)).toHaveLength(50);
      await member.expectNothingHeld();
    });
  },
);
