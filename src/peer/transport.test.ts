// Tests message delivery and failure detection between transports over loopback sockets. Tests that
// depend on time use a manual clock.
import { once } from 'node:events';
import { createServer, get } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import {
  append,
  cleanups,
  closeAll,
  heartbeat,
  meet,
  pass,
  start,
  streams,
  type TransportNode,
  two,
} from '../../test/support/transports.ts';
import { eventually } from '../../test/support/until.ts';
import type { ClusterId, MemberId } from '../base/types.ts';
import { PROPOSAL_TERMS_HEADER, requestHeaders } from './headers.ts';

afterEach(closeAll);

describe('members', () => {
  it('route each message to its recipient in a cluster of three', async () => {
    const nodes = [
      await start({ id: 1n }),
      await start({ id: 2n }),
      await start({ id: 3n }),
    ] as const;
    const [a, b, c] = nodes;
    await meet(...nodes);
    a.transport.send([
      heartbeat(a, b, 2),
      heartbeat(a, c, 3),
      heartbeat(a, { id: 9n as MemberId }, 4),
    ]);
    await eventually(() => b.received.length === 1 && c.received.length === 1);
    expect(b.received).toMatchObject([{ to: 2n, commit: 2 }]);
    expect(c.received).toMatchObject([{ to: 3n, commit: 3 }]);
  });

  it('use the pipeline for a peer that has not opened a stream', async () => {
    const [a, b] = [await start({ id: 0xa1n }), await start({ id: 0xb2n })];
    // `b` does not know `a`, so it rejects its streams and opens none itself.
    a.knows(b);
    a.transport.send([heartbeat(a, b, 1), append(a, b, 5)]);
    await eventually(() => b.received.length === 2);
    expect(a.streamsTo(b)).toBe(0);
    // `b` has now registered `a` as a remote, and can respond.
    b.transport.send([heartbeat(b, a, 2)]);
    await eventually(() => a.received.length === 1);
  });

  it('never post a proposal twice, even if its connection is reset after delivery', async () => {
    let posts = 0;
    const server = createServer((request, response) => {
      request.resume().on('end', () => {
        // Streams and probes get no response.
        if (request.method !== 'POST') return;
        if (++posts === 1) response.writeHead(204).end();
        else request.socket.resetAndDestroy();
      });
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    cleanups.push(async () => server.close().closeAllConnections());
    const { port } = server.address() as AddressInfo;
    const leader = { id: 0xb2n as MemberId, url: `http://127.0.0.1:${port}` };
    const a = await start({ id: 0xa1n, clock: new HandClock() });
    a.transport.setMembers([{ id: leader.id, peerUrls: [leader.url] }], new Set());
    a.transport.send([heartbeat(a, leader, 1)]);
    await eventually(() => a.isActive(leader));
    const entries = [{ type: 'normal', term: 0, index: 0, data: Buffer.from('put') }] as const;
    a.transport.send([{ type: 'prop', from: a.id, to: leader.id, entries }]);
    await eventually(() => a.unreachable.length > 0);
    expect(posts).toBe(2);
  });

  it('record the time at which a peer became active', async () => {
    const clock = new HandClock();
    await clock.advance(1000);
    const [a, b] = [await start({ id: 0xa1n, clock }), await start({ id: 0xb2n, clock })];
    a.knows(b);
    b.knows(a);
    await pass(clock, () => a.isActive(b));
    const since = a.transport.activeSinceMs(b.id);
    expect(since).toBeGreaterThanOrEqual(1000);
    await clock.advance(500);
    expect(a.transport.activeSinceMs(b.id)).toBe(since);
    expect(a.transport.activeSinceMs(a.id)).toBeNull();
    expect(a.transport.activeSinceMs(77n as MemberId)).toBeNull();
    await b.close();
    await pass(clock, () => !a.isActive(b));
  });
});

describe('a peer that was down', () => {
  it('reconnects at the same address', async () => {
    const [a, b] = await two();
    await b.close();
    await eventually(() => !a.isActive(b));
    const again = await start({ id: b.id, port: b.port });
    again.knows(a);
    await eventually(() => a.streamsTo(b) === 4 && again.streamsTo(a) >= 2);
    a.transport.send([append(a, again, 1)]);
    again.transport.send([heartbeat(again, a, 3)]);
    await eventually(() => again.received.length === 1 && a.received.length === 1);
    expect(a.isActive(again)).toBe(true);
  });

  it('is reached at its second URL, and at an updated URL', async () => {
    const [a, b] = [await start({ id: 0xa1n }), await start({ id: 0xb2n })];
    b.knows(a);
    const dead = 'http://127.0.0.1:9';
    a.transport.setMembers([{ id: b.id, peerUrls: [dead, b.url] }], new Set());
    await streams(a, b);
    await b.close();
    await eventually(() => !a.isActive(b));
    const moved = await start({ id: b.id });
    moved.knows(a);
    a.transport.setMembers([{ id: b.id, peerUrls: [moved.url] }], new Set());
    await eventually(() => a.streamsTo(b) === 4 && moved.streamsTo(a) >= 2);
  });

  it('is reported to Raft as unreachable when messages are lost', async () => {
    const [a, b] = await two();
    await b.close();
    await eventually(() => !a.isActive(b));
    a.transport.send([heartbeat(a, b, 1)]);
    await eventually(() => a.unreachable.includes(b.id));
  });
});

describe('a peer outside the cluster', () => {
  it('is rejected for a cluster ID mismatch, which is logged', async () => {
    const a = await start({ id: 0xa1n });
    const b = await start({ id: 0xb2n, clusterId: 5n as ClusterId });
    a.knows(b);
    b.knows(a);
    const says = (node: TransportNode) =>
      node.lines.some(({ msg }) => msg.endsWith('due to cluster ID mismatch'));
    await eventually(() => says(a) && says(b));
    b.transport.send([heartbeat(b, a, 1)]);
    await eventually(() => b.unreachable.includes(a.id));
    expect([a.received, a.isActive(b), b.isActive(a)]).toEqual([[], false, false]);
    expect([a.removed, b.removed]).toEqual([0, 0]);
  });

  it('learns that it was removed, and its messages are dropped', async () => {
    const [a, b] = await two();
    a.transport.setMembers([], new Set([b.id]));
    await eventually(() => b.removed > 0);
    b.transport.send([heartbeat(b, a, 1)]);
    await eventually(() => b.unreachable.includes(a.id));
    expect(a.received).toEqual([]);
    expect(a.isActive(b)).toBe(false);
  });

  it("does not make a member count as active by listening at that member's address", async () => {
    const a = await start({ id: 0xa1n });
    const b = await start({ id: 0xb2n });
    b.knows(a);
    a.transport.setMembers([{ id: 0xeen as MemberId, peerUrls: [b.url] }], new Set());
    await eventually(() =>
      b.lines.some(
        ({ msg }) =>
          msg === 'ignored streaming request; ID mismatch' ||
          msg === 'failed to find remote peer in cluster',
      ),
    );
    expect(a.isActive({ id: 0xeen as MemberId })).toBe(false);
  });
});

it('checksProposalTerms() is true for a peer only while that peer is connected', async () => {
  const [a, b] = await two();
  await eventually(() => a.transport.checksProposalTerms(b.id));
  await b.transport.close();
  await eventually(() => !a.transport.checksProposalTerms(b.id));
});

// In between, a follower would post a write to a dead leader, and could not propose it again.
describe('a peer is reported as unreachable as soon as checksProposalTerms() turns false', () => {
  async function stream() {
    const [a, b] = [await start({ id: 0xa1n }), await start({ id: 0xb2n })];
    a.knows(b);
    const own = { 'X-Raft-To': 'a1', [PROPOSAL_TERMS_HEADER]: 'true' };
    const headers = { ...requestHeaders(b.transport.context), ...own };
    const [response] = await once(get(`${a.url}/raft/stream/message/b2`, { headers }), 'response');
    response.on('error', () => undefined);
    const state = () => [a.transport.checksProposalTerms(b.id), a.unreachable];
    expect(state()).toEqual([true, []]);
    return { a, b, socket: response.socket as Socket, state };
  }

  it.each(['destroy', 'resetAndDestroy'] as const)(
    'because a read finds that the peer closed the socket with %s()',
    async (close) => {
      const { a, b, socket, state } = await stream();
      socket[close]();
      await eventually(() => !a.transport.checksProposalTerms(b.id));
      expect(state()).toEqual([false, [b.id]]);
    },
  );

  it('because a write hits a connection reset before any read does', async () => {
    const { a, b, socket, state } = await stream();
    socket.resetAndDestroy();
    // Nothing is read meanwhile, so only a write can meet the reset.
    for (let i = 0; i < 10_000 && state()[0]; i++) a.transport.send([heartbeat(a, b, i)]);
    expect(state()).toEqual([false, expect.arrayContaining([b.id])]);
  });
});

describe('the state of the link to a peer', () => {
  const dialFailures = ({ lines }: TransportNode) =>
    lines.filter(({ fields }) => String(fields['error']).includes('failed to dial')).length;

  it('is "refused" while the peer is down', async () => {
    const [a, b] = await two();
    expect(a.transport.linkTo(b.id)).toBe('open');
    await b.close();
    await eventually(() => a.transport.linkTo(b.id) === 'refused');
    await meet(a, await start({ id: b.id, port: b.port }));
    await eventually(() => a.transport.linkTo(b.id) === 'open');
  });

  it('is "refused" if a proxy closes each connection', async () => {
    const [a, b] = [await start({ id: 0xa1n }), await start({ id: 0xb2n })];
    b.server.on('connection', (socket) => socket.destroy());
    a.knows(b);
    await eventually(() => dialFailures(a) > 0);
    expect(a.transport.linkTo(b.id)).toBe('refused');
  });

  it('is "open" while only the peer can dial', async () => {
    const [a, b] = [await start({ id: 0xa1n }), await start({ id: 0xb2n })];
    b.server.on('connection', (socket) => socket.destroy());
    a.knows(b);
    b.knows(a);
    await eventually(() => a.streamsTo(b) === 2);
    const before = dialFailures(a);
    await eventually(() => dialFailures(a) > before);
    expect(a.transport.linkTo(b.id)).toBe('open');
  });

  it('is "closed" while the peer does not dial, until a message reaches it', async () => {
    const [a, b] = [await start({ id: 0xa1n }), await start({ id: 0xb2n })];
    a.knows(b);
    await eventually(() => dialFailures(a) > 0);
    expect([a.transport.linkTo(b.id), a.removed]).toEqual(['closed', 0]);
    a.transport.send([heartbeat(a, b, 1)]);
    await eventually(() => a.transport.linkTo(b.id) === 'open');
  });
});

it("a peer that does not promise to check proposal terms, as Go's etcd does not, is not relied on", async () => {
  const [a, b] = [await start({ id: 0xa1n }), await start({ id: 0xb2n })];
  a.knows(b);
  const headers = { ...requestHeaders(b.transport.context), 'X-Raft-To': 'a1' };
  const [response] = await once(get(`${a.url}/raft/stream/message/b2`, { headers }), 'response');
  expect([response.statusCode, a.transport.checksProposalTerms(b.id)]).toEqual([200, false]);
  response.destroy();
});

it("a removed member's message is dropped even if it arrives on another member's stream", async () => {
  const [a, b] = await two();
  const removed = 0xc3n as MemberId;
  b.transport.setMembers([], new Set([removed]));
  a.transport.send([{ ...heartbeat(a, b, 1), from: removed }, heartbeat(a, b, 2)]);
  await eventually(() => b.received.length > 0);
  expect(b.received).toEqual([heartbeat(a, b, 2)]);
});
