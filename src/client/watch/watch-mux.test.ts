// Watches that share a stream lose and repeat no event, whatever happens to the stream.
import { describe, expect, it } from 'vitest';
import {
  at,
  change,
  EOF,
  type ScriptedCall,
  scriptedClient,
} from '../../../test/support/scripted-client.ts';
import { errors } from '../../base/errors.ts';
import type { WatchMessage } from '../requester.ts';
import type { ConnectionOptions } from '../transport/connection.ts';

const CREATED = { created: true };
const refusal = (cancelReason: string) => ({ created: true, canceled: true, cancelReason });

function setUp(options: ConnectionOptions = {}) {
  const scripted = scriptedClient(['a:1'], options);
  const watch = (request: object = {}, more = {}) => {
    const messages: WatchMessage[] = [];
    const failures: unknown[] = [];
    const sink = {
      message: (one: WatchMessage) => messages.push(one),
      fail: (one: unknown) => failures.push(one),
    };
    return { messages, failures, handle: scripted.connection.watch(request, sink, more) };
  };
  return { ...scripted, watch };
}

describe('an interrupted watch resumes', () => {
  it.each([
    ['after its creation', 0, [], 6],
    ['at a past start revision', 3, [], 3],
    ['at a future start revision', 9, [at(6)], 9],
    ['after its last event, not after the header', 2, [{ ...change('k', 3), ...at(5) }], 4],
    [
      'after the last event of a batch',
      0,
      [{ events: [6, 7, 8].flatMap((n) => change('k', n).events) }],
      9,
    ],
    ['after a progress notification', 0, [at(8)], 9],
    ['regardless of a repeated confirmation', 2, [{ ...CREATED, ...at(8) }], 2],
    ["regardless of another watch's events", 0, [{ ...change('k', 8), watchId: 7 }], 6],
  ])('%s', async (_, startRevision, responses, expected) => {
    const { watch, next } = setUp();
    const { messages } = watch({ key: 'k', startRevision });
    const first = await next('Watch');
    expect(first.metadata).toEqual({ hasleader: 'true', 'etcd-node-background': 'true' });
    expect(first.requests).toMatchObject([
      { isBackground: false, prevKv: false, fragment: false, progressNotify: false, filters: [] },
    ]);
    await first.send(CREATED, ...responses);
    messages.length = 0;
    await first.end(EOF);
    for (let outages = 0; outages < 2; outages++) {
      const call = await next('Watch', 25);
      expect(call.requests).toMatchObject([
        { key: 'k', startRevision: expected, isBackground: true },
      ]);
      await call.send({ ...CREATED, ...at(20) });
      await call.end(EOF);
    }
    expect(messages).toEqual([]);
  });

  it.each<[string, (call: ScriptedCall) => Promise<void>]>([
    ['ends', (call) => call.end()],
    ['is at a learner', (call) => call.end(errors.notSupportedForLearner)],
    ['has a stale token', (call) => call.end(errors.authOldRevision)],
    ['cancels it without a reason', (call) => call.send({ canceled: true })],
    [
      'refuses another for an outage',
      (call) => call.send(refusal('rpc error: code = Unavailable desc = x')),
    ],
  ])('if its stream %s', async (_, interrupt) => {
    const { watch, next } = setUp();
    const watches = [watch({}, { reportsResume: true }), watch()];
    const first = await next('Watch');
    await first.send(CREATED);
    await interrupt(first);
    await (await next('Watch', 25)).send(CREATED, { ...CREATED, watchId: 1 });
    expect(watches).toMatchObject([
      { messages: [CREATED, { created: false, resumedAfter: 5 }], failures: [] },
      { messages: [CREATED], failures: [] },
    ]);
    expect(first.isCancelled).toBe(true);
  });

  it('with increasing backoff, and never times out', async () => {
    const { watch, clock, next } = setUp({ timeoutMs: 50 });
    const { failures } = watch();
    await (await next('Watch')).reply(CREATED);
    for (const ms of [25, 50, 100]) {
      const call = await next('Watch', ms);
      expect(call.atMs).toBe(clock.monotonic());
      await call.end(EOF);
    }
    expect(failures).toEqual([]);
  });

  it.each([
    ['at a member that lags', 8, { messages: [{}, {}, { resumedAfter: 8 }], failures: [] }],
    [
      'unless the revision has gone backwards',
      7,
      {
        messages: [{}, {}],
        failures: [
          {
            name: 'RevisionRollbackError',
            code: 'OUT_OF_RANGE',
            method: 'Watch/Watch',
            revision: 7,
            text: 'the store went back from revision 8 to 7; read the keys again',
          },
        ],
      },
    ],
  ])('%s', async (_, revision, expected) => {
    const { watch, next } = setUp();
    const watched = watch({ key: 'k' }, { reportsResume: true });
    const first = await next('Watch');
    await first.send(CREATED);
    await first.reply(change('k', 8));
    await (await next('Watch', 25)).send(CREATED);
    const check = await next('Range');
    expect(check).toMatchObject({
      requests: [{ key: 'k', countOnly: true, serializable: false }],
      metadata: { 'etcd-node-background': 'true' },
    });
    await check.reply(at(revision));
    expect(watched).toMatchObject(expected);
  });

  it.each([
    [0, 5, 0],
    [0, 4, 1],
    [3, 2, 0],
    [3, 1, 1],
    [9, 5, 0],
  ])(
    'from start revision %i at store revision %i, with %i reads to check for a revision rollback',
    async (startRevision, revision, count) => {
      const { watch, calls, next } = setUp();
      const { failures } = watch({ startRevision });
      await (await next('Watch')).reply(CREATED);
      await (await next('Watch', 25)).send({ ...CREATED, ...at(revision) });
      expect(calls).toMatchObject(Array(count).fill({ requests: [{ key: '\0' }] }));
      await calls[0]?.end(errors.permissionDenied);
      expect(failures).toHaveLength(count);
    },
  );
});

describe('watches on one stream', () => {
  it('are created one at a time, and get only their own responses', async () => {
    const { watch, next } = setUp();
    const watches = [...'abc'].map((key) => watch({ key }));
    const call = await next('Watch');
    watches.push(watch({ key: 'd' }));
    expect(call.requests).toHaveLength(1);
    // etcd 3.4 gives a refusal the ID 0, which the first watch has here.
    await call.send(CREATED, refusal('no'));
    watches[2]?.handle.cancel();
    await call.send({ ...CREATED, watchId: 1 }, { ...CREATED, watchId: 2 });
    await call.send(...[0, 1, 2].map((watchId) => ({ ...change('k', 6 + watchId), watchId })));
    expect(watches.map(({ messages }) => messages)).toMatchObject([
      [CREATED, at(6)],
      [refusal('no')],
      [],
      [CREATED, at(8)],
    ]);
    watches[3]?.handle.cancel();
    expect(call.requests.slice(3)).toMatchObject([
      { case: 'cancelRequest', watchId: 1, isBackground: true },
      { key: 'd' },
      { case: 'cancelRequest', watchId: 2 },
    ]);
    expect(call.isCancelled).toBe(false);
    await call.send({ compactRevision: 9 });
    expect(call.isCancelled).toBe(true);
  });

  it('each fail once if the stream gets a non-retryable error, and are not reopened', async () => {
    const { watch, calls, next, wait } = setUp();
    const watches = [watch(), watch()];
    const call = await next('Watch');
    await call.send(CREATED);
    await call.end(errors.permissionDenied);
    for (const { handle } of watches) {
      handle.pause();
      handle.resume();
    }
    await wait(20_000);
    expect(watches).toMatchObject(Array(2).fill({ failures: [{ code: 'PERMISSION_DENIED' }] }));
    expect(calls).toEqual([]);
  });

  it('are all cancelled by a cancel response that has no watch ID', async () => {
    const { watch, next } = setUp();
    const watches = [watch(), watch()];
    const call = await next('Watch');
    await call.send(CREATED, { ...CREATED, watchId: 1 }, { watchId: -1, canceled: true });
    expect(watches).toMatchObject(Array(2).fill({ messages: [CREATED, { canceled: true }] }));
    expect(call.isCancelled).toBe(true);
  });

  it('get extra time while queued behind other watch creations, unless their timeout is explicit', async () => {
    const { watch, next, wait } = setUp({ timeoutMs: 100 });
    const watches = [watch(), watch(), watch({}, { timeoutMs: 100 })];
    const late = [{ code: 'DEADLINE_EXCEEDED', method: 'Watch/Watch' }];
    await (await next('Watch')).send(CREATED);
    await wait(199);
    expect(watches.map(({ failures }) => failures)).toMatchObject([[], [], late]);
    await wait(1);
    expect(watches.map(({ failures }) => failures)).toMatchObject([[], late, late]);
  });

  it('exclude a watch that is already aborted or specifies another endpoint', async () => {
    const { watch, calls, wait } = setUp();
    const { failures } = watch({}, { signal: AbortSignal.abort('enough') });
    watch({ key: 'a' });
    watch({ key: 'b' }, { endpoint: 'b:1' });
    await wait(0);
    expect(failures).toEqual(['enough']);
    expect(calls).toMatchObject([...'ab'].map((key) => ({ url: `${key}:1`, requests: [{ key }] })));
  });
});

describe('a watch that the server refuses', () => {
  it.each([
    [errors.invalidAuthToken, 4],
    [errors.permissionDenied, 2],
    [errors.compacted, 1],
  ])('reports the error "%s" after %i login attempts', async ({ message }, logins) => {
    const { watch, calls, next } = setUp({ username: 'u' });
    const { messages } = watch();
    for (let i = 0; i < logins; i++) {
      await (await next('Authenticate')).reply();
      const call = await next('Watch');
      await call.send(refusal(message));
      expect(call.isCancelled).toBe(true);
    }
    expect([messages, calls]).toMatchObject([[refusal(message)], []]);
  });

  it('moves to a new stream if the token expired, with at most eight streams open', async () => {
    const { watch, next } = setUp({ username: 'u' });
    const streams: ScriptedCall[] = [];
    for (const key of 'abcdefghi') {
      watch({ key });
      await streams.at(-1)?.send(refusal(errors.invalidAuthToken.message));
      await (await next('Authenticate')).reply();
      streams.push(await next('Watch'));
      await streams.at(-1)?.send(CREATED);
    }
    expect(streams.map(({ isCancelled }) => isCancelled)).toEqual([true, ...Array(8).fill(false)]);
    expect(streams[8]?.requests).toMatchObject([{ key: 'i' }, { key: 'a', startRevision: 6 }]);
  });
});

describe('a watch progress response', () => {
  const PROGRESS = { ...at(9), watchId: -1 };
  const REQUEST = { case: 'progressRequest' };

  /** Requests progress, and lets the client find out whether the server responds too early. */
  async function requested(isEarly: boolean) {
    const scripted = setUp({ token: 't' });
    const watched = scripted.watch({ key: 'k', startRevision: 2 });
    watched.handle.requestProgress();
    const call = await scripted.next('Watch');
    await call.send(CREATED);
    const probe = await scripted.next('Watch');
    expect(probe).toMatchObject({
      metadata: { token: 't' },
      requests: [REQUEST, { key: 'k', startRevision: 0 }],
    });
    if (isEarly) await probe.send(PROGRESS);
    await probe.send(CREATED);
    expect([probe.isCancelled, call.requests.splice(0)]).toMatchObject([true, [{}, REQUEST]]);
    watched.messages.length = 0;
    return { ...scripted, ...watched, call };
  }

  it('is withheld from a watch that began catching up after the progress request, and is requested again', async () => {
    const { watch, call, messages } = await requested(false);
    const behind = watch({ startRevision: 5 });
    const current = watch();
    await call.send({ ...CREATED, watchId: 1 }, { ...CREATED, watchId: 2 }, PROGRESS);
    expect([messages, behind.messages, current.messages]).toMatchObject([
      [PROGRESS],
      [CREATED],
      [CREATED, PROGRESS],
    ]);
    await call.send(PROGRESS);
    expect(behind.messages).toMatchObject([CREATED, PROGRESS]);
    const later = watch({ startRevision: 2 });
    await call.send({ ...CREATED, watchId: 3 }, PROGRESS);
    expect([later.messages, call.requests]).toMatchObject([
      [CREATED, PROGRESS],
      [{}, {}, REQUEST, {}],
    ]);
  });

  it('that may have overtaken events is delayed until two probe watches complete with no new event', async () => {
    const { call, messages, next } = await requested(true);
    await call.send(PROGRESS);
    await (await next('Watch', 150)).send(CREATED);
    await call.send(change('k', 8));
    for (let round = 0; round < 3; round++) {
      expect(messages).toHaveLength(1);
      await (await next('Watch', 150)).send(CREATED);
    }
    expect([messages, call.requests]).toMatchObject([[at(8), PROGRESS], []]);
  });

  it.each(['request', 'response'])(
    'that overtook events is delivered once they arrive, and a second progress %s waits until then',
    async (second) => {
      const { call, handle, messages, next } = await requested(true);
      await call.send(PROGRESS, change('k', 9));
      if (second === 'request') handle.requestProgress();
      else await call.send(PROGRESS);
      expect(call.requests).toEqual([]);
      await (await next('Watch', 150)).send(CREATED);
      expect([messages, call.requests]).toMatchObject([[{ watchId: 0 }, PROGRESS], [REQUEST]]);
    },
  );

  it('that is waiting for earlier events is dropped if a probe watch fails, and can be requested again', async () => {
    const { call, handle, messages, next } = await requested(true);
    await call.send(PROGRESS);
    await (await next('Watch', 200)).end(EOF);
    handle.requestProgress();
    expect([messages, call.requests]).toMatchObject([[], [REQUEST]]);
  });

  it('that is waiting for earlier events is not delivered to a watch cancelled during the wait', async () => {
    const { watch, call, handle, messages, next } = await requested(true);
    const other = watch({ startRevision: 10 });
    await call.send({ ...CREATED, watchId: 1 }, PROGRESS);
    handle.cancel();
    for (let round = 0; round < 2; round++) await (await next('Watch', 200)).send(CREATED);
    expect([messages, other.messages]).toMatchObject([[], [CREATED, PROGRESS]]);
  });
});

it('a watch fails, instead of skipping an event, if delivering that event throws', async () => {
  const { connection, calls, next, wait } = setUp();
  const error = new Error('bug');
  const failures: unknown[] = [];
  const message = ({ created }: WatchMessage) => {
    if (!created) throw error;
  };
  connection.watch({}, { message, fail: (one) => failures.push(one) });
  await (await next('Watch')).send(CREATED, change('k', 6));
  await wait(1000);
  expect([failures, calls]).toEqual([[error], []]);
});
