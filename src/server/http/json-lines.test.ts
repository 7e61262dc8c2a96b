/** The queue of a JSON stream, in which long responses wait for their conversion. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { newAccount, newResponseMemory } from '../../../test/support/response-memory.ts';
import { eventually } from '../../../test/support/until.ts';
import { type EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { encodeAuthenticateResponse } from '../../codec/gen/etcdserverpb.ts';
import { encode } from '../../codec/wire.ts';
import type { Caller } from '../calls/access.ts';
import { JsonLines, type LineSink } from './json-lines.ts';

const LIMITS = { ...limits };
beforeEach(() => void Object.assign(limits, { stepBytesMax: 100, jsonAtOnceBytesMax: 100 }));
afterEach(() => void Object.assign(limits, LIMITS));

const LONG = 'x'.repeat(200);
const messageOf = (token: string) => encode(encodeAuthenticateResponse, { header: null, token });

/** Sends a stream the messages. `seen` lists what reaches its sink. */
function streamOf(...messages: Uint8Array[]) {
  const seen: unknown[] = [];
  const caller = { cancelled: false, account: newAccount(newResponseMemory()) };
  const sink: LineSink = {
    bufferedBytes: 0,
    send: (line) => seen.push(JSON.parse([line].flat().join('')).result.token),
    onDrain: (fn) => fn(),
    end: (error) => seen.push(error),
  };
  const type = 'etcdserverpb.AuthenticateResponse';
  const lines: JsonLines = new JsonLines(type, caller as Caller, sink, (error) =>
    lines.end(error as EtcdError),
  );
  for (const message of messages) lines.send(message);
  return { lines, seen, caller };
}

it('a short response, a drain and the end wait for the long responses before them', async () => {
  const { lines, seen, caller } = streamOf(...['first', LONG, 'short', LONG].map(messageOf));
  lines.onDrain(() => seen.push(lines.bufferedBytes));
  lines.end(null);
  expect(seen).toEqual(['first']);
  await eventually(() => seen.includes(null));
  expect(seen).toEqual(['first', LONG, 'short', LONG, 0, null]);
  expect(caller.account.isConverting).toBe(false);
});

it('a stream whose queue has emptied sends short responses at once, and queues long ones again', async () => {
  const { lines, seen } = streamOf();
  for (const round of ['first', 'second']) {
    lines.send(messageOf(LONG));
    expect(lines.bufferedBytes).toBeGreaterThan(LONG.length);
    lines.onDrain(() => seen.push(`${round} drain`));
    await eventually(() => seen.length > 1);
    lines.send(messageOf('short'));
    lines.onDrain(() => seen.push('idle'));
    expect(seen.splice(0)).toEqual([LONG, `${round} drain`, 'short', 'idle']);
  }
  lines.end(null);
  expect(seen).toEqual([null]);
});

it('an error ends the stream at once and only once, and frees the queue', async () => {
  const { lines, seen, caller } = streamOf(messageOf(LONG), messageOf(LONG));
  lines.end(errors.noLeader);
  lines.end(null);
  expect(caller.account.isConverting).toBe(false);
  for (let turn = 0; turn < 10; turn++) await nextTurn();
  expect(seen).toEqual([errors.noLeader]);
});

it('a cancelled stream frees its queue, and another one finishes the line that they share', async () => {
  const message = messageOf(LONG);
  const [cancelled, other] = [streamOf(message), streamOf(message)];
  cancelled.caller.cancelled = true;
  await eventually(() => other.seen.length > 0 && !cancelled.caller.account.isConverting);
  expect([cancelled.seen, other.seen]).toEqual([[], [LONG]]);
});

it('a response that cannot be converted fails every stream that shares it', async () => {
  const truncated = messageOf(LONG).subarray(0, -1);
  const streams = [streamOf(truncated), streamOf(truncated)];
  await eventually(() => streams.every(({ seen }) => seen.length > 0));
  const [first, second] = streams.map(({ seen }) => seen);
  expect(first).toEqual([expect.any(Error)]);
  expect(second).toEqual(first);
});
