import type { Socket } from 'node:net';
import { PassThrough } from 'node:stream';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Flow, type Shape } from './flow.ts';

beforeEach(() => void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] }));
afterEach(() => void vi.useRealTimers());

function send(bytes: number, given: Partial<Shape>) {
  const [from, to] = [new PassThrough(), new PassThrough()];
  const shape = { isHeld: false, delayMs: 0, bytesPerSecond: Infinity, ...given };
  const flow = new Flow(from as unknown as Socket, to as unknown as Socket, () => shape);
  from.emit('data', Buffer.alloc(bytes));
  const receivedAfter = (ms: number): number => {
    vi.advanceTimersByTime(ms);
    return to.readableLength;
  };
  return { from, flow, shape, receivedAfter };
}

it('a proxied connection delivers data only after delayMs', () => {
  expect([499, 1].map(send(10, { delayMs: 500 }).receivedAfter)).toEqual([0, 10]);
});

it('a proxied connection limits its throughput to bytesPerSecond', () => {
  const { receivedAfter } = send(2500, { bytesPerSecond: 1000 });
  expect([999, 1000, 1000].map(receivedAfter)).toEqual([1000, 2000, 2500]);
});

it('a proxied connection stops reading when its queue is full, and delivers nothing once it is discarded', () => {
  const { from, flow, shape, receivedAfter } = send(5 * 1024 * 1024, { isHeld: true });
  expect(from.isPaused()).toBe(true);
  flow.discard();
  shape.isHeld = false;
  from.emit('data', Buffer.alloc(1));
  flow.flush();
  expect(receivedAfter(1000)).toBe(0);
});
