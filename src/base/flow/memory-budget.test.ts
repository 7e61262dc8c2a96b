// Memory held for slow clients shares a budget, and stalled holders are evicted first.

import type { IncomingMessage } from 'node:http';
import { PassThrough } from 'node:stream';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { readBody } from '../../server/http/http-exchange.ts';
import { errors } from '../errors.ts';
import { limits } from '../limits.ts';
import { MemoryBudget, ReassemblyBuffer, requestMemory } from './memory-budget.ts';

const STEP = limits.memoryStepBytes;

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['performance'] });
});

afterEach(() => {
  vi.useRealTimers();
  expect(requestMemory.bytes).toBe(0);
});

/** Named holders of the budget, and the names of those that were evicted. */
function holders(budget: MemoryBudget): {
  hold: (name: string, bytes: number, declared?: number) => void;
  lost: string[];
} {
  const shares = new Map<string, (bytes: number, declared?: number) => void>();
  const lost: string[] = [];
  const hold = (name: string, bytes: number, declared?: number): void => {
    const share = shares.get(name) ?? budget.share(() => lost.push(name));
    shares.set(name, share);
    share(bytes, declared);
  };
  return { hold, lost };
}

describe('the request memory budget', () => {
  const options = { bytesMax: 10 * STEP } as const;

  it('evicts only the request that has stalled longest', () => {
    const budget = new MemoryBudget(options);
    const { hold, lost } = holders(budget);
    for (const name of ['a', 'b', 'c', 'd']) hold(name, 3 * STEP);
    expect(lost).toEqual([]);
    // One more byte does not count as progress, but `STEP` bytes do.
    hold('a', 3 * STEP + 1);
    hold('b', 4 * STEP);
    hold('e', 1);
    expect(lost).toEqual(['a']);
    hold('f', 2 * STEP);
    hold('g', 1);
    expect(lost).toEqual(['a', 'c']);
    for (const name of ['b', 'd', 'e', 'f', 'g']) hold(name, 0);
    expect(budget.bytes).toBe(0);
  });

  it('refuses the excess of a burst by its declared length, until the others have had a second', () => {
    const budget = new MemoryBudget(options);
    const { hold, lost } = holders(budget);
    for (const name of ['a', 'b', 'c', 'd']) hold(name, STEP + 1, 5 * STEP);
    expect([lost, budget.bytes]).toEqual([['d'], 15 * STEP]);
    vi.advanceTimersByTime(1000);
    hold('e', STEP + 1, 5 * STEP);
    expect(lost).toEqual(['d', 'a']);
  });

  it('reserves nothing for a request that has sent little more than its length', () => {
    const budget = new MemoryBudget(options);
    const { hold, lost } = holders(budget);
    for (const name of ['a', 'b', 'c', 'd']) hold(name, 100, 10 * STEP);
    hold('e', STEP + 1, 5 * STEP);
    expect(lost).toEqual([]);
  });

  it('refuses a large request at its first bytes while complete ones fill it, but no small one', () => {
    const budget = new MemoryBudget(options);
    const { hold, lost } = holders(budget);
    expect(budget.admit(10 * STEP)).toBe(true);
    hold('small', 500);
    hold('large', STEP + 1, 5 * STEP);
    hold('of unknown length', 4 * STEP + 1);
    hold('small too', 3 * STEP, 4 * STEP);
    expect([lost.splice(0), budget.admit(5 * STEP)]).toEqual([
      ['large', 'of unknown length'],
      false,
    ]);
    budget.release(10 * STEP);
    hold('later', STEP + 1, 5 * STEP);
    expect([lost, budget.admit(5 * STEP)]).toEqual([[], true]);
  });

  it('admits small requests beside large ones that fill it, up to a share of their own', () => {
    const budget = new MemoryBudget(options);
    expect(budget.admit(20 * STEP)).toBe(true);
    const sizes = [STEP, STEP, 2000, 1000];
    expect(sizes.map((bytes) => budget.admit(bytes))).toEqual([true, true, false, true]);
    budget.release(STEP);
    expect(budget.admit(2000)).toBe(true);
  });

  it('lets a small request arrive in parts during a burst, at no cost to the large ones', () => {
    const budget = new MemoryBudget({ bytesMax: 100 * STEP });
    const { hold, lost } = holders(budget);
    hold('small', 1000, 2000);
    vi.advanceTimersByTime(5000);
    for (let i = 0; i < 10; i++) hold(`${i}`, STEP + 1, 11 * STEP);
    hold('medium', STEP + 1, 5 * STEP);
    hold('small too', 1000, 2000);
    hold('0', 2 * STEP, 11 * STEP);
    for (let i = 0; i < 4; i++) hold(`new ${i}`, STEP, 11 * STEP);
    expect(lost).toEqual(['medium', 'new 3']);
  });

  it('evicts incomplete requests after the idle timeout', () => {
    const budget = new MemoryBudget({ ...options, idleMsMax: 1000 });
    const { hold, lost } = holders(budget);
    hold('a', 1);
    hold('b', 1);
    vi.advanceTimersByTime(600);
    hold('a', 2);
    hold('b', 1 + STEP);
    budget.tick();
    expect(lost).toEqual([]);
    vi.advanceTimersByTime(600);
    budget.tick();
    expect(lost).toEqual(['a']);
    vi.advanceTimersByTime(600);
    budget.tick();
    expect(lost).toEqual(['a', 'b']);
  });
});

describe('the chunks of a request', () => {
  it('are reassembled, even from single bytes', () => {
    const parts = new ReassemblyBuffer(requestMemory);
    const text = 'x'.repeat(1000) + 'y'.repeat(1000);
    for (const character of text) parts.add(Buffer.from(character));
    expect([parts.length, requestMemory.bytes]).toEqual([2000, 2000]);
    expect(String(parts.take())).toBe(text);
    expect([parts.length, requestMemory.bytes]).toEqual([0, 0]);
  });

  it('are dropped when the memory budget evicts the request', () => {
    const budget = new MemoryBudget({ bytesMax: 10 });
    const parts = [0, 1, 2].map(() => new ReassemblyBuffer(budget));
    for (const part of parts) part.add(Buffer.alloc(8));
    expect(parts.map(({ isEvicted, length }) => (isEvicted ? 'lost' : length))).toEqual([
      'lost',
      8,
      8,
    ]);
  });
});

describe('the body of a JSON request', () => {
  function read(send: (body: PassThrough) => void): Promise<unknown> {
    const body = Object.assign(new PassThrough(), { headers: {} });
    return new Promise((resolve) => {
      readBody(1000, body as unknown as IncomingMessage, resolve);
      send(body);
    });
  }

  it('is charged to the budget until it is complete', async () => {
    let counted = 0;
    const body = await read((stream) => {
      stream.write('half', () => {
        counted = requestMemory.bytes;
        stream.end('more');
      });
    });
    expect([String(body), counted]).toEqual(['halfmore', 4]);
  });

  it('is read to its end and rejected after eviction', async () => {
    const others = requestMemory.share(() => {});
    const refused = await read((stream) => {
      stream.write(Buffer.alloc(5 * STEP), () => {
        others(2 * limits.requestsBytesMax);
        const requester = requestMemory.share(() => {});
        requester(1);
        requester(0);
        stream.end('more');
      });
    });
    others(0);
    expect(refused).toBe(errors.overloaded);
  });
});
