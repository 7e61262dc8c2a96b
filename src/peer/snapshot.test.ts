// Snapshot transfers between transports. A truncated snapshot must never be accepted.
import { type AddressInfo, createServer as createNetServer } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { afterEach, describe, expect, it, onTestFinished } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import {
  cleanups,
  closeAll,
  meet,
  type NodeOptions,
  start,
  type TransportNode,
} from '../../test/support/transports.ts';
import { eventually } from '../../test/support/until.ts';
import { limits } from '../base/limits.ts';
import type { SnapshotImage } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { SnapMessage } from '../raft/peers.ts';

afterEach(closeAll);

describe('a snapshot transfer', () => {
  const MIB = 1024 * 1024;

  function image(pieces: number, failAt = -1): SnapshotImage & { closed: number } {
    return {
      bytes: pieces * MIB,
      closed: 0,
      async *read() {
        for (let i = 0; i < pieces; i++) {
          if (i === failAt) throw new Error('the disk is broken');
          yield Buffer.alloc(MIB, i);
        }
      },
      async close() {
        this.closed++;
      },
    };
  }

  function snap(from: TransportNode, to: { readonly id: MemberId }): SnapMessage {
    const voters = [from.id, to.id];
    const rest = { learners: [], votersOutgoing: [], learnersNext: [], autoLeave: false };
    const metadata = { index: 20, term: 7, confState: { voters, ...rest } };
    const snapshot = { metadata, data: Buffer.from('{}') };
    return { type: 'snap', from: from.id, to: to.id, term: 7, snapshot };
  }

  const never = new AbortController().signal;

  it('delivers all bytes', async () => {
    const sizes: number[] = [];
    const a = await start({ id: 0xa1n });
    const b = await start({
      id: 0xb2n,
      snapshot: async (message, body) => {
        let bytes = 0;
        for await (const piece of body) bytes += piece.length;
        expect(message.snapshot.metadata.index).toBe(20);
        sizes.push(bytes);
      },
    });
    await meet(a, b);
    const state = image(40);
    expect(await a.transport.sendSnapshot(snap(a, b), state, never)).toBe(true);
    expect([sizes, state.closed]).toEqual([[40 * MIB], 1]);
  });

  it('fails on both sides if the snapshot cannot be read to the end', async () => {
    const ends: unknown[] = [];
    const a = await start({ id: 0xa1n });
    const b = await start({
      id: 0xb2n,
      snapshot: async (_, body) => {
        try {
          for await (const _piece of body) {
            // Read until the transfer fails.
          }
          ends.push('whole');
        } catch (error) {
          ends.push(error);
          throw error;
        }
      },
    });
    await meet(a, b);
    const state = image(8, 5);
    expect(await a.transport.sendSnapshot(snap(a, b), state, never)).toBe(false);
    await eventually(() => ends.length === 1);
    expect(ends[0]).toBeInstanceOf(Error);
    expect(state.closed).toBe(1);
    await eventually(() => a.unreachable.includes(b.id));
    // A repair asks only active peers for the value that could not be read.
    expect(a.transport.activeSinceMs(b.id)).not.toBeNull();
  });

  it.each<[string, NodeOptions['snapshot']]>([
    ['before it is read', () => Promise.reject(new Error('another snapshot is being received'))],
    [
      'after some of it',
      async (_, body) => {
        let bytes = 0;
        for await (const piece of body) {
          bytes += piece.length;
          if (bytes > 3 * MIB) throw new Error('it is no database');
        }
      },
    ],
  ])('fails if the receiver rejects it %s', async (_, snapshot) => {
    const a = await start({ id: 0xa1n });
    const b = await start({ id: 0xb2n, ...(snapshot === undefined ? {} : { snapshot }) });
    await meet(a, b);
    const state = image(64);
    expect(await a.transport.sendSnapshot(snap(a, b), state, never)).toBe(false);
    expect(state.closed).toBe(1);
    expect(a.transport.activeSinceMs(b.id)).not.toBeNull();
    expect(b.received).toEqual([]);
  });

  it('from a stalled leader is cancelled only by a transfer of a later term', async () => {
    const seen: string[] = [];
    const a = await start({ id: 0xa1n });
    const b = await start({
      id: 0xb2n,
      // Its clock is paused, so no transfer times out.
      clock: new HandClock(),
      async snapshot({ term }, body) {
        seen.push(`${term} begins`);
        await buffer(body).catch(() => seen.push(`${term} is cancelled`));
      },
    });
    a.knows(b);
    const send = (term: number, state: SnapshotImage) =>
      a.transport.sendSnapshot({ ...snap(a, b), term }, state, never);
    async function* read() {
      yield Buffer.alloc(MIB);
      await new Promise(() => {});
    }
    void send(8, { ...image(2), read });
    await eventually(() => seen.length === 1);
    expect(await send(7, image(1))).toBe(true);
    expect(seen).toEqual(['8 begins', '7 begins']);
    expect(await send(9, image(1))).toBe(true);
    await eventually(() => seen.includes('8 is cancelled'));
  });

  it('is cancelled when its unresponsive receiver is removed', async () => {
    let hasArrived = false;
    const a = await start({ id: 0xa1n });
    const b = await start({
      id: 0xb2n,
      async snapshot(_, body) {
        await buffer(body);
        hasArrived = true;
        await new Promise(() => {});
      },
    });
    await meet(a, b);
    const sent = a.transport.sendSnapshot(snap(a, b), image(1), never);
    await eventually(() => hasArrived);
    a.transport.setMembers([], new Set([b.id]));
    expect(await sent).toBe(false);
  });

  it('is cancelled by its abort signal, or when the transport closes', async () => {
    const reading = { pieces: 0 };
    const a = await start({ id: 0xa1n });
    const b = await start({
      id: 0xb2n,
      snapshot: async (_, body) => {
        for await (const _piece of body) reading.pieces++;
      },
    });
    await meet(a, b);
    const endless = {
      ...image(1),
      async *read() {
        for (;;) yield Buffer.alloc(MIB);
      },
    };
    const stop = new AbortController();
    const off = a.transport.sendSnapshot(snap(a, b), endless, stop.signal);
    await eventually(() => reading.pieces > 3);
    stop.abort();
    expect(await off).toBe(false);
    const ended = a.transport.sendSnapshot(snap(a, b), { ...endless }, never);
    await a.transport.close();
    expect(await ended).toBe(false);
    expect(await a.transport.sendSnapshot(snap(a, b), image(1), never)).toBe(false);
  });

  it('outlasts the stall timeout as long as the receiver keeps reading', async () => {
    const { peerSnapshotStallMsMax } = limits;
    onTestFinished(() => void Object.assign(limits, { peerSnapshotStallMsMax }));
    Object.assign(limits, { peerSnapshotStallMsMax: 3000 });
    const clock = new HandClock();
    const a = await start({ id: 0xa1n, clock });
    const b = await start({ id: 0xb2n, snapshot: async (_, body) => void (await buffer(body)) });
    a.knows(b);
    const slow = image(12);
    async function* read() {
      for await (const piece of slow.read()) {
        yield piece;
        await clock.advance(limits.peerSnapshotStallMsMax / 3);
      }
    }
    expect(await a.transport.sendSnapshot(snap(a, b), { ...slow, read }, never)).toBe(true);
    expect(clock.monotonic()).toBeGreaterThan(2 * limits.peerSnapshotStallMsMax);
  });

  it('times out when the receiver stops reading', async () => {
    const clock = new HandClock();
    const a = await start({ id: 0xa1n, clock });
    const silent = createNetServer((socket) => {
      socket.on('error', () => {});
      socket.pause();
      cleanups.unshift(async () => void socket.destroy());
    });
    await new Promise<void>((resolve) => silent.listen(0, '127.0.0.1', resolve));
    cleanups.push(() => new Promise((resolve) => silent.close(() => resolve())));
    const { port } = silent.address() as AddressInfo;
    const id = 0xb2n as MemberId;
    a.transport.setMembers([{ id, peerUrls: [`http://127.0.0.1:${port}`] }], new Set());
    let outcome: boolean | null = null;
    const sent = a.transport.sendSnapshot(snap(a, { id }), image(64), never).then((ok) => {
      outcome = ok;
    });
    while (outcome === null) await clock.advance(1000);
    await sent;
    expect(outcome).toBe(false);
  });

  it('times out at the receiver when the sender stalls', async () => {
    const clock = new HandClock();
    let end: unknown = null;
    const a = await start({
      id: 0xa1n,
      clock,
      snapshot: async (_, body) => {
        try {
          for await (const _piece of body) {
            // Waits for more.
          }
        } catch (error) {
          end = error;
          throw error;
        }
      },
    });
    const b = await start({ id: 0xb2n, clock });
    b.knows(a);
    a.knows(b);
    let isRead = false;
    const stalled = {
      ...image(1),
      async *read() {
        yield Buffer.alloc(10);
        isRead = true;
        await new Promise<void>((resolve) => cleanups.unshift(async () => resolve()));
      },
    };
    const stop = new AbortController();
    const sent = b.transport.sendSnapshot(snap(b, a), stalled, stop.signal);
    await eventually(() => isRead);
    while (end === null) await clock.advance(500);
    expect(end).toBeInstanceOf(Error);
    stop.abort();
    for (const cleanup of cleanups.splice(0, 1)) await cleanup();
    expect(await sent).toBe(false);
  });
});
