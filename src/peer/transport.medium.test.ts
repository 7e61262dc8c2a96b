import { createServer } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import {
  append,
  CLUSTER,
  cleanups,
  closeAll,
  heartbeat,
  meet,
  pass,
  start,
  type TransportNode,
  two,
} from '../../test/support/transports.ts';
import { takeUnexpected } from '../../test/support/unexpected.ts';
import { eventually } from '../../test/support/until.ts';
import { limits } from '../base/limits.ts';
import type { MemberId } from '../base/types.ts';
import { type PeerObserver, silentObserver } from './context.ts';
import { Prober } from './prober.ts';

afterEach(closeAll);

describe('members', () => {
  it('exchange messages in order on both the msgapp and the message stream', async () => {
    const [a, b] = await two();
    const heartbeats = Array.from({ length: 500 }, (_, i) => heartbeat(a, b, i));
    const appends = Array.from({ length: 500 }, (_, i) => append(a, b, i));
    for (let i = 0; i < 500; i += 10) {
      a.transport.send([...heartbeats.slice(i, i + 10), ...appends.slice(i, i + 10)]);
    }
    b.transport.send([heartbeat(b, a, 1)]);
    await eventually(() => b.received.length === 1000 && a.received.length === 1);
    const of = (type: string) => b.received.filter((message) => message.type === type);
    expect(of('heartbeat')).toEqual(heartbeats);
    expect(of('app')).toEqual(appends);
  });

  it('have written to the socket when `send` returns, before a sync can block', async () => {
    let sent = 0;
    const observer: PeerObserver = {
      ...silentObserver,
      sent: (_, bytes) => {
        sent += bytes;
      },
    };
    const [a, b] = await two({ observer });
    a.transport.send([append(a, b, 0, 1000)]);
    expect(sent).toBeGreaterThan(1000);
  });

  it('keep messages in order under socket backpressure', async () => {
    const [a, b] = await two();
    const appends = Array.from({ length: 60 }, (_, i) => append(a, b, i, 1024 * 1024));
    a.transport.send(appends);
    await eventually(() => b.received.length === appends.length);
    expect(b.received.map((message) => 'index' in message && message.index)).toEqual(
      appends.map((_, i) => i),
    );
    expect(a.unreachable).toEqual([]);
  });
});

describe('a stream', () => {
  it('is replaced by a newer one of the same kind and member', async () => {
    const [a, b] = await two();
    const socket = await dialled(a, b.id, 'message');
    await eventually(() => a.streamsTo(b) === 3);
    a.transport.send([heartbeat(a, b, 9)]);
    // The member sees its stream close, redials, and replaces the newer stream in turn.
    await eventually(() => a.streamsTo(b) === 4);
    await eventually(() => socket.text().includes('\r\n0\r\n\r\n'));
    expect(socket.text()).toMatch(/^HTTP\/1.1 200 OK\r\n/);
    a.transport.send([heartbeat(a, b, 10)]);
    await eventually(() => b.received.some((m) => m.type === 'heartbeat' && m.commit === 10));
  });

  it('carries a link heartbeat every 5/3 seconds', async () => {
    const clock = new HandClock();
    const a = await start({ id: 0xa1n, clock });
    const id = 0xb2n as MemberId;
    a.transport.setMembers([{ id, peerUrls: ['http://127.0.0.1:9'] }], new Set());
    const messages = await dialled(a, id, 'message');
    const appends = await dialled(a, id, 'msgapp');
    await eventually(() => a.streamsTo({ id }) === 2);
    await clock.advance(1650);
    expect(messages.body()).toBe('');
    await clock.advance(50);
    await eventually(() => messages.body() !== '' && appends.body() !== '');
    expect(messages.body()).toBe('0000000a\r\n\0\0\0\0\0\0\0\x02\x08\x08\r\n');
    expect(appends.body()).toBe('00000001\r\n\0\r\n');
  });

  it('is closed after a read timeout of five seconds', async () => {
    const clock = new HandClock();
    const deaf = await halfOpen();
    const a = await start({ id: 0xa1n, clock });
    const id = 0xb2n as MemberId;
    a.transport.setMembers([{ id, peerUrls: [deaf.url] }], new Set());
    await clock.advance(50);
    await eventually(() => deaf.answered() === 2 && a.isActive({ id }));
    const since = clock.monotonic();
    while (a.isActive({ id })) await clock.advance(50);
    expect(clock.monotonic() - since).toBeGreaterThanOrEqual(4900);
    expect(clock.monotonic() - since).toBeLessThanOrEqual(5200);
    await eventually(() => deaf.answered() >= 3);
  });

  it('is closed, and its queue dropped, after a write timeout of five seconds for each 256 KiB', async () => {
    const clock = new HandClock();
    const a = await start({ id: 0xa1n, clock });
    const id = 0xb2n as MemberId;
    a.transport.setMembers([{ id, peerUrls: ['http://127.0.0.1:9'] }], new Set());
    const stuck = await dialled(a, id, 'msgapp');
    await eventually(() => a.streamsTo({ id }) === 1);
    stuck.socket.pause();
    const megabytes = Array.from({ length: 32 }, (_, i) => append(a, { id }, i, 1024 * 1024));
    a.transport.send(megabytes);
    await clock.advance(19_900);
    expect(lost(a)).toHaveLength(0);
    a.unreachable.length = 0;
    await clock.advance(200);
    await eventually(() => lost(a).length === 1 && a.unreachable.includes(id));
  });

  it('drops messages when its queue is full, and reports the peer unreachable', async () => {
    const clock = new HandClock();
    const a = await start({ id: 0xa1n, clock });
    const id = 0xb2n as MemberId;
    a.transport.setMembers([{ id, peerUrls: ['http://127.0.0.1:9'] }], new Set());
    const stuck = await dialled(a, id, 'msgapp');
    await eventually(() => a.streamsTo({ id }) === 1);
    stuck.socket.pause();
    a.unreachable.length = 0;
    // Fill the socket buffer, so that the queue stops draining.
    for (let i = 0; i < 32; i++) a.transport.send([append(a, { id }, i, 1024 * 1024)]);
    await clock.settle();
    const small = Array.from({ length: limits.peerStreamQueueMax + 1 }, (_, i) =>
      append(a, { id }, i),
    );
    a.transport.send(small);
    // The report comes right after the call, not during it.
    expect(a.unreachable).toEqual([]);
    await clock.settle();
    expect(a.unreachable).toEqual([id]);
    const dropped = 'dropped internal Raft message since sending buffer is full';
    expect(a.lines.some(({ msg }) => msg === dropped)).toBe(true);
  });

  it('is closed on malformed data', async () => {
    const clock = new HandClock();
    const noisy = await halfOpen(Buffer.from('000000000000000a0affffffffffffffffff', 'hex'));
    const a = await start({ id: 0xa1n, clock });
    const id = 0xb2n as MemberId;
    a.transport.setMembers([{ id, peerUrls: [noisy.url] }], new Set());
    await clock.advance(50);
    await eventually(() => a.lines.some(({ msg }) => msg.startsWith('lost TCP streaming')));
    expect(a.isActive({ id })).toBe(false);
    expect(a.received).toEqual([]);
  });

  it('is closed and redialed after an unexpected exception, which is reported', async () => {
    let fails = true;
    const received = (): void => {
      if (!fails) return;
      fails = false;
      throw new Error('nobody expected this');
    };
    const b = await start({ id: 0xb2n, observer: { ...silentObserver, received } });
    const a = await start({ id: 0xa1n });
    await meet(a, b);
    a.transport.send([heartbeat(a, b, 1)]);
    await eventually(() => a.streamsTo(b) === 3);
    expect(takeUnexpected()).toEqual([new Error('nobody expected this')]);
    expect(b.received).toEqual([]);
    a.transport.send([heartbeat(a, b, 2)]);
    await eventually(() => b.received.length === 1);
  });

  it('is dialled at most ten times a second', async () => {
    const clock = new HandClock();
    const refusing = await halfOpen(null);
    const a = await start({ id: 0xa1n, clock });
    a.transport.setMembers([{ id: 0xb2n as MemberId, peerUrls: [refusing.url] }], new Set());
    for (let ms = 0; ms < 2000; ms += 50) {
      await clock.advance(50);
      const open = refusing.answered();
      // Let the dial attempt finish before the next tick.
      for (let i = 0; i < 20; i++) await clock.settle();
      expect(refusing.answered()).toBeGreaterThanOrEqual(open);
    }
    await eventually(() => refusing.answered() > 10);
    expect(refusing.answered()).toBeLessThanOrEqual(2 * 20 + 2);
  });
});

function lost(node: TransportNode) {
  return node.lines.filter(
    ({ msg, fields }) => msg.startsWith('lost TCP') && 'stream-writer-type' in fields,
  );
}

interface Dialled {
  readonly socket: Socket;
  text(): string;
  body(): string;
}

/** Opens a stream over a raw socket, as the member with this ID would. */
async function dialled(node: TransportNode, id: MemberId, kind: string): Promise<Dialled> {
  const socket = connect(node.port, '127.0.0.1');
  let text = '';
  socket.on('data', (bytes: Buffer) => {
    text += bytes.toString('latin1');
  });
  socket.on('error', () => {});
  cleanups.unshift(async () => void socket.destroy());
  socket.write(
    [
      `GET /raft/stream/${kind}/${id.toString(16)} HTTP/1.1`,
      'Host: x',
      `X-Server-From: ${id.toString(16)}`,
      'X-Server-Version: 3.7.1',
      'X-Min-Cluster-Version: 3.0.0',
      `X-Etcd-Cluster-ID: ${CLUSTER.toString(16)}`,
      `X-Raft-To: ${node.id.toString(16)}`,
      '\r\n',
    ].join('\r\n'),
  );
  await eventually(() => text.includes('\r\n\r\n'));
  return { socket, text: () => text, body: () => text.slice(text.indexOf('\r\n\r\n') + 4) };
}

/**
 * Starts a server that accepts streams, writes `first` and then stalls. If `first` is `null`, it
 * rejects the sender as unknown.
 */
async function halfOpen(first: Buffer | null = Buffer.alloc(0)) {
  let answered = 0;
  const server = createServer((_, response) => {
    response.setHeader('X-Server-Version', '3.7.1');
    answered++;
    if (first === null) return void response.writeHead(404).end('error sender not found\n');
    response.writeHead(200);
    response.flushHeaders();
    if (first.length > 0) response.write(first);
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  cleanups.push(
    () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        server.closeAllConnections();
      }),
  );
  const { port } = server.address() as AddressInfo;
  return { url: `http://127.0.0.1:${port}`, answered: () => answered };
}

describe("the transport's observer", () => {
  it('is notified of bytes, connections and round-trip times', async () => {
    const seen: string[] = [];
    let sent = 0;
    let received = 0;
    const clock = new HandClock();
    const observer: PeerObserver = {
      ...silentObserver,
      sent: (to, bytes) => {
        if (to === 0xb2n) sent += bytes;
      },
      received: (from, bytes) => {
        if (from === 0xa1n) received += bytes;
      },
      activeChanged: (peer, isActive) => seen.push(`${peer.toString(16)} ${isActive}`),
      roundTrip: (to) => seen.push(`round trip ${to.toString(16)}`),
    };
    const [a, b] = [
      await start({ id: 0xa1n, clock, observer }),
      await start({ id: 0xb2n, clock, observer }),
    ];
    a.knows(b);
    b.knows(a);
    await pass(clock, () => a.streamsTo(b) >= 2);
    a.transport.send(Array.from({ length: 10 }, (_, i) => heartbeat(a, b, i)));
    await eventually(() => b.received.length === 10);
    expect(sent).toBeGreaterThan(10 * 16);
    expect(received).toBeGreaterThan(10 * 8);
    expect(seen).toEqual(expect.arrayContaining(['a1 true', 'b2 true']));
    await pass(clock, () => seen.filter((what) => what.startsWith('round trip')).length >= 4);
    expect(a.lines.some(({ msg }) => msg === 'prober detected unhealthy status')).toBe(false);
    expect(a.lines.some(({ msg }) => msg === 'prober found high clock drift')).toBe(false);
  });
});

it('the transport logs a late heartbeat and reports it to its observer', async () => {
  const clock = new HandClock();
  let late = 0;
  const observer = { ...silentObserver, heartbeatLate: () => void late++ };
  const [a, b] = [await start({ id: 0xa1n, clock, observer }), await start({ id: 0xb2n, clock })];
  a.transport.send([heartbeat(a, b, 1)]);
  await clock.advance(200);
  a.transport.send([heartbeat(a, b, 2)]);
  expect(late).toBe(0);
  await clock.advance(1250);
  a.transport.send([heartbeat(a, b, 3)]);
  expect(late).toBe(1);
  const text =
    'leader failed to send out heartbeat on time; took too long, ' +
    'leader is overloaded likely from slow disk';
  expect(a.lines.find(({ msg }) => msg === text)?.fields).toEqual({
    to: 'b2',
    'heartbeat-interval': '100ms',
    'expected-duration': '200ms',
    'exceeded-duration': '1.05s',
  });
});

it('the transport leaks no resources after close', async () => {
  const [a, b] = await two();
  a.transport.send([heartbeat(a, b, 1)]);
  await eventually(() => b.received.length === 1);
  await a.close();
  await b.close();
  const open = () =>
    process.getActiveResourcesInfo().filter((kind) => /TCP|Timeout|Pipe(?!Wrap)/.test(kind));
  const kinds = (): string =>
    open()
      .filter((kind) => kind.startsWith('TCP'))
      .join();
  await eventually(() => kinds() === '');
  a.transport.send([heartbeat(a, b, 2)]);
  a.knows(b);
  expect(kinds()).toBe('');
});

it('the peer prober reuses one connection, and opens a new one after five minutes', async () => {
  const clock = new HandClock();
  const [a, b] = [await start({ id: 0xa1n, clock }), await start({ id: 0xb2n, clock })];
  const sockets: Socket[] = [];
  b.server.on('request', ({ socket }) => sockets.push(socket));
  const prober = new Prober(a.transport.context, b.id, [b.url]);
  const probeAfter = async (ms: number): Promise<void> => {
    const before = sockets.length;
    await clock.advance(ms);
    await eventually(() => {
      prober.tick(clock.monotonic());
      // The probe's timeout is the only timer beside those of the two transports.
      return sockets.length > before && clock.timerCount === 2;
    });
  };
  for (let i = 0; i < 5; i++) await probeAfter(3000);
  expect(new Set(sockets).size).toBe(1);
  await probeAfter(300_000);
  expect(new Set(sockets).size).toBe(2);
  // The shared connection has not missed its probe.
  expect(sockets.filter((socket) => socket === sockets[0])).toHaveLength(6);
});

it('the peer prober keeps two connections to a far peer', async () => {
  const clock = new HandClock();
  const [a, b] = [await start({ id: 0xa1n, clock }), await start({ id: 0xb2n, clock })];
  const sockets: Socket[] = [];
  b.server.prependListener('request', ({ socket }) => {
    sockets.push(socket);
    clock.stall(50);
  });
  const prober = new Prober(a.transport.context, b.id, [b.url]);
  for (const probes of [1, 3, 5, 7]) {
    await clock.advance(3000);
    prober.tick(clock.monotonic());
    await eventually(() => sockets.length === probes && clock.timerCount === 2);
  }
  const uses = [...new Set(sockets)].map((one) => sockets.filter((each) => each === one).length);
  expect(uses).toEqual([4, 3]);
});

it('the peer prober reports the round-trip time of a probe in seconds', async () => {
  const clock = new HandClock();
  const [a, b] = [await start({ id: 0xa1n, clock }), await start({ id: 0xb2n, clock })];
  b.server.prependListener('request', () => clock.stall(300));
  const reported: number[] = [];
  const observer: PeerObserver = {
    ...silentObserver,
    roundTrip: (_, seconds) => reported.push(seconds),
  };
  const prober = new Prober({ ...a.transport.context, observer }, b.id, [b.url]);
  await clock.advance(3000);
  prober.tick(clock.monotonic());
  // The probe has ended when its timeout is gone, and only the timers of the transports remain.
  await eventually(() => clock.monotonic() === 3300 && clock.timerCount === 2);
  await clock.advance(2000);
  prober.tick(clock.monotonic());
  expect(reported).toEqual([0.3, 0.3]);
});
