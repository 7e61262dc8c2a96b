// Tests what reaches a peer that has no stream. The peer is a server that holds its responses, as a
// distant one does, and time is manual.
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { cleanups, closeAll, start } from '../../test/support/transports.ts';
import { eventually } from '../../test/support/until.ts';
import { must } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { MemberId } from '../base/types.ts';
import { decodeMessage } from '../codec/raftpb.ts';
import type { Message } from '../raft/messages.ts';
import { snapshotRequest } from '../replica/snapshot/snapshot-request.ts';
import { SOCKET_TIMEOUT_MS, silentObserver } from './context.ts';
import { PipelineQueue } from './pipeline-queue.ts';

afterEach(closeAll);

const [from, to] = [0xa1n as MemberId, 0xb2n as MemberId];
const term = 7;
const POSTS = limits.peerPipelinePostsMax;
const MANY = 10 * limits.peerPipelineQueueMax;

const numbers = (count: number): number[] => Array.from({ length: count }, (_, n) => n);
const bytesOf = (n: number, size = 8): Buffer => Buffer.from(String(n).padEnd(size));

function proposal(n: number, size?: number): Message {
  const entries = [{ type: 'normal', term: 0, index: 0, data: bytesOf(n, size) }] as const;
  return { type: 'prop', from, to, entries };
}

function append(index: number, size?: number): Message {
  const entries = [{ type: 'normal', term, index: index + 1, data: bytesOf(index, size) }] as const;
  return { type: 'app', from, to, term, index, logTerm: term, entries, commit: index };
}

function acknowledgement(index: number, reject = false): Message {
  return { type: 'app-resp', from, to, term, index, reject, rejectHint: 0, logTerm: 0 };
}

function entriesOf(messages: readonly Message[]): number[] {
  return messages
    .flatMap((message) => ('entries' in message ? message.entries : []))
    .map(({ data }) => Number(Buffer.from(data).toString()));
}

/** Starts a member, and a peer that responds to no POST until `respond` is called. */
async function withoutStream() {
  const posted: Message[] = [];
  const sockets = new Set<Socket>();
  let held: ServerResponse[] | null = [];
  const server = createServer(async (request, response) => {
    if (request.method !== 'POST') return;
    sockets.add(request.socket);
    posted.push(must(decodeMessage(Buffer.concat(await request.toArray())), 'a known type'));
    if (held === null) response.writeHead(204).end();
    else held.push(response);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  cleanups.push(async () => server.close().closeAllConnections());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const clock = new HandClock();
  const sendFailed = vi.fn();
  const member = await start({ id: from, clock, observer: { ...silentObserver, sendFailed } });
  member.transport.setMembers([{ id: to, peerUrls: [url] }], new Set());
  const respond = (status = 204): void => {
    for (const response of held ?? []) response.writeHead(status).end();
    held = null;
  };
  const openStreams = async () => {
    const peer = await start({ id: to, clock: new HandClock() });
    peer.knows(member);
    await eventually(() => member.streamsTo(peer) === 2);
    return peer;
  };
  return { member, clock, posted, sockets, respond, openStreams, sendFailed };
}

it('the pipeline reuses its connections to post proposals', async () => {
  const { member, posted, sockets, respond } = await withoutStream();
  respond();
  for (const n of numbers(20)) {
    member.transport.send([proposal(n)]);
    await eventually(() => posted.length > n);
  }
  expect(sockets.size).toBeLessThanOrEqual(POSTS);
});

it.each([
  ['proposals', proposal],
  ['appends', append],
])('the pipeline loses no %s that come faster than they can be posted', async (_, make) => {
  const { member, posted, respond } = await withoutStream();
  for (const n of numbers(MANY)) member.transport.send([make(n)]);
  await eventually(() => posted.length === POSTS);
  expect(member.unreachable).toEqual([]);
  respond();
  await eventually(() => entriesOf(posted).length >= MANY);
  expect(entriesOf(posted).sort((a, b) => a - b)).toEqual(numbers(MANY));
});

it('the pipeline merges queued reads, heartbeats and acknowledgements, so that a proposal is not dropped', async () => {
  const { member, posted, respond } = await withoutStream();
  const round = (n: number): Message[] => [
    { type: 'read-index', from, to, context: bytesOf(n) },
    { type: 'read-index-resp', from, to, term, index: n, context: bytesOf(n) },
    { type: 'heartbeat', from, to, term, commit: n, context: bytesOf(n) },
    { type: 'heartbeat-resp', from, to, term, context: bytesOf(n) },
    acknowledgement(n),
  ];
  for (const n of numbers(MANY)) member.transport.send(round(n + 1));
  member.transport.send([proposal(1)]);
  await eventually(() => posted.length === POSTS);
  expect(member.unreachable).toEqual([]);
  respond();
  const expected = [...round(MANY), proposal(1)];
  await eventually(() => posted.length === POSTS + expected.length);
  expect(posted).toEqual(expect.arrayContaining(expected));
});

it('messages queued in the pipeline move to a newly opened stream, ahead of newer messages', async () => {
  const { member, posted, openStreams } = await withoutStream();
  for (const n of numbers(POSTS + 2)) member.transport.send([proposal(n)]);
  await eventually(() => posted.length === POSTS);
  const peer = await openStreams();
  member.transport.send([proposal(99)]);
  await eventually(() => entriesOf(peer.received).includes(99));
  expect(entriesOf(peer.received)).toEqual([POSTS, POSTS + 1, 99]);
});

describe('while a large append is being posted', () => {
  const LARGE = 600_000;
  const heartbeat: Message = { type: 'heartbeat', from, to, term, commit: 0, context: bytesOf(0) };

  async function posting(count: number) {
    const parts = await withoutStream();
    parts.member.transport.send([...numbers(count).map((n) => append(n, LARGE)), heartbeat]);
    await eventually(() => parts.posted.length >= 2);
    return parts;
  }

  it('later appends wait and follow in order, but heartbeats do not wait', async () => {
    const count = limits.peerPipelineQueueMax + 2;
    const { member, posted, respond } = await posting(count);
    expect(posted.map(({ type }) => type).sort()).toEqual(['app', 'heartbeat']);
    respond();
    await eventually(() => posted.length === count + 1);
    expect(entriesOf(posted)).toEqual(numbers(count));
    expect(member.unreachable).toEqual([]);
  });

  it('a new stream gets the later appends only once the first has arrived', async () => {
    const { member, respond, openStreams } = await posting(2);
    const peer = await openStreams();
    member.transport.send([append(2), proposal(99)]);
    await eventually(() => entriesOf(peer.received).length > 0);
    respond();
    await eventually(() => entriesOf(peer.received).length === 3);
    expect(entriesOf(peer.received)).toEqual([99, 1, 2]);
  });

  it('a failure drops the later appends, and is reported even if a stream has opened', async () => {
    const { member, respond, openStreams } = await posting(2);
    const peer = await openStreams();
    respond(500);
    await eventually(() => member.unreachable.length > 0);
    member.transport.send([append(0)]);
    await eventually(() => entriesOf(peer.received).length > 0);
    expect(entriesOf(peer.received)).toEqual([0]);
  });

  it('its timeout allows for its size', async () => {
    const { member, clock, posted, respond } = await posting(2);
    await clock.advance(2 * SOCKET_TIMEOUT_MS);
    respond();
    await eventually(() => entriesOf(posted).length === 2);
    expect(member.unreachable).toEqual([to]);
  });
});

it.each([
  ['a probe', 'nothing', append(0), []],
  ['a proposal', 'the peer', proposal(0), [to]],
])(
  'after a stream has opened, the failed POST of %s reports %s as unreachable',
  async (_kind, _outcome, message, reported) => {
    const { member, posted, respond, openStreams, sendFailed } = await withoutStream();
    member.transport.send([message]);
    await eventually(() => posted.length === 1);
    await openStreams();
    respond(500);
    await eventually(() => sendFailed.mock.calls.length > 0);
    expect(member.unreachable).toEqual(reported);
  },
);

it('the peer server closes a connection that is idle for five seconds, but not during a request', async () => {
  const member = await start({ id: from });
  const client = connect(member.port, '127.0.0.1').resume();
  const socket: Socket = (await once(member.server, 'connection'))[0];
  expect(socket.timeout).toBe(5000);
  client.write('POST /leases HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n');
  await once(member.server, 'request');
  expect(socket.timeout).toBe(0);
  client.write('x');
  await once(client, 'data');
  expect(socket.timeout).toBe(5000);
  socket.setTimeout(1);
  await once(client, 'close');
});

function drain(queue: PipelineQueue, nowMs: number): Message[] {
  const first = queue.take(nowMs);
  return first === null ? [] : [first, ...drain(queue, nowMs)];
}

it('the pipeline queue drops an expired proposal, but keeps newer proposals and other messages', () => {
  let expired = 0;
  const queue = new PipelineQueue(7000, () => expired++);
  queue.add(proposal(1), 0);
  queue.add(acknowledgement(1), 0);
  queue.add(proposal(2), 1000);
  expect(drain(queue, 7000)).toEqual([acknowledgement(1), proposal(2)]);
  expect(expired).toBe(1);
});

it.each<[string, Message, Message]>([
  ['a rejection and an acknowledgement', acknowledgement(1, true), acknowledgement(2)],
  ['an acknowledgement and a rejection', acknowledgement(1), acknowledgement(2, true)],
  ['appends with a gap', append(1), append(3)],
  ['large proposals', proposal(1, 600_000), proposal(2, 600_000)],
  ['the requests of a repair', snapshotRequest(from, to, 1), snapshotRequest(from, to, 2)],
  [
    'a request of a repair and a heartbeat response',
    snapshotRequest(from, to, 1),
    { type: 'heartbeat-resp', from, to, term, context: bytesOf(1) },
  ],
  [
    'the reads of two members',
    { type: 'read-index', from, to, context: bytesOf(1) },
    { type: 'read-index', from: 3n as MemberId, to, context: bytesOf(2) },
  ],
])('the pipeline queue does not merge %s', (_, earlier, later) => {
  const queue = new PipelineQueue(7000, () => expect.unreachable());
  queue.add(earlier, 0);
  queue.add(later, 0);
  const [first, second] = drain(queue, 0);
  expect(first).toBe(earlier);
  expect(second).toBe(later);
});

it('the pipeline queue merges two acknowledgements into the one with the higher index', () => {
  const queue = new PipelineQueue(7000, () => expect.unreachable());
  for (const index of [5, 3]) queue.add(acknowledgement(index), 0);
  expect(drain(queue, 0)).toEqual([acknowledgement(5)]);
});

it.each<[string, Message, number]>([
  ['messages', acknowledgement(1, true), limits.peerPipelineQueueMax],
  ['bytes', proposal(1, limits.peerPipelineQueueBytesMax / 4), 4],
])('the pipeline limits the number of queued %s', (_, message, count) => {
  const queue = new PipelineQueue(7000, () => expect.unreachable());
  for (const _round of [1, 2]) {
    expect(numbers(count + 1).filter(() => queue.add(message, 0))).toHaveLength(count);
    expect(drain(queue, 0)).toHaveLength(count);
  }
});
