// The memory that buffers peer request bodies is bounded and released.
import { EventEmitter } from 'node:events';
import type { ServerResponse } from 'node:http';
import { PassThrough } from 'node:stream';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { peerRequestMemory } from '../base/flow/memory-budget.ts';
import { limits } from '../base/limits.ts';
import { IncomingBody, TooLongError } from './incoming.ts';

const others = peerRequestMemory.share(() => {});

afterEach(() => others(0));

function bodyOf() {
  const stream = new PassThrough();
  const response = Object.assign(new EventEmitter(), { req: stream });
  const stopTicks = vi.fn();
  const ticks = { everyTick: () => stopTicks };
  const body = new IncomingBody(response as unknown as ServerResponse, ticks);
  return { stream, response, stopTicks, body };
}

describe('a peer request body', () => {
  it('counts against the memory budget only while buffered', async () => {
    const { stream, body } = bodyOf();
    stream.write('0123456789');
    expect(String(await body.take(4))).toBe('0123');
    expect(peerRequestMemory.bytes).toBe(10);
    stream.destroy();
    await expect.poll(() => peerRequestMemory.bytes).toBe(0);
  });

  it('is released with its response, even if it was not read to its end', async () => {
    const { stream, response, stopTicks, body } = bodyOf();
    stream.write('0123456789');
    await body.take(10);
    response.emit('close');
    expect(stopTicks).toHaveBeenCalled();
    stream.write('late');
    await body.take(4);
    expect(peerRequestMemory.bytes).toBe(0);
  });

  it('is dropped when it stalls and other requests need its memory, unless it is small', async () => {
    const [small, large] = [bodyOf(), bodyOf()];
    small.stream.write('a beginning');
    large.stream.write(Buffer.alloc(100_000));
    const [short, whole] = [small.body.all(1000), large.body.all(200_000)];
    await expect.poll(() => peerRequestMemory.bytes).toBe(100_011);
    others(2 * limits.peerPostsBytesMax);
    const newcomer = bodyOf();
    newcomer.stream.end('in one piece');
    expect(String(await newcomer.body.all(1000))).toBe('in one piece');
    await expect(whole).rejects.toThrow(TooLongError);
    small.stream.end(' and an end');
    expect(String(await short)).toBe('a beginning and an end');
  });

  it('is rejected when it alone exceeds the limit', async () => {
    const { stream, body } = bodyOf();
    stream.end('x'.repeat(1001));
    await expect(body.all(1000)).rejects.toThrow(TooLongError);
    stream.destroy();
    await expect.poll(() => peerRequestMemory.bytes).toBe(0);
  });
});
