import { describe, expect, it } from 'vitest';
import {
  data,
  frame,
  grpcMessage,
  Http2Peer,
  request,
  settings,
  word,
} from '../../test/support/http2-peer.ts';
import { must } from '../base/assert.ts';
import { Code } from '../base/errors.ts';
import { requestMemory } from '../base/flow/memory-budget.ts';
import { limits } from '../base/limits.ts';
import { ErrorCode, Flag, FrameType, Setting } from './frames.ts';
import type { GrpcCall } from './grpc-call.ts';

function windowUpdate(streamId: number, bytes: number): Buffer {
  return frame(FrameType.WINDOW_UPDATE, 0, streamId, word(bytes));
}

function initialWindow(bytes: number): Buffer {
  return settings([Setting.INITIAL_WINDOW_SIZE, bytes]);
}

function firstCall(peer: Http2Peer): GrpcCall {
  return must(peer.calls[0], 'a call has come');
}

describe('outgoing data', () => {
  it('yields to the event loop even if the peer has a huge window', async () => {
    const most = 2 ** 31 - 1;
    const peer = await Http2Peer.greeted(undefined, {}, [Setting.INITIAL_WINDOW_SIZE, most]);
    peer.send(windowUpdate(0, most - 65_535), request(1));
    await peer.settled();
    const call = firstCall(peer);
    call.send(Buffer.alloc(8 * limits.h2SendBufferBytesMax));
    expect(call.bufferedBytes).toBeGreaterThan(6 * limits.h2SendBufferBytesMax);
    await peer.until(() => call.bufferedBytes === 0);
    await peer.settled();
    expect(peer.dataBytes(1)).toBe(8 * limits.h2SendBufferBytesMax + 5);
  });

  it('respects the stream window, even when it becomes negative', async () => {
    const peer = await Http2Peer.greeted(undefined, {}, [Setting.INITIAL_WINDOW_SIZE, 50]);
    peer.send(request(1));
    await peer.settled();
    const call = firstCall(peer);
    call.send(Buffer.alloc(195, 'x'));
    await peer.until(() => peer.dataBytes(1) === 50);
    expect(call.bufferedBytes).toBe(150);
    peer.send(initialWindow(20), windowUpdate(1, 30));
    await peer.settled();
    expect(peer.dataBytes(1)).toBe(50);
    peer.send(windowUpdate(1, 1));
    await peer.until(() => peer.dataBytes(1) === 51);
    peer.send(initialWindow(1000));
    await peer.until(() => peer.dataBytes(1) === 200);
    expect(call.bufferedBytes).toBe(0);
    const sent = peer.frames.filter((f) => f.type === FrameType.DATA).map((f) => f.payload);
    expect(Buffer.concat(sent)).toEqual(grpcMessage(Buffer.alloc(195, 'x')));
  });

  it('respects the connection window, which streams share in order', async () => {
    const peer = await Http2Peer.greeted(undefined, {}, [Setting.INITIAL_WINDOW_SIZE, 1_000_000]);
    peer.send(request(1), request(3));
    await peer.settled();
    for (const call of peer.calls) {
      call.send(Buffer.alloc(99_995));
      call.end(Code.OK, '');
    }
    await peer.until(() => peer.dataBytes(1) + peer.dataBytes(3) === 65_535);
    await peer.settled();
    expect(peer.dataBytes(1)).toBe(65_535);
    peer.send(windowUpdate(0, 34_465 + 100));
    await peer.frame(FrameType.HEADERS, 1, Flag.END_STREAM);
    expect(peer.dataBytes(3)).toBe(100);
    peer.send(windowUpdate(0, 100_000));
    await peer.frame(FrameType.HEADERS, 3, Flag.END_STREAM);
    expect([peer.dataBytes(1), peer.dataBytes(3)]).toEqual([100_000, 100_000]);
  });

  it.each([
    ['finishes a response before it begins the next', 1_000_000, [65_735, 0]],
    ['of very long responses takes turns', 3_000_000, [65_635, 100]],
  ])('%s', async (_, bytes, sent) => {
    const peer = await Http2Peer.greeted(undefined, {}, [Setting.INITIAL_WINDOW_SIZE, 4_000_000]);
    peer.send(request(1), request(3));
    await peer.settled();
    for (const call of peer.calls) call.reply(Buffer.alloc(bytes));
    for (let i = 0; i < 2; i++) {
      peer.send(windowUpdate(0, 100));
      await peer.settled();
    }
    expect([1, 3].map((id) => peer.dataBytes(id))).toEqual(sent);
  });

  it('of a short response overtakes long responses on the same connection', async () => {
    const peer = await Http2Peer.greeted(undefined, {}, [Setting.INITIAL_WINDOW_SIZE, 1_000_000]);
    peer.send(request(1), request(3), request(5));
    await peer.settled();
    for (const [i, call] of peer.calls.entries()) call.reply(Buffer.alloc(i < 2 ? 500_000 : 95));
    peer.send(windowUpdate(0, 100));
    await peer.settled();
    expect([1, 3, 5].map((id) => peer.dataBytes(id))).toEqual([65_535, 0, 100]);
  });

  it('is split into frames of the default maximum size', async () => {
    const peer = await Http2Peer.greeted();
    peer.send(request(1));
    await peer.settled();
    firstCall(peer).send(Buffer.alloc(40_000));
    await peer.until(() => peer.dataBytes(1) === 40_005);
    const sizes = peer.frames.filter((f) => f.type === FrameType.DATA).map((f) => f.payload.length);
    expect(sizes).toEqual([16_384, 16_384, 7237]);
  });

  it('is buffered in the call, which signals backpressure and drain', async () => {
    let drained = 0;
    const peer = await Http2Peer.greeted(
      (call) => {
        call.onDrain = () => drained++;
      },
      { callBufferedBytesMax: 1000 },
      [Setting.INITIAL_WINDOW_SIZE, 0],
    );
    peer.send(request(1));
    await peer.settled();
    const call = firstCall(peer);
    expect(call.send(Buffer.alloc(995))).toBe(true);
    expect(call.send(Buffer.alloc(1))).toBe(false);
    expect(call.bufferedBytes).toBe(1006);
    peer.send(windowUpdate(1, 1005));
    await peer.settled();
    expect(drained).toBe(0);
    peer.send(windowUpdate(1, 1));
    await peer.settled();
    expect(drained).toBe(1);
    expect(call.bufferedBytes).toBe(0);
  });

  it('signals drain when a message is sent just after SETTINGS opened the window', async () => {
    let drained = 0;
    const peer = await Http2Peer.greeted(
      (call) => {
        call.onDrain = () => drained++;
        call.onMessage = () => call.send(Buffer.alloc(1));
      },
      { callBufferedBytesMax: 1000 },
      [Setting.INITIAL_WINDOW_SIZE, 0],
    );
    peer.send(request(1));
    await peer.settled();
    expect(firstCall(peer).send(Buffer.alloc(2000))).toBe(false);
    peer.send(Buffer.concat([initialWindow(10_000), data(1, Buffer.alloc(5))]));
    await peer.until(() => peer.dataBytes(1) === 2011);
    expect(drained).toBe(1);
  });

  it('stays buffered in the calls while the client does not read', async () => {
    const window = 0x7fffffff;
    const peer = await Http2Peer.greeted(undefined, {}, [Setting.INITIAL_WINDOW_SIZE, window]);
    peer.send(request(1), windowUpdate(0, window - 65_535));
    await peer.settled();
    peer.socket.pause();
    const call = firstCall(peer);
    let sent = 0;
    while (call.send(Buffer.alloc(99_995))) sent++;
    expect(sent * 100_000).toBeGreaterThan(limits.h2SendBufferBytesMax / 2);
    expect(sent * 100_000).toBeLessThan(limits.h2SendBufferBytesMax * 2);
    peer.socket.resume();
    await peer.until(() => peer.dataBytes(1) === (sent + 1) * 100_000);
  });

  it('is bounded by pausing input from a client that does not read', async () => {
    const peer = await Http2Peer.greeted();
    peer.socket.pause();
    const count = 30_000;
    for (let i = 0; i < count; i++) peer.send(request(2 * i + 1, [['grpc-timeout', 'bad']]));
    await peer.until(() => peer.serverSocket.isPaused());
    expect(peer.serverSocket.writableLength).toBeGreaterThan(limits.h2UnreadBytesMax);
    expect(peer.serverSocket.writableLength).toBeLessThan(limits.h2UnreadBytesMax + 100_000);
    peer.socket.resume();
    const last = 2 * count - 1;
    await peer.until(() => peer.find(FrameType.RST_STREAM, last) !== undefined);
  });
});

it('a change of INITIAL_WINDOW_SIZE is applied without iterating over all open streams', async () => {
  const peer = await Http2Peer.greeted(undefined, { maxConcurrentStreams: 100_000 });
  peer.send(windowUpdate(0, 100_000));
  for (let id = 1; id < 40_000; id += 2) peer.send(request(id));
  await peer.until(() => peer.calls.length === 20_000);
  firstCall(peer).send(Buffer.alloc(100_000));
  const before = process.cpuUsage();
  // Visiting 20 000 streams for each of these would take two seconds.
  for (let i = 0; i < 2000; i++) peer.send(initialWindow(70_000 + i));
  await peer.settled();
  const { user } = process.cpuUsage(before);
  expect(user / 1000).toBeLessThan(700);
  await peer.until(() => peer.dataBytes(1) === 71_999);
});

describe('incoming data', () => {
  const chunk = Buffer.alloc(16_384);

  function chunks(peer: Http2Peer, streamId: number, bytes: number): void {
    for (let left = bytes; left > 0; left -= chunk.length) {
      peer.send(data(streamId, chunk.subarray(0, Math.min(left, chunk.length))));
    }
  }

  function credit(peer: Http2Peer, streamId: number): number {
    return peer.frames
      .filter((f) => f.type === FrameType.WINDOW_UPDATE && f.streamId === streamId)
      .reduce((sum, f) => sum + f.payload.readUInt32BE(0), 0);
  }

  const window = limits.h2StreamWindowBytes;

  it('gets a WINDOW_UPDATE at half the window, but not while paused', async () => {
    const peer = await Http2Peer.greeted((call) => call.pause());
    peer.send(request(1));
    chunks(peer, 1, window);
    await peer.settled();
    expect(credit(peer, 1)).toBe(0);
    firstCall(peer).resume();
    await peer.settled();
    expect(credit(peer, 1)).toBe(window);
    chunks(peer, 1, window / 2 - 1);
    await peer.settled();
    expect(credit(peer, 1)).toBe(window);
    chunks(peer, 1, 1);
    await peer.settled();
    expect(credit(peer, 1)).toBe(window * 1.5);
  });

  it('causes FLOW_CONTROL_ERROR beyond the stream window', async () => {
    const peer = await Http2Peer.greeted((call) => call.pause());
    peer.send(request(1));
    chunks(peer, 1, window + 1);
    expect(await peer.resetCode(1)).toBe(ErrorCode.FLOW_CONTROL_ERROR);
    expect(firstCall(peer).cancelled).toBe(true);
  });

  it('replenishes the connection window even on a closed stream', async () => {
    const peer = await Http2Peer.greeted((call) => call.end(Code.OK, ''));
    peer.send(request(1));
    await peer.settled();
    chunks(peer, 1, limits.h2ConnectionWindowBytes);
    await peer.settled();
    expect(credit(peer, 0)).toBe(limits.h2ConnectionWindowBytes);
    expect(credit(peer, 1)).toBe(0);
  });

  it('of a partial message is evicted when the memory budget is full', async () => {
    const others = requestMemory.share(() => {});
    const peer = await Http2Peer.greeted();
    const part = grpcMessage(Buffer.alloc(2 * window)).subarray(0, 10_000);
    for (const id of [1, 3]) {
      peer.send(request(id), data(id, part));
      await peer.until(() => requestMemory.bytes === part.length * ((id + 1) / 2));
    }
    // The first bytes of a request may also use the share of small requests, which is an eighth.
    others(1.125 * limits.requestsBytesMax - 1.5 * part.length);
    peer.send(request(5), data(5, part));
    await peer.until(() => peer.calls.some(({ cancelled }) => cancelled));
    others(0);
    expect(peer.calls.map(({ cancelled }) => cancelled)).toEqual([true, false, false]);
    peer.connection.destroy();
    expect(requestMemory.bytes).toBe(0);
  });
});
