// Every limit of docs/reference/limits.md, on every transport that can reach it. Most limits are
// lowered, so that reaching them is quick. A refused client is told, and afterwards nothing is held.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { requestMemory } from '../../../src/base/flow/memory-budget.ts';
import { limits } from '../../../src/base/limits.ts';
import { Auth, KV, Maintenance, Watch } from '../../../src/codec/gen/methods.ts';
import { later, type Member, SOON, startMember, until, withLimits } from './member.ts';
import { type Call, type Client, TRANSPORTS, type Transport } from './transports.ts';

const MIB = 1024 * 1024;
// The budgets follow the memory limit: 32 MiB for incomplete requests.
vi.hoisted(() => vi.spyOn(process, 'constrainedMemory').mockReturnValue(256 * 1024 * 1024));

interface Limit {
  readonly on: (transport: Transport) => boolean;
  /** Set before the member starts. */
  readonly lowered?: Parameters<typeof withLimits>[0];
  test(member: Member, transport: Transport): Promise<void>;
}

const all = (): boolean => true;
const secure = ({ isSecure }: Transport): boolean => isSecure;
const withBody = ({ api }: Transport): boolean => api !== 'plain';
const unary = ({ api }: Transport): boolean => api === 'gRPC' || api === 'gateway';
const writing = (transport: Transport): boolean => unary(transport) || transport.api === 'v2';
const v3 = (transport: Transport): boolean => unary(transport) || transport.api === 'WebSocket';

const saw = (call: Call, text: string | RegExp) =>
  expect.poll(() => `${call.outcome} ${call.text.slice(0, 2000)}`, SOON).toMatch(text);
const SUCCESS = /^20[01] |"created":true/;
const TOO_MANY = 'too many requests';

/** A limit that one call reaches. `change` is made once the member has started. */
function refusing(
  on: Limit['on'],
  change: Parameters<typeof withLimits>[0],
  send: (client: Client) => Call,
  error: string | RegExp,
): Limit {
  return {
    on,
    async test(member, transport) {
      withLimits(change);
      await saw(send(await member.client(transport).connect()), error);
    },
  };
}

/** Sends all but the end of a request of 1 MB, and waits until the member has charged it. */
async function stalledUpload(member: Member, transport: Transport) {
  const client = await member.client(transport).connect();
  client.wire.holdAfter(900_000);
  const call = client.write(1_000_000);
  const sent = client.wire.tcp;
  const received = () =>
    [...member.sockets].find(({ remotePort }) => remotePort === sent.localPort);
  await until(() => client.wire.isHolding && received()?.bytesRead === sent.bytesWritten);
  // Parsing takes turns, so a later request has passed this one only when it has its response.
  await member.watchers();
  return { client, call };
}

async function expectEvicted({ client, call }: { client: Client; call: Call }): Promise<void> {
  client.wire.release();
  await saw(call, client.transport.api === 'WebSocket' ? 'closed with 1006' : TOO_MANY);
}

async function stalledWatch(member: Member, transport: Transport, id: number): Promise<Client> {
  const client = await member.client(transport).connect();
  const call = client.watch(id);
  await until(() => call.hasBegun);
  client.wire.tcp.pause();
  return client;
}

function nested(depth: number): object {
  return depth === 0 ? {} : { success: [{ request_txn: nested(depth - 1) }] };
}

const watchOf = (key: string) => ({ create_request: { key: btoa(key) } });
const RANGE = { request_range: { key: 'aw==' } };

const LIMITS: Record<string, Limit> = {
  'Request size': refusing(
    withBody,
    {},
    (client) => client.write(5 * MIB),
    /larger than max|too large|closed with 1009/,
  ),
  'Operations in a transaction': refusing(
    unary,
    {},
    (client) => client.rpc(KV.Txn, { success: Array(129).fill(RANGE) }),
    'too many operations',
  ),
  'Nesting of transactions': refusing(
    unary,
    { txnDepthMax: 3 },
    (client) => client.rpc(KV.Txn, nested(5)),
    'too many operations',
  ),
  'Client connections': {
    on: all,
    lowered: { connectionsMax: 2 },
    async test(member, transport) {
      const silent = member.client(transport);
      await until(() => member.sockets.size === 1);
      for (let i = 0; i < 2; i++)
        await saw((await member.client(transport).connect()).write(1), SUCCESS);
      await until(() => silent.wire.isClosed);
      const newest = member.client(transport);
      await until(() => newest.wire.isClosed);
      const refusal = /^refused a client connection .*127\.0\.0\.1.*the limit of 2 connections/;
      expect(member.warnings.filter((line) => refusal.test(line))).toHaveLength(2);
    },
  },
  'Peer connections': {
    on: ({ name }) => name === 'plain',
    lowered: { connectionsMax: 2 },
    async test({ etcd, warnings }) {
      const port = Number(new URL(`${etcd.peerUrls[0]}`).port);
      const sockets = [0, 1, 2].map(() => connect(port, '127.0.0.1').resume());
      for (const socket of sockets) onTestFinished(() => void socket.destroy());
      await Promise.race(sockets.map((socket) => once(socket, 'close')));
      expect(warnings.join('\n')).toMatch(/^refused a peer connection .*the limit of 2/m);
    },
  },
  'Concurrent TLS handshakes': {
    on: secure,
    lowered: { tlsHandshakesMax: 1 },
    async test(member, transport) {
      const oldest = member.client(transport);
      oldest.wire.holdAfter(10);
      void oldest.connect();
      await until(() => [...member.sockets][0]?.bytesRead === 10);
      await saw((await member.client(transport).connect()).write(1), SUCCESS);
      await until(() => oldest.wire.isClosed);
      expect(member.warnings.join('\n')).toMatch(/^rejected connection .*too many handshakes/m);
    },
  },
  'Duration of a TLS handshake': {
    on: secure,
    lowered: { tlsHandshakeMsMax: 50 },
    async test(member, transport) {
      const client = member.client(transport);
      client.wire.holdAfter(10);
      void client.connect();
      await until(() => client.wire.isClosed);
      expect(member.warnings.join('\n')).toMatch(/^rejected connection .*timeout/m);
    },
  },
  'gRPC metadata': refusing(
    ({ isHttp2 }) => isHttp2,
    {},
    (client) =>
      client.http('POST /etcdserverpb.KV/Put', '', {
        'content-type': client.transport.api === 'gRPC' ? 'application/grpc' : 'text/plain',
        large: 'v'.repeat(17_000),
      }),
    /^(broken|431)/,
  ),
  'HTTP/1.1 headers': refusing(
    ({ isHttp2 }) => !isHttp2,
    {},
    (client) => client.http('GET /version', '', { large: 'v'.repeat(257 * 1024) }),
    /^431/,
  ),
  'Pipelined HTTP/1.1 requests': {
    on: ({ api, isHttp2 }) => !isHttp2 && (api === 'gateway' || api === 'v2'),
    async test(member, transport) {
      const client = await member.client(transport).connect();
      const call = client.watch();
      await until(() => call.hasBegun);
      client.socket.write('GET /version HTTP/1.1\r\nHost: member\r\n\r\n'.repeat(101));
      await saw(call, /^broken/);
    },
  },
  'HTTP/2 streams': {
    on: (transport) => transport.isHttp2 && withBody(transport),
    lowered: { h2StreamsMax: 1 },
    async test(member, transport) {
      const client = await member.client(transport).connect();
      const [first, second] = [client.watch(), client.watch()];
      await saw(second, /^broken/);
      await until(() => first.hasBegun);
      expect(first.outcome).toBeNull();
    },
  },
  'HTTP/2 stream resets': {
    on: (transport) => transport.isHttp2 && withBody(transport),
    lowered: { h2ResetsBurstMax: 5, h2ResetsPerSecondMax: 0 },
    async test(member, transport) {
      const client = await member.client(transport).connect();
      const calls = Array.from({ length: 6 }, () => client.watch());
      await until(() => calls.every(({ hasBegun }) => hasBegun));
      for (const call of calls) call.cancel();
      await until(() => client.wire.isClosed);
    },
  },
  'Incomplete requests': {
    on: withBody,
    // Otherwise the last upload would be refused if all of them arrived within a second.
    lowered: { requestReservationMs: 0 },
    async test(member, transport) {
      const first = await stalledUpload(member, transport);
      for (let i = 0; i < 44; i++) await stalledUpload(member, transport);
      const last = await stalledUpload(member, transport);
      // One request may cross the limit, and has 1.34 MB as JSON.
      expect(requestMemory.bytes).toBeLessThan(32 * MIB + 1_340_000);
      await expectEvicted(first);
      last.client.wire.release();
      await saw(last.call, SUCCESS);
    },
  },
  'Slowest upload of a request': {
    on: withBody,
    async test(member, transport) {
      const upload = await stalledUpload(member, transport);
      later(limits.requestIdleMsMax, () => requestMemory.tick());
      expect(requestMemory.bytes).toBe(0);
      await expectEvicted(upload);
    },
  },
  'Requests over 1 KiB that are in progress': refusing(
    unary,
    { requestsBytesMax: 0 },
    (client) => client.write(2000),
    TOO_MANY,
  ),
  'Watched keys over 1 KiB': refusing(
    v3,
    { requestsBytesMax: 0 },
    (client) => client.rpc(Watch.Watch, watchOf('k'.repeat(2000))),
    TOO_MANY,
  ),
  'Time without reading, after a client has closed its side of the connection': {
    on: withBody,
    lowered: { halfClosedIdleMsMax: 50 },
    async test(member, transport) {
      await member.putLarge();
      const client = await member.client(transport).connect();
      client.wire.pauseAfter(10_000);
      client.read();
      await until(() => client.wire.tcp.isPaused() && member.memory.bytes > 0);
      client.halfClose();
      await member.expectNothingHeld();
    },
  },
  Watches: refusing(
    v3,
    { watchesPerStreamMax: 1 },
    (client) => client.rpc(Watch.Watch, watchOf('a'), watchOf('b')),
    'too many watches',
  ),
  'Buffered watch events': {
    on: v3,
    lowered: { streamBufferedBytesMax: MIB },
    async test(member, transport) {
      await stalledWatch(member, transport, 1);
      for (let i = 0; i < 24; i++) await member.put(transport, 'watched', 'v'.repeat(500_000));
      // An HTTP/2 connection has a send buffer of its own.
      expect(member.memory.bytes).toBeGreaterThan(MIB);
      expect(member.memory.bytes).toBeLessThan(MIB + (transport.isHttp2 ? 7.5 : 6) * MIB);
      expect(await member.watchers()).toBe(1);
    },
  },
  'Queued writes': refusing(
    writing,
    { proposalsQueuedMax: -1, pendingWritesMax: 0 },
    (client) => client.write(1),
    TOO_MANY,
  ),
  'Committed entries that wait to be applied': refusing(
    writing,
    { applyBacklogEntriesMax: -1 },
    (client) => client.write(1),
    TOO_MANY,
  ),
  'Concurrent snapshots': {
    ...refusing(unary, {}, (client) => client.rpc(Maintenance.Snapshot, {}), TOO_MANY),
    lowered: { snapshotsMax: 0, slotQueueMax: 0 },
  },
  'Concurrent hashes': {
    ...refusing(unary, {}, (client) => client.rpc(Maintenance.Hash, {}), TOO_MANY),
    lowered: { hashesMax: 0 },
  },
  'Queued password checks': {
    on: (transport) => unary(transport) && transport.isHttp2,
    lowered: { passwordsQueuedMax: 1 },
    async test(member, transport) {
      const client = await member.client(transport).connect();
      const calls = Array.from({ length: 50 }, (_, i) =>
        client.rpc(Auth.UserAdd, { name: `user${i}`, password: 'secret' }),
      );
      await until(() => calls.every(({ outcome }) => outcome !== null));
      const outcomes = calls.map(({ outcome, text }) => outcome + text).join();
      expect(outcomes).toMatch(/^200/);
      expect(outcomes).toContain(TOO_MANY);
    },
  },
};

/** Limits that have a test file of their own, or do not depend on the transport. */
const TESTED_ELSEWHERE: Record<string, readonly [file: string, text: string]> = {
  'File descriptors that clients never get': [
    'src/server/front/listener.test.ts',
    'descriptorsReserved',
  ],
  'Unread responses': ['test/server/clients/responses.slow.test.ts', 'Unread responses'],
  "Responses in the kernel's send buffers": [
    'test/server/clients/send-buffers.slow.test.ts',
    'kernelUnsentBytesMax',
  ],
  'History kept for a watch that has fallen behind': [
    'src/mvcc/watch-hub.test.ts',
    'watchHoldMsMax',
  ],
  'WebSocket frames': ['src/server/http/websocket.test.ts', 'frames'],
  'HTTP/2 CONTINUATION frames': ['src/h2/protocol-errors.test.ts', 'CONTINUATION'],
  'Concurrent password checks': ['src/credentials/passwords.test.ts', 'concurrency'],
};

it('every client limit that the manual lists has a test', () => {
  const [page = ''] = readFileSync('docs/reference/limits.md', 'utf8').split('\n## ');
  const listed = [...page.matchAll(/^\| (.+?) \| .+ \|$/gm)].slice(1).map(([, name]) => name);
  expect(listed.sort()).toEqual(Object.keys({ ...LIMITS, ...TESTED_ELSEWHERE }).sort());
  for (const [file, text] of Object.values(TESTED_ELSEWHERE)) {
    expect(readFileSync(file, 'utf8'), file).toContain(text);
  }
});

/** Each case has a member of its own, and must leave it empty once its clients have gone. */
function check({ on, lowered = {}, test }: Limit): void {
  for (const transport of TRANSPORTS.filter(on)) {
    it(transport.name, async () => {
      withLimits(lowered);
      await using member = await startMember();
      await test(member, transport);
      member.closeClients();
      await member.expectNothingHeld();
    });
  }
}

describe.each(Object.entries(LIMITS))('the limit "%s" is enforced over the transport', (_, limit) =>
  check(limit),
);

describe('the limit on HTTP/2 streams across all connections is enforced over the transport', () =>
  check({
    on: (transport) => transport.isHttp2 && withBody(transport),
    lowered: { h2StreamsMin: 1 },
    async test(member, transport) {
      withLimits({ h2StreamsTotalMax: transport.api === 'gRPC' ? 3 : 12 });
      const client = await member.client(transport).connect();
      const calls = [client.watch(), client.watch(), client.watch()];
      await saw(client.watch(), /^broken/);
      await until(() => calls.every(({ hasBegun }) => hasBegun));
      await saw((await member.client(transport).connect()).write(1), SUCCESS);
      calls[0]?.cancel();
      await until(async () => (await member.watchers()) === 2);
      await saw(client.write(1), SUCCESS);
    },
  }));
