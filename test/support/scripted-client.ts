/** A client in manual time, without sockets. The test plays the server, one message at a time. */

import { expect, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import type { EtcdError } from '../../src/base/errors.ts';
import { keyFromText, NO_LEASE } from '../../src/base/types.ts';
import { EtcdClient } from '../../src/client/client.ts';
import { ClientError, codeName } from '../../src/client/errors.ts';
import type { Channel, Metadata, StreamListener } from '../../src/client/runtime.ts';
import { isMarkedAsBackground } from '../../src/client/transport/background.ts';
import { Connection, type ConnectionOptions } from '../../src/client/transport/connection.ts';
import { unaryOver } from '../../src/client/transport/unary.ts';
import { encodeEvent } from '../../src/client/watch/events.ts';
import { methodSchemas } from '../../src/codec/gen/methods.ts';
import { encodeKeyValue } from '../../src/codec/key-value.ts';
import { decode, encode } from '../../src/codec/wire.ts';
import { HandClock } from './hand-clock.ts';

/** The error of a connection that broke after the request was sent. */
export const EOF = new ClientError({ code: 'UNAVAILABLE', text: 'EOF' });

/** The header field of a response. */
export function at(revision: number, clusterId = 1n) {
  return { header: { clusterId, memberId: 0xabn, revision, raftTerm: 1 } };
}

export function pair(key: string, modRevision: number, value = 'v', more = {}): Uint8Array {
  const state = { createRevision: 2, modRevision, version: 1, lease: NO_LEASE, ...more };
  return encodeKeyValue({ key: keyFromText(key), value: Buffer.from(value), ...state });
}

/** A watch response with one event. A `value` of null makes it a deletion. */
export function change(key: string, revision: number, value: string | null = 'v') {
  const type = value === null ? 'DELETE' : 'PUT';
  const event = encodeEvent({ type, pair: pair(key, revision, value ?? ''), previous: null });
  return { ...at(revision), events: [event] };
}

/** The returned object is empty until the promise settles. */
export function outcomeOf<T>(promise: Promise<T>): { value?: T; error?: unknown } {
  const outcome = {};
  promise.then(
    (value) => Object.assign(outcome, { value }),
    (error) => Object.assign(outcome, { error }),
  );
  return outcome;
}

function openCall(clock: HandClock, path: string, listener: StreamListener) {
  const found = methodSchemas.find((one) => one.path === `/${path}`);
  const { name, request, response } = must(found, 'a known method');
  const call = {
    name,
    atMs: clock.monotonic(),
    /** The decoded requests. The member of a watch request's union takes the request's place. */
    requests: [] as object[],
    isHalfClosed: false,
    isCancelled: false,
    isPaused: false,
    /** Sends responses within one turn, and lets the client react. */
    async send(...responses: object[]): Promise<void> {
      const defaults = { ...(decode(response.decode, new Uint8Array(0)) as object), ...at(5) };
      for (const fields of responses) {
        listener.message(encode(response.encode, { ...defaults, ...fields } as never));
      }
      await clock.settle();
    },
    async end(error: ClientError | EtcdError | null = null): Promise<void> {
      if (error === null || error instanceof ClientError) listener.end(error);
      else listener.end(new ClientError({ code: codeName(error.code), text: error.message }));
      await clock.settle();
    },
    async reply(fields: object = {}): Promise<void> {
      await call.send(fields);
      await call.end();
    },
  };
  const stream = {
    send(bytes: Uint8Array, onSent?: () => void) {
      const sent = decode(request.decode, bytes) as {
        requestUnion?: { case: string; value: object };
      };
      const union = sent.requestUnion;
      const isBackground = isMarkedAsBackground(bytes);
      call.requests.push(union ? { case: union.case, ...union.value, isBackground } : sent);
      onSent?.();
    },
    halfClose: () => void Object.assign(call, { isHalfClosed: true }),
    cancel: () => void Object.assign(call, { isCancelled: true }),
    pause: () => void Object.assign(call, { isPaused: true }),
    resume: () => void Object.assign(call, { isPaused: false }),
  };
  return { call, stream };
}

export type ScriptedCall = ReturnType<typeof openCall>['call'] & {
  url: string;
  metadata: Metadata;
};

/** The test fails if the client still has a timer or a channel once it is closed. */
export function scriptedClient(urls = ['a:1'], options: ConnectionOptions = {}) {
  const clock = new HandClock();
  const calls: ScriptedCall[] = [];
  const channels = new Map<Channel, string>();
  /** What a dial of each URL waits for. By default it succeeds at once. */
  const dials = new Map<string, () => Promise<void>>();
  const callbackErrors: unknown[] = [];
  const openChannel = (url: string): Channel => {
    const channel: Channel = {
      isConnected: false,
      async connect() {
        await dials.get(url)?.();
        Object.assign(channel, { isConnected: true });
      },
      unary: (...args) => unaryOver(channel, ...args),
      stream(path, metadata, listener) {
        expect([channel.isConnected, channels.has(channel)]).toEqual([true, true]);
        const { call, stream } = openCall(clock, path, listener);
        calls.push(Object.assign(call, { url, metadata }));
        return stream;
      },
      close: () => void channels.delete(channel),
    };
    channels.set(channel, url);
    return channel;
  };
  const runtime = {
    clock,
    openChannel,
    random: { below: (_bound: number): number => 0, u64: () => 0n },
    onCallbackError: (error: unknown) => void callbackErrors.push(error),
  };
  const connection = new Connection(urls, options, runtime);
  const openUrls = () => [...channels.values()];
  onTestFinished(async () => {
    connection.close();
    await clock.settle();
    expect({ timers: clock.timerCount, open: openUrls() }).toEqual({ timers: 0, open: [] });
  });
  const wait = async (ms: number): Promise<void> => {
    await clock.settle();
    await clock.advance(ms);
  };
  /** Waits for `ms`, and then removes and returns the oldest of `calls`, which must be `name`. */
  const next = async (name: string, ms = 0): Promise<ScriptedCall> => {
    await wait(ms);
    expect(calls[0]?.name).toBe(name);
    return must(calls.shift(), 'a call');
  };
  const client = new EtcdClient(connection);
  return { client, connection, runtime, clock, calls, dials, callbackErrors, openUrls, wait, next };
}
