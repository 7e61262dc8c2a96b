import { describe, it } from 'vitest';
import {
  appendDecoder,
  decoded,
  fixture,
  M1,
  M3,
  messageDecoder,
} from '../../test/support/peer-frames.ts';
import { DecodeError } from '../codec/wire.ts';
import { type FrameDecoder, FrameError, type OnFrame } from './frames.ts';

/** A seeded random generator, so that failures are reproducible. */
function randomBytes(seed: number): (length: number) => Buffer {
  let state = seed;
  const next = (): number => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return state >>> 16;
  };
  return (length) => Buffer.from(Array.from({ length }, () => next() & 0xff));
}

describe('with fuzzed input,', () => {
  const streams: Readonly<Record<string, Buffer>> = {
    message: fixture('stream-message-m1-to-m3').subarray(0, 600),
    msgapp: fixture('stream-msgapp-m3-to-m1'),
  };
  const makers: Readonly<Record<string, (onFrame: OnFrame) => FrameDecoder>> = {
    message: messageDecoder,
    msgapp: appendDecoder(M3, M1),
  };

  it.each(['message', 'msgapp'])('a %s stream throws only decoding errors', (kind) => {
    const good = streams[kind] as Buffer;
    const make = makers[kind] as (onFrame: OnFrame) => FrameDecoder;
    for (let seed = 1; seed <= 3000; seed++) {
      const random = randomBytes(seed);
      const noise = random(1 + (random(1)[0] as number));
      const damaged = Buffer.from(good);
      const changes = 1 + ((random(1)[0] as number) & 3);
      for (let i = 0; i < changes; i++) {
        damaged[random(2).readUInt16BE(0) % good.length] = random(1)[0] as number;
      }
      const cut = damaged.subarray(0, random(2).readUInt16BE(0) % good.length);
      for (const bytes of [noise, damaged, cut]) {
        try {
          decoded(make, bytes, 1 + (seed % 40));
        } catch (error) {
          if (error instanceof FrameError || error instanceof DecodeError) continue;
          throw new Error(`seed ${seed}`, { cause: error });
        }
      }
    }
  });
});
