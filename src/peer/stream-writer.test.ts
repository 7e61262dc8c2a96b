import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { Writable } from 'node:stream';
import { describe, expect, it, vi } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { quietBoundary } from '../../test/support/unexpected.ts';
import { limits } from '../base/limits.ts';
import type { MemberId } from '../base/types.ts';
import { type PeerContext, PeerStatus, SOCKET_TIMEOUT_MS, silentObserver } from './context.ts';
import { StreamWriter } from './stream-writer.ts';

const SELF = 1n as MemberId;
const PEER = 2n as MemberId;

/** Returns a writer whose socket completes a write only when the test calls `complete`. */
function attached() {
  const clock = new HandClock();
  const unreachable = vi.fn();
  const context = {
    memberId: SELF,
    clock,
    unreachable,
    log: { debug() {}, info() {}, warn() {} },
    observer: silentObserver,
    boundary: quietBoundary(),
  } as unknown as PeerContext;
  const writes: (() => void)[] = [];
  const socket = new Writable({ write: (_chunk, _encoding, done) => writes.push(done) });
  const response = { req: { headers: {} }, on() {}, end() {} };
  const writer = new StreamWriter(context, PEER, 'message', new PeerStatus(context, PEER));
  writer.attach(
    response as unknown as ServerResponse,
    Object.assign(socket, { setNoDelay() {} }) as unknown as Socket,
  );
  return {
    writer,
    socket,
    unreachable,
    writes,
    complete: () => writes.at(-1)?.(),
    send(bytes: number) {
      const context = Buffer.alloc(bytes);
      writer.enqueue({ type: 'heartbeat-resp', from: SELF, to: PEER, term: 1, context });
      writer.flush();
    },
    async pass(ms: number) {
      await clock.advance(ms);
      writer.tick(clock.monotonic());
    },
  };
}

describe.each([10, 100_000])('an outbound stream with messages of %i bytes', (bytes) => {
  it('closes and reports the peer if a write stalls for the timeout', async () => {
    const { socket, unreachable, send, pass } = attached();
    send(bytes);
    await pass(SOCKET_TIMEOUT_MS - 1);
    send(bytes);
    expect(socket.destroyed).toBe(false);
    await pass(1);
    expect(socket.destroyed).toBe(true);
    expect(unreachable).toHaveBeenCalledWith(PEER);
  });

  it('stays open while a slow link that is never idle completes its writes', async () => {
    const { unreachable, writes, send, pass, complete } = attached();
    send(bytes);
    for (let i = 0; i < 10; i++) {
      send(bytes);
      await pass(0.4 * SOCKET_TIMEOUT_MS);
      complete();
    }
    expect(writes).toHaveLength(11);
    expect(unreachable).not.toHaveBeenCalled();
  });

  it('sends the messages that waited for a full socket once it drains', () => {
    const { writes, send, complete } = attached();
    for (const size of [bytes, limits.peerSocketBytesMax, bytes]) send(size);
    complete();
    complete();
    expect(writes).toHaveLength(3);
  });
});

it('a write of a full append may take four timeouts, but no longer', async () => {
  const { socket, send, pass } = attached();
  send(limits.appendBytesMax);
  await pass(4 * SOCKET_TIMEOUT_MS);
  expect(socket.destroyed).toBe(false);
  await pass(100);
  expect(socket.destroyed).toBe(true);
});

it('empty appends behind a long write do not fill the queue', () => {
  const { writer, send } = attached();
  send(limits.peerSocketBytesMax);
  const empty = { type: 'app', from: SELF, to: PEER, term: 1, logTerm: 1, index: 1 } as const;
  const accepted = Array.from({ length: limits.peerStreamQueueMax + 1 }, (_, commit) =>
    writer.enqueue({ ...empty, entries: [], commit }),
  );
  expect(accepted).not.toContain(false);
});
