import { expect, it, onTestFinished } from 'vitest';
import { HandClock } from '../../../test/support/hand-clock.ts';
import type { Key } from '../../base/types.ts';
import {
  decodeResponseHeader,
  decodeWatchRequest,
  decodeWatchResponse,
  encodeWatchResponse,
  type WatchResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { decode, encode } from '../../codec/wire.ts';
import type { Channel, StreamListener } from '../runtime.ts';
import { Connection } from '../transport/connection.ts';

const NOTHING = new Uint8Array(0);
const REVISION = 9;

/** A server at `REVISION` that creates watches and leaves every other response to the test. */
function setUp() {
  const clock = new HandClock();
  const listeners: StreamListener[] = [];
  const starts: number[] = [];
  const respond = (listener: StreamListener | undefined, fields: Partial<WatchResponse>): void => {
    const header = { ...decode(decodeResponseHeader, NOTHING), revision: REVISION };
    const response = { ...decode(decodeWatchResponse, NOTHING), header, ...fields };
    listener?.message(encode(encodeWatchResponse, response));
  };
  const ignore = (): void => undefined;
  const channel: Channel = {
    isConnected: true,
    connect: async () => undefined,
    close: ignore,
    unary: () => ignore,
    stream(_path, _metadata, listener) {
      listeners.push(listener);
      const send = (bytes: Uint8Array): void => {
        const request = decode(decodeWatchRequest, bytes).requestUnion;
        if (request?.case !== 'createRequest') return;
        const watchId = starts.push(request.value.startRevision);
        clock.defer(() => respond(listener, { created: true, watchId }));
      };
      return { send, halfClose: ignore, cancel: ignore, pause: ignore, resume: ignore };
    },
  };
  const connection = new Connection(['a:1'], {}, { clock, openChannel: () => channel });
  onTestFinished(() => connection.close());
  const watch = async (startRevision: number) => {
    const reports: number[] = [];
    const message = ({ created, header }: WatchResponse): void => {
      if (!created) reports.push(header?.revision ?? 0);
    };
    const request = { key: 'a' as Key, startRevision };
    const subscription = connection.watch(request, { message, fail: ignore });
    await clock.settle();
    subscription.requestProgress();
    await clock.settle();
    return reports;
  };
  return { clock, listeners, starts, watch, report: () => respond(listeners[0], { watchId: -1 }) };
}

it('a watch resumes after its last event, regardless of the revision in a progress response', async () => {
  const { clock, listeners, starts, watch, report } = setUp();
  const reports = await watch(3);
  report();
  expect(reports).toEqual([REVISION]);
  listeners[0]?.end(null);
  starts.length = 0;
  await clock.settle();
  await clock.advance(5000);
  expect(starts).toEqual([3]);
});

it('the client withholds a stale progress response from a watch that is catching up', async () => {
  const { watch, report } = setUp();
  const [first, second] = [await watch(0), await watch(3)];
  report();
  expect([first, second]).toEqual([[REVISION], []]);
  report();
  expect(second).toEqual([REVISION]);
});
