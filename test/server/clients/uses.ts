// For each limit of docs/reference/limits.md, a legitimate use that comes near it, or goes beyond it
// where clients wait. It must succeed, and so must a bystander. To run them on Go's etcd, which has
// no v2 API: ETCD_NODE_CMD=etcd npx vitest run test/server/clients/uses -t '^(?!.*v2)'

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished } from 'vitest';
import { WebSocket } from 'ws';
import { must } from '../../../src/base/assert.ts';
import { limits } from '../../../src/base/limits.ts';
import { keyFromText } from '../../../src/base/types.ts';
import { unaryMethods } from '../../../src/client/rpc.ts';
import { Auth, KV, Maintenance, Watch } from '../../../src/codec/gen/methods.ts';
import { wireFromJson } from '../../../src/codec/json.ts';
import { CLIENT_PREFACE, Flag, FrameType } from '../../../src/h2/frames.ts';
import { Connection } from '../../support/grpc.ts';
import * as h2 from '../../support/http2-peer.ts';
import { mustPost } from '../../support/post.ts';
import { Call, type Client, TRANSPORTS, type Transport } from './transports.ts';
import {
  MEMORY_MIB,
  reach,
  type Site,
  succeed,
  times,
  transportNamed,
  type Use,
  until,
} from './use-site.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
/** Each budget for requests, and the largest one for responses, of a member with that memory. */
const BUDGET_BYTES = (MEMORY_MIB * MIB) / 8;
const GATEWAY = transportNamed('gateway');
const GRPC_TLS = transportNamed('gRPC, TLS');
/** The plain routes have neither large responses nor watches. */
const WITH_KEYS = TRANSPORTS.filter(({ api }) => api !== 'plain');
const WATCHERS = 'etcd_debugging_mvcc_watcher_total';
/** How long a healthy client does not read, as in a long garbage collection. */
const BUSY_MS = 1500;

const putOf = (key: string, value: string) => ({
  request_put: { key: btoa(key), value: btoa(value) },
});
const watchOf = (key: string) => ({ create_request: { key: btoa(key) } });
const countIn = ({ text }: Call, part: string): number => text.split(part).length - 1;

function nested(depth: number): object {
  return { success: [depth === 1 ? putOf('key', 'value') : { request_txn: nested(depth - 1) }] };
}

/** What a client receives, without a protocol on top. */
function received({ socket }: Client): Call {
  const call = new Call();
  socket.on('data', (chunk: Buffer) => call.onText(chunk.toString('latin1')));
  socket.on('end', () => call.end('closed'));
  return call;
}

/** Sixteen clients each make a call of the given size. */
function sixteen(size: number, limit: number, send: (client: Client) => Call): Use['run'] {
  return async (site) => {
    const calls = (await site.clients(16)).map(send);
    await site.atPeak(size, limit);
    await succeed(calls);
  };
}

/** Returns the values, which all differ. */
async function fill(site: Site, keyOf: (i: number) => string, count: number, bytes: number) {
  const values = Array.from({ length: count }, (_, i) => `${i}`.padStart(bytes, 'v'));
  for (const [i, value] of values.entries()) await site.put(keyOf(i), value);
  return values;
}

const fillLarge = (site: Site, mib: number) =>
  fill(site, (i) => `large/${100 + i}`, 4 * mib, MIB / 4);

async function expectValues(calls: readonly Call[], values: string[], { api }: Transport) {
  const texts = values.map((value) => (api === 'v2' ? value : btoa(value)));
  const bytes = texts.join('').length;
  const end = `${texts.at(-1)?.slice(-8)}"`;
  await reach(calls, ({ text }) => text.length > bytes && text.lastIndexOf(end) >= 0);
  for (const { text } of calls) {
    const found = text.replace(/"prevNode":\{.*?\}/g, '').matchAll(/"value":"([^"]*)"/g);
    expect([...found].map(([, value], i) => value === texts[i])).toEqual(texts.map(() => true));
    await sleep(0);
  }
}

/** The member holds all these watches of the key `watched`, and each gets an event. */
async function holdWatches(site: Site, calls: readonly Call[], limit: number): Promise<void> {
  await reach(calls, ({ text }) => text.includes('"created":true'));
  await site.atPeak(await site.metric(WATCHERS), limit);
  await site.put('watched', 'value');
  await reach(calls, ({ text }) => text.includes(btoa('value')));
}

/** Each client has a connection and a watch. */
function connections(count: number, limit: number): Pick<Use, 'moreKib' | 'run'> {
  return {
    moreKib: 50 * count,
    async run(site) {
      const calls = await times(count, async () => (await site.client().connect()).watch());
      await holdWatches(site, calls, limit);
    },
  };
}

/** One stream watches `count` keys, each of which weighs `weight` towards the limit. */
function watches(count: number, keyBytes: number, weight: number, limit: number): Use['run'] {
  return async (site) => {
    const keyOf = (i: number): string => `${i}`.padEnd(keyBytes, 'k');
    const requests = await times(count, (i) => watchOf(keyOf(i)));
    const call = (await site.client().connect()).rpc(Watch.Watch, ...requests);
    let responses = 0;
    call.onText = (text) => {
      responses++;
      if (/"canceled"|"events"/.test(text)) call.text += text;
    };
    await reach([call], () => responses === count);
    expect(call.text.slice(0, 500)).toBe('');
    await site.atPeak(weight * (await site.metric(WATCHERS)), limit);
    await site.put(keyOf(count - 1), 'value');
    await reach([call], ({ text }) => text.includes(btoa('value')));
  };
}

/** Each put of 1 MiB takes a little over `bytes` on the wire. */
function uploads(transport: Transport, count: number, bytes: number): Use {
  return {
    limits: ['Incomplete requests'],
    what: `${count} puts of 1 MiB share a link, and so all end together`,
    transport,
    async run(site) {
      const clients = await site.clients(count, site.socket);
      const calls: Call[] = [];
      for (const client of clients) {
        client.wire.holdAfter(Math.floor(bytes));
        calls.push(client.write(MIB));
        await reach(calls, () => client.wire.isHolding && client.wire.tcp.writableLength === 0);
      }
      const sent = clients.reduce((sum, { wire }) => sum + wire.tcp.bytesWritten, 0);
      await site.atPeak(sent, BUDGET_BYTES);
      for (const { wire } of clients) wire.release();
      await succeed(calls);
    },
  };
}

/** Writes pile up while the disk hangs, and are then committed together. */
function piledWrites({ large = 0, small = 0 }, limit: number): Omit<Use, 'limits'> {
  return {
    what: `${large + small} puts wait for the disk`,
    hasSlowDisk: true,
    // This raises the request timeout to 45 s, and the shortest lease to 30 s.
    flags: ['--election-timeout=20000'],
    async run(site) {
      const clients = await site.clients(100);
      site.disk?.delaySyncs(Number.POSITIVE_INFINITY);
      const pending = async (): Promise<number> =>
        (await site.metric('etcd_server_proposals_pending')) - site.bystander.openPuts;
      const calls: Call[] = [];
      const pile = async (puts: number, bytes: number): Promise<void> => {
        calls.push(...(await times(puts, (i) => (clients[i % 100] as Client).write(bytes))));
        await until(
          async () => calls.some(({ outcome }) => outcome) || (await pending()) >= calls.length,
        );
      };
      await pile(large, MIB);
      await pile(small, 100);
      // As in etcd, writes are refused while too many are being applied. So the bystander's last
      // put joins the end of the queue.
      if (small > limits.applyBacklogEntriesMax) site.bystander.pause();
      const peak = site.atPeak(await pending(), limit);
      await Promise.race([peak, until(async () => (await pending()) >= calls.length)]);
      site.disk?.delaySyncs(0);
      await Promise.all([peak, succeed(calls)]);
    },
  };
}

const started = (site: Site, method: string) =>
  site.metric(`grpc_server_started_total.*"${method}"`);

/** Waits until `count` calls have begun, and returns how many of them have not ended. */
async function inProgress(site: Site, method: string, count: number): Promise<number> {
  await until(async () => (await started(site, method)) >= count);
  return count - (await site.metric(`grpc_server_handled_total.*"${method}"`));
}

export const USES: readonly Use[] = [
  {
    limits: ['Request size'],
    what: 'puts of 1535 KiB',
    run: sixteen(1535, 1536, (client) => client.write(1535 * KIB)),
  },
  {
    limits: ['Operations in a transaction'],
    what: 'transactions of 128 puts of 8 KiB',
    run: sixteen(128, 128, (client) => {
      const success = Array.from({ length: 128 }, (_, i) => putOf(`${i}`, 'v'.repeat(8 * KIB)));
      return client.rpc(KV.Txn, { success });
    }),
  },
  {
    limits: ['Nesting of transactions'],
    what: 'transactions of 128 levels',
    run: sixteen(128, limits.txnDepthMax, (client) => client.rpc(KV.Txn, nested(128))),
  },
  {
    limits: ['Client connections'],
    what: '17500 clients watch',
    descriptors: 20_000,
    ...connections(17_500, limits.connectionsMax),
  },
  {
    limits: ['File descriptors that clients never get'],
    what: '500 clients watch a member that has 1024 descriptors',
    descriptors: 1024,
    ...connections(500, 1024 / 2),
  },
  {
    limits: ['Peer connections'],
    what: '990 connections ask for the version',
    transport: transportNamed('plain'),
    async run(site) {
      const peers = await site.clients(990, Number(new URL(site.member.peerUrl).port));
      const calls = peers.map(received);
      for (const { socket } of peers) socket.write('GET /version HTTP/1.1\r\nHost: peer\r\n\r\n');
      await reach(calls, ({ text }) => text.includes('etcdserver'));
      await site.atPeak(site.openDescriptors(), limits.peerConnectionsMin);
    },
  },
  {
    limits: ['Concurrent TLS handshakes'],
    what: '1900 clients on a slow link reconnect at once',
    transport: GRPC_TLS,
    async run(site) {
      // The limit would drop the oldest, so those finish. Whether all could finish within the 10 s of
      // a handshake depends on the machine's speed, so the others only send the head of a record.
      const before = site.openDescriptors();
      const oldest = await times(50, () => site.client());
      for (const { wire } of oldest) wire.holdAfter(5);
      const calls = oldest.map(async (client) => (await client.connect()).write(1));
      await times(1850, () => site.client().wire.write(Buffer.of(22, 3, 1, 2, 0)));
      await until(() => site.openDescriptors() - before >= 1890);
      await site.atPeak(site.openDescriptors() - before, limits.tlsHandshakesMax);
      expect(oldest.filter(({ wire }) => wire.isClosed).length).toBe(0);
      for (const { wire } of oldest) wire.release();
      await succeed(await Promise.all(calls));
    },
  },
  {
    limits: ['Duration of a TLS handshake'],
    what: 'lost packets delay a handshake by 7.5 s',
    transport: GRPC_TLS,
    async run(site) {
      const client = site.client();
      client.wire.holdAfter(10);
      const connected = client.connect();
      await Promise.all([sleep(7500), site.atPeak(7500, limits.tlsHandshakeMsMax)]);
      expect(client.wire.isClosed).toBe(false);
      client.wire.release();
      await succeed([(await connected).write(1)]);
    },
  },
  {
    limits: ['gRPC metadata', 'HTTP/2 CONTINUATION frames'],
    what: 'a proxy sends 15 KiB of tracing fields in 17 frames',
    async run(site) {
      await site.put('key', 'the value');
      // A field counts as 32 bytes more than its name and value.
      const baggage = Array(100).fill(['baggage', 'v'.repeat(120)]);
      const block = h2.request(1, [[':path', KV.Range.path], ...baggage]).subarray(9);
      const size = Math.ceil(block.length / 17);
      const frames = Array.from({ length: 17 }, (_, i) => {
        const type = i === 0 ? FrameType.HEADERS : FrameType.CONTINUATION;
        const part = block.subarray(i * size, (i + 1) * size);
        return h2.frame(type, i === 16 ? Flag.END_HEADERS : 0, 1, part);
      });
      const request = wireFromJson(KV.Range.request.type, Buffer.from(`{"key":"${btoa('key')}"}`));
      const client = site.client();
      const call = received(client);
      client.socket.write(Buffer.concat([CLIENT_PREFACE, h2.settings(), ...frames]));
      await site.atPeak(block.length, limits.headerBytesMax);
      await site.atPeak(frames.length - 1, limits.h2ContinuationsMax);
      client.socket.write(h2.data(1, h2.grpcMessage(request), Flag.END_STREAM));
      await reach([call], ({ text }) => text.includes('the value'));
    },
  },
  {
    limits: ['HTTP/1.1 headers'],
    what: 'requests with 250 KiB of cookies',
    transport: GATEWAY,
    run: sixteen(250 * KIB, limits.httpHeaderBytesMax, (client) =>
      client.http('POST /v3/kv/range', '{"key":"aw=="}', { cookie: 'v'.repeat(250 * KIB) }),
    ),
  },
  {
    limits: ['Pipelined HTTP/1.1 requests'],
    what: 'clients send 100 puts in one write',
    transport: GATEWAY,
    async run(site) {
      const put = 'POST /v3/kv/put HTTP/1.1\r\nHost: m\r\nContent-Length: 14\r\n\r\n{"key":"aw=="}';
      const clients = await site.clients(8);
      const calls = clients.map(received);
      for (const { socket } of clients) socket.write(put.repeat(100));
      await site.atPeak(100, limits.httpPipelinedMax);
      await reach(calls, (call) => countIn(call, '200 OK') === 100);
    },
  },
  {
    limits: ['WebSocket frames'],
    what: 'a request arrives in 256 fragments',
    async run(site) {
      const { socket } = site.client();
      const webSocket = new WebSocket('ws://member/v3/watch', { createConnection: () => socket });
      const call = new Call();
      webSocket
        .on('message', (data) => call.onText(`${data}`))
        .on('close', () => call.end('closed'));
      await once(webSocket, 'open');
      const parts = JSON.stringify(watchOf('k'.repeat(24_500))).match(/.{1,128}/g) ?? [''];
      for (const part of parts.slice(0, -1)) webSocket.send(part, { fin: false });
      await site.atPeak(parts.length, 256);
      webSocket.send(`${parts.at(-1)}`);
      await reach([call], ({ text }) => text.includes('"created":true'));
    },
  },
  {
    limits: ['HTTP/2 streams'],
    what: 'a proxy carries 150000 watch streams on one connection',
    moreKib: 5 * 150_000,
    // This raises the shortest lease to 30 s. The bystander shares its process with these streams.
    flags: ['--election-timeout=20000'],
    async run(site) {
      const client = await site.client().connect();
      const calls: Call[] = [];
      while (calls.length < 150_000) {
        calls.push(...(await times(1000, () => client.watch())));
        await reach(calls.slice(-1000), ({ hasBegun }) => hasBegun);
      }
      await holdWatches(site, calls, limits.h2StreamsMax);
    },
  },
  {
    limits: ['HTTP/2 stream resets'],
    what: 'a client cancels 9500 watch streams at once',
    async run(site) {
      const client = await site.client().connect();
      const calls = await times(9500, () => client.watch());
      await reach(calls, ({ text }) => text.includes('"created":true'));
      const open = await site.metric(WATCHERS);
      await times(calls.length, (i) => calls[i]?.cancel());
      await site.atPeak(open, limits.h2ResetsBurstMax);
      await until(async () => (await site.metric(WATCHERS)) === 1);
      await succeed([client.write(1)]);
    },
  },
  uploads(transportNamed('gRPC'), 62, MIB),
  uploads(GATEWAY, 47, (4 * MIB) / 3),
  {
    limits: ['Requests over 1 KiB that are in progress'],
    ...piledWrites({ large: 60 }, BUDGET_BYTES / MIB),
  },
  {
    limits: ['Requests over 1 KiB that are in progress'],
    what: '60 clients each put 1 MiB four times',
    async run(site) {
      const writers = await times(60, () => new Connection(site.member.url));
      const request = { key: keyFromText('key'), value: randomBytes(MIB) };
      const puts = writers.map(async (writer) => {
        onTestFinished(() => writer.close());
        for (let i = 0; i < 4; i++) await writer.call(unaryMethods.put, request);
      });
      await Promise.all([site.atPeak(puts.length * MIB, BUDGET_BYTES), ...puts]);
    },
  },
  {
    limits: ['Slowest upload of a request'],
    what: 'a put arrives at 20 KiB a minute',
    async run(site) {
      const client = await site.client().connect();
      client.wire.holdAfter(17 * KIB);
      const call = client.write(60 * KIB);
      for (let ms = 0; ms <= limits.requestIdleMsMax; ms += 3000) {
        await sleep(3000);
        client.wire.release(KIB);
      }
      await site.atPeak(1 / (20 * KIB), 1 / limits.memoryStepBytes);
      expect(call.outcome).toBeNull();
      client.wire.release();
      await succeed([call]);
    },
  },
  {
    limits: ['Watched keys over 1 KiB'],
    what: '15000 watches of keys of 4 KiB',
    run: watches(15_000, 4 * KIB, 4 * KIB, BUDGET_BYTES),
  },
  {
    limits: ['Watches'],
    what: '100000 watches on one stream',
    run: watches(100_000, 40, 1, limits.watchesPerStreamMax),
  },
  ...WITH_KEYS.map(
    (transport): Use => ({
      limits: ['Unread responses'],
      what: '24 clients ask for 5 MiB, and are busy for a moment',
      transport,
      async run(site) {
        const values = await fillLarge(site, 5);
        const clients = await site.clients(24, site.socket);
        for (const { wire } of clients) wire.pauseAfter(20_000);
        const calls = clients.map((client) => client.read());
        await until(() => clients.some(({ wire }) => wire.tcp.isPaused()));
        await sleep(BUSY_MS);
        const unread = clients.reduce((sum, { wire }) => sum + 5 * MIB - wire.tcp.bytesRead, 0);
        await site.atPeak(unread, BUDGET_BYTES);
        // A client whose response has not begun is yet to pause.
        for (const { wire } of clients) wire.tcp.on('pause', () => wire.tcp.resume()).resume();
        await expectValues(calls, values, transport);
        if (transport.api !== 'WebSocket') await succeed(calls);
      },
    }),
  ),
  {
    limits: ['Unread responses'],
    what: 'one client asks for 70 MiB, and is busy for a moment',
    async run(site) {
      const values = await fillLarge(site, 70);
      const client = await site.client(site.socket).connect();
      client.wire.pauseAfter(20_000);
      const call = client.read();
      await reach([call], () => client.wire.tcp.isPaused());
      await site.atPeak(70 * MIB - client.wire.tcp.bytesRead, BUDGET_BYTES);
      client.wire.tcp.resume();
      await succeed([call]);
      await expectValues([call], values, client.transport);
    },
  },
  ...['gRPC, TLS', 'gateway'].map(
    (name): Use => ({
      limits: ["Responses in the kernel's send buffers"],
      what: '100 watchers over TCP are busy while 6 MiB of events arrive',
      transport: transportNamed(name),
      async run(site) {
        const clients = await site.clients(100);
        const calls = clients.map((client) => client.watch());
        await reach(calls, ({ hasBegun }) => hasBegun);
        for (const { wire } of clients) wire.tcp.pause();
        const values = await fill(site, () => 'watched', 24, MIB / 4);
        await sleep(BUSY_MS);
        const unread = clients.reduce((sum, { wire }) => sum + 6 * MIB - wire.tcp.bytesRead, 0);
        await site.atPeak(unread, BUDGET_BYTES);
        for (const { wire } of clients) wire.tcp.resume();
        await expectValues(calls, values, transportNamed(name));
      },
    }),
  ),
  ...WITH_KEYS.map(
    (transport): Use => ({
      limits: ['Buffered watch events'],
      what: '24 watchers are busy while 6 MiB of events arrive',
      transport,
      async run(site) {
        const clients = await site.clients(24, site.socket);
        const calls = clients.map((client, i) => client.watch(i + 1));
        await reach(calls, ({ hasBegun }) => hasBegun);
        for (const { wire } of clients) wire.tcp.pause();
        // A v2 event has the previous value too.
        const values = await fill(site, () => 'watched', transport.api === 'v2' ? 12 : 24, MIB / 4);
        await sleep(BUSY_MS);
        const read = Math.max(...clients.map(({ wire }) => wire.tcp.bytesRead));
        await site.atPeak(6 * MIB - read, limits.streamBufferedBytesMax);
        for (const { wire } of clients) wire.tcp.resume();
        await expectValues(calls, values, transport);
      },
    }),
  ),
  {
    limits: ['History kept for a watch that has fallen behind'],
    what: 'a watcher on a slow link lags behind a compaction for 24 s',
    async run(site) {
      const call = (await site.client(site.socket).connect()).watch();
      await reach([call], ({ hasBegun }) => hasBegun);
      // Each step reads one flow-control window. Without a size, Node 26 would return one frame, and
      // the member would see progress only about once a second.
      const stream = must(call.stream, 'a gRPC call has a stream').pause();
      const reading = setInterval(() => stream.read(64 * KIB), 200);
      onTestFinished(() => clearInterval(reading));
      const began = performance.now();
      const values = await fill(site, () => 'watched', 48, MIB / 4);
      const { header } = await mustPost(site.member, 'maintenance/status');
      await mustPost(site.member, 'kv/compaction', { revision: header.revision });
      await sleep(0.8 * limits.watchHoldMsMax - (performance.now() - began));
      expect(await site.metric('etcd_debugging_mvcc_slow_watcher_total')).toBeGreaterThan(0);
      const lagMs = performance.now() - began;
      stream.resume();
      await site.atPeak(lagMs, limits.watchHoldMsMax);
      await expectValues([call], values, transportNamed('gRPC'));
    },
  },
  {
    limits: ['Time without reading, after a client has closed its side of the connection'],
    what: 'a client pipes 5 MiB into a program that reads after 8 s',
    transport: GATEWAY,
    async run(site) {
      const values = await fillLarge(site, 5);
      const client = await site.client(site.socket).connect();
      client.wire.pauseAfter(20_000);
      const call = client.read();
      await reach([call], () => client.wire.tcp.isPaused());
      client.halfClose();
      await Promise.all([sleep(8000), site.atPeak(8000, limits.halfClosedIdleMsMax)]);
      client.wire.tcp.resume();
      await expectValues([call], values, GATEWAY);
    },
  },
  // Writes queue once the leader has 32 MiB of uncommitted entries.
  {
    limits: ['Queued writes'],
    ...piledWrites({ large: 34, small: 19_000 }, limits.proposalsQueuedMax),
  },
  {
    limits: ['Committed entries that wait to be applied'],
    ...piledWrites({ small: 4000 }, limits.applyBacklogEntriesMax),
  },
  {
    limits: ['Queued password checks', 'Concurrent password checks'],
    what: 'a script adds 1000 users at once',
    flags: ['--bcrypt-cost=8'],
    async run(site) {
      const client = await site.client().connect();
      const calls = Array.from({ length: 1000 }, (_, i) =>
        client.rpc(Auth.UserAdd, { name: `user${i}`, password: 'secret' }),
      );
      await site.atPeak(await inProgress(site, 'UserAdd', 1000), limits.passwordsQueuedMax);
      await succeed(calls);
    },
  },
  {
    limits: ['Concurrent snapshots'],
    what: '12 backups begin at once',
    async run(site) {
      await fillLarge(site, 4);
      const clients = await site.clients(12, site.socket);
      for (const { wire } of clients) wire.tcp.pause();
      const calls = clients.map((client) => client.rpc(Maintenance.Snapshot, {}));
      const peak = site.atPeak(await inProgress(site, 'Snapshot', 12), MEMORY_MIB / 64);
      for (const { wire } of clients) wire.tcp.resume();
      await Promise.all([peak, succeed(calls)]);
      for (const { text } of calls) expect(text.length).toBeGreaterThan(4 * MIB);
    },
  },
  {
    limits: ['Concurrent hashes'],
    what: '16 requests for a hash arrive in one write',
    async run(site) {
      await fillLarge(site, 4);
      const client = await site.client().connect();
      const calls = await times(16, () => client.rpc(Maintenance.HashKV, { revision: 16 }));
      await site.atPeak(calls.length, limits.hashesMax);
      await succeed(calls);
      expect(new Set(calls.map(({ text }) => JSON.parse(text).hash)).size).toBe(1);
    },
  },
];
