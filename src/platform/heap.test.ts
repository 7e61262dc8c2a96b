import v8 from 'node:v8';
import { afterEach, expect, it, vi } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { leaveRoomForBuffers } from './heap.ts';

const MIB = 1024 * 1024;

afterEach(() => vi.restoreAllMocks());

it('lets only a small heap grow further, and only while buffers come fast', async () => {
  const clock = new HandClock();
  const heap = { ...v8.getHeapStatistics(), used_heap_size: 10 * MIB };
  vi.spyOn(v8, 'getHeapStatistics').mockReturnValue(heap);
  const set = vi.spyOn(v8, 'setFlagsFromString').mockReturnValue();
  const flagsSetAt = async (mibPerSecond: number) => {
    set.mockClear();
    for (let tenths = 0; tenths < 50; tenths++) {
      heap.external_memory += (mibPerSecond * MIB) / 10;
      await clock.advance(100);
    }
    return set.mock.calls.flat();
  };
  leaveRoomForBuffers(clock);
  expect(await flagsSetAt(5)).toEqual([]);
  expect(await flagsSetAt(100)).toEqual(['--heap-growing-percent=800']);
  expect(await flagsSetAt(5)).toEqual(['--heap-growing-percent=0']);
  expect(await flagsSetAt(100)).toEqual(['--heap-growing-percent=800']);
  heap.used_heap_size = 200 * MIB;
  expect(await flagsSetAt(100)).toEqual(['--heap-growing-percent=0']);
});
