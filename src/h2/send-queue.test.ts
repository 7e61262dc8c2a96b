import { expect, it, vi } from 'vitest';
import { newResponseMemory } from '../../test/support/response-memory.ts';
import { CallAccount, ConnectionAccount } from '../base/flow/response-memory.ts';
import { contiguous, Pieces } from '../base/message.ts';
import { SendQueue } from './send-queue.ts';

function open(memory = newResponseMemory()) {
  const connection = new ConnectionAccount(memory, { peer: '', destroy() {} });
  const account = new CallAccount(connection, { isWindowClosed: false, reset() {} }, '');
  return { memory, account, queue: new SendQueue(account) };
}

/** Short and long parts alternate, as in a list of large values. */
const messageOf = (length: number) =>
  new Pieces(Array.from({ length }, (_, i) => Buffer.alloc(i % 2 === 0 ? 3 : 4096, `${i},`)));

function send(queue: SendQueue, bytes = queue.bytes): Buffer {
  const sent = Buffer.alloc(bytes);
  const fill = (pos: number, part: Uint8Array, from: number, to: number) =>
    sent.set(part.subarray(from, to), pos);
  for (let at = 0; at < bytes; at += 7001) {
    queue.sendFrame({ openData: () => at, fill } as never, 1, Math.min(7001, bytes - at));
  }
  return sent;
}

it.each([2, 1024, 1025, 3073])('messages of %i parts are sent intact and in order', (parts) => {
  const { memory, queue } = open();
  const message = messageOf(parts);
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(message.length, 1);
  queue.add(message, true);
  queue.add(message, false);
  const bytes = contiguous(message);
  expect(send(queue).equals(Buffer.concat([prefix, bytes, bytes]))).toBe(true);
  expect([queue.bytes, memory.bytes]).toEqual([0, 0]);
});

it('a message of very many parts is charged in groups, which are freed as they are sent', () => {
  const { memory, account, queue } = open();
  const hold = vi.spyOn(account, 'hold');
  queue.add(messageOf(5000), false);
  expect(hold).toHaveBeenCalledTimes(1000);
  const charged = memory.bytes;
  send(queue, queue.bytes / 2);
  expect(memory.bytes).toBe(charged / 2);
});

it('long parts that two calls share count once, even if they are grouped differently', () => {
  const { memory, account, queue } = open();
  const other = open(memory).queue;
  const message = messageOf(5000);
  queue.add(message, false);
  other.add(new Pieces([Buffer.from('header'), ...message.parts]), false);
  expect(memory.bytes).toBeLessThan(1.1 * message.length);
  account.close();
  expect(memory.bytes).toBeGreaterThan(message.length);
  send(other);
  expect(memory.bytes).toBe(0);
});
