import { expect, it } from 'vitest';
import { data, frame, grpcMessage, Http2Peer, request } from '../../test/support/http2-peer.ts';
import { Flag, FrameType } from './frames.ts';

const PROBE = frame(FrameType.PING, 0, 0, Buffer.from([2, 4, 16, 16, 9, 14, 7, 7]));

async function echoPeer() {
  const peer = await Http2Peer.greeted((call) => {
    call.onMessage = (message) => call.reply(message);
  });
  let stream = -1;
  const call = async (bytes: number) => {
    stream += 2;
    peer.send(request(stream), data(stream, grpcMessage(Buffer.alloc(bytes)), Flag.END_STREAM));
    await peer.frame(FrameType.HEADERS, stream, Flag.END_STREAM);
  };
  const acks = () => peer.frames.filter(({ type }) => type === FrameType.PING).length;
  return { peer, call, acks };
}

it('the server delays its ACK of a grpc-go bandwidth PING until the next timer tick', async () => {
  const { peer, call, acks } = await echoPeer();
  await call(10);
  peer.send(PROBE);
  await call(10);
  expect(acks()).toBe(0);
  peer.connection.tick(peer.nowMs);
  expect((await peer.frame(FrameType.PING, 0, Flag.ACK)).payload).toEqual(PROBE.subarray(-8));
});

it('the server acknowledges a bandwidth PING without waiting for a tick if it is sending large responses', async () => {
  const { peer, call, acks } = await echoPeer();
  await call(10);
  peer.send(PROBE);
  await call(10_000);
  await call(10_000);
  await expect.poll(acks).toBe(1);
  await call(10_000);
  await call(10_000);
  peer.send(PROBE);
  await expect.poll(acks).toBe(2);
});

it('the server acknowledges every bandwidth PING if a client sends several at once', async () => {
  const { peer, call, acks } = await echoPeer();
  await call(10);
  peer.send(PROBE, PROBE, PROBE);
  await expect.poll(acks).toBe(2);
  peer.connection.tick(peer.nowMs);
  await expect.poll(acks).toBe(3);
});
