// What the readers of a watch see: watchers, mirrors, observers and the history of a key.
import { describe, expect, it } from 'vitest';
import {
  at,
  change,
  EOF,
  outcomeOf,
  pair,
  scriptedClient,
} from '../../../test/support/scripted-client.ts';
import { EtcdError, errors } from '../../base/errors.ts';
import type { WatchEvent } from './events.ts';
import { changesOf } from './history.ts';

const CREATED = { created: true };
const COMPACTED = { canceled: true, compactRevision: 8 };
const DENIED = { canceled: true, cancelReason: `rpc error: ${errors.permissionDenied.message}` };
const BACKGROUND = { 'etcd-node-background': 'true' };
const ALL = { prefix: '' };

describe('a watcher', () => {
  it('pauses at 4 MiB of unread events, and later resumes after the last event that it buffered', async () => {
    const { client, calls, next } = scriptedClient();
    const watcher = client.watch('k');
    const first = await next('Watch');
    expect(first.requests).toMatchObject([{ prevKv: false, progressNotify: true }]);
    const large = 'x'.repeat(2 * 1024 * 1024);
    await first.send(CREATED, change('k', 6, large));
    expect(first.isCancelled).toBe(false);
    await first.send(change('k', 7, large), change('k', 8));
    for (const revision of [6, 7]) expect((await watcher.next()).value?.modRevision).toBe(revision);
    expect([first.isCancelled, calls]).toEqual([true, []]);
    const event = outcomeOf(watcher.next());
    const second = await next('Watch');
    await second.send({ ...CREATED, ...at(8) }, change('k', 8));
    expect(second).toMatchObject({ requests: [{ startRevision: 8 }], isCancelled: false });
    expect(event.value).toMatchObject({ done: false, value: { modRevision: 8 } });
    expect([await watcher.return(), second.isCancelled]).toEqual([{ done: true }, true]);
  });

  it.each([
    [DENIED, { code: 'PERMISSION_DENIED', text: errors.permissionDenied.message }],
    [
      { canceled: true, cancelReason: 'odd' },
      { code: 'UNKNOWN', text: 'odd' },
    ],
    [COMPACTED, { code: 'OUT_OF_RANGE', compactRevision: 8 }],
  ])(
    'delivers buffered events and then throws on every read after the cancel response %j',
    async (end, error) => {
      const { client, next } = scriptedClient();
      const watcher = client.watch('k');
      await (await next('Watch')).send(CREATED, change('k', 6), end);
      expect((await watcher.next()).value?.modRevision).toBe(6);
      for (let i = 0; i < 2; i++)
        await expect(watcher.next()).rejects.toMatchObject({ ...error, method: 'Watch/Watch' });
    },
  );

  it('delivers no buffered event once it is aborted or disposed of', async () => {
    const { client, next } = scriptedClient();
    const stop = new AbortController();
    const watcher = client.watch('k', { signal: stop.signal });
    await (await next('Watch')).send(CREATED, {
      events: [6, 7].flatMap((n) => change('k', n).events),
    });
    await watcher.next();
    stop.abort('enough');
    await expect(watcher.next()).rejects.toBe('enough');
    await watcher[Symbol.asyncDispose]();
    expect(await watcher.next()).toEqual({ done: true });
  });

  it.each([
    ['continues', 'has its last put', 'v', [[pair('k', 6)]], 1n],
    ['continues', 'has its last deletion', null, [[]], 1n],
    ['continues', 'has compacted its last event', 'v', [errors.compacted], 1n],
    ['continues', 'names no cluster', 'v', [errors.compacted], 0n],
    ['continues', 'was restored with its last event', 'v', [[pair('k', 6)]], 2n],
    ['fails', 'is of another cluster', 'v', [errors.compacted, []], 2n],
    ['fails', 'lacks its last put', 'v', [[]], 1n],
    ['fails', 'lacks its last deletion', null, [[pair('k', 6, '')]], 1n],
    ['fails', 'has another value', 'v', [[pair('k', 6, 'w')]], 1n],
    ['fails', 'has an older put', 'v', [[pair('k', 5)]], 1n],
  ])('%s after an outage if the store %s', async (expected, _, value, reads, clusterId) => {
    const { client, next } = scriptedClient();
    const watcher = client.watch('k');
    const first = await next('Watch');
    await first.send(CREATED);
    await first.reply(change('k', 6, value));
    await watcher.next();
    const event = outcomeOf(watcher.next());
    await (await next('Watch', 25)).send({ ...CREATED, ...at(6, clusterId) }, change('k', 7));
    for (const [i, kvs] of reads.entries()) {
      expect(event).toStrictEqual({});
      const read = await next('Range');
      expect(read).toMatchObject({
        metadata: BACKGROUND,
        requests: [{ key: 'k', revision: 6 + i, serializable: true }],
      });
      await (kvs instanceof EtcdError ? read.end(kvs) : read.reply({ kvs }));
    }
    if (expected === 'fails') expect(String(event.error)).toContain('replaced after revision 6');
    else expect(event.value?.value?.modRevision).toBe(7);
  });
});

describe('a mirror', () => {
  const A = pair('a', 2);
  const B = pair('b', 3);

  async function mirrored(onChange?: (event: WatchEvent) => void) {
    const scripted = scriptedClient();
    const stop = new AbortController();
    const opening = scripted.client.mirror(ALL, { onChange, signal: stop.signal });
    await (await scripted.next('Range')).reply({ kvs: [A, B] });
    const call = await scripted.next('Watch');
    expect(call.requests).toMatchObject([
      { startRevision: 6, progressNotify: true, isBackground: true },
    ]);
    await call.send(CREATED);
    return { ...scripted, call, stop, mirror: await opening };
  }

  it('reports each change once, with the previous key-value, even across a compaction', async () => {
    const events: WatchEvent[] = [];
    const { mirror, call, next } = await mirrored((event) => events.push(event));
    await call.send(change('a', 6, 'w'));
    expect(mirror.revision).toBe(6);
    await call.send(COMPACTED);
    await (await next('Range')).reply({ ...at(9), kvs: [pair('a', 6, 'w'), pair('c', 7)] });
    expect(events).toMatchObject([
      { type: 'put', key: 'a', value: 'w', previous: { value: 'v' } },
      { type: 'put', key: 'c', previous: null },
      { type: 'delete', key: 'b', modRevision: 9, version: 0, previous: { modRevision: 3 } },
    ]);
    expect([mirror.get('b'), mirror.find('b')]).toEqual([null, null]);
    expect((await next('Watch')).requests).toMatchObject([{ startRevision: 10 }]);
  });

  it.each([
    ['nothing', [A, B]],
    ['a missing key', [A]],
    ['a name', [A, pair('c', 3)]],
    ['a value', [A, pair('b', 3, 'w')]],
    ['a revision', [A, pair('b', 4)]],
    ['a creation', [A, pair('b', 3, 'v', { createRevision: 3 })]],
    ['a version', [A, pair('b', 3, 'v', { version: 2 })]],
    ['a lease', [A, pair('b', 3, 'v', { lease: 1n })]],
  ])('reloads after an outage only if the store differs (difference: %s)', async (what, kvs) => {
    const { call, calls, next } = await mirrored();
    await call.end(EOF);
    await (await next('Watch', 25)).send(CREATED);
    const check = await next('Range');
    expect(check.requests).toMatchObject([{ revision: 5 }]);
    await check.reply({ kvs });
    expect(calls).toMatchObject(what === 'nothing' ? [] : [{ requests: [{ revision: 0 }] }]);
  });

  it("reloads its keys if the store's revision goes backwards", async () => {
    const { mirror, call, next } = await mirrored();
    await call.end(EOF);
    await (await next('Watch', 25)).send({ ...CREATED, ...at(2) });
    await (await next('Range')).reply(at(2));
    await (await next('Range')).reply({ ...at(2), kvs: [A] });
    expect(mirror.entries()).toEqual([['a', 'v']]);
  });

  it.each([0, 1])(
    'verifies its initial load only if an outage fell between two range pages (index of failed page: %i)',
    async (failing) => {
      const { client, calls, next } = scriptedClient();
      void client.mirror(ALL);
      for (const [i, page] of [{ kvs: [A], more: true }, { kvs: [B] }].entries()) {
        if (i === failing) await (await next('Range')).end(EOF);
        await (await next('Range', 25)).reply(page);
      }
      await (await next('Watch')).send(CREATED);
      expect(calls).toMatchObject(Array(failing).fill({ requests: [{ revision: 5 }] }));
    },
  );

  it.each([errors.compacted, errors.futureRev])(
    'reloads all keys in one request if a paginated read fails with $message',
    async (error) => {
      const { client, next } = scriptedClient();
      const opening = client.mirror(ALL);
      await (await next('Range')).reply({ kvs: [A], more: true });
      await (await next('Range')).end(error);
      const whole = await next('Range');
      expect(whole.requests).toMatchObject([{ key: '\0', limit: 0, revision: 0 }]);
      await whole.reply({ kvs: [B] });
      expect((await opening).entries()).toEqual([['b', 'v']]);
    },
  );

  it.each(['permission denied', 'aborted', 'callback', 'the mirror is closed (CANCELED)'])(
    'throws on every read once it has stopped (reason: %s)',
    async (why) => {
      const { mirror, call, stop, callbackErrors } = await mirrored(() => {
        throw new Error('callback');
      });
      if (why === 'permission denied') await call.send(DENIED);
      else if (why === 'aborted') stop.abort();
      else if (why === 'callback') await call.send(change('a', 6));
      else await mirror[Symbol.asyncDispose]();
      for (const read of [() => mirror.get('a'), () => mirror.size, () => mirror.entries()])
        expect(read).toThrow(why);
      expect([call.isCancelled, callbackErrors.length]).toEqual([true, why === 'callback' ? 1 : 0]);
    },
  );
});

describe('an election observer', () => {
  it('reports each leader value once, despite a period without a leader, an outage and a compaction', async () => {
    const { client, next } = scriptedClient();
    const values: string[] = [];
    const follow = async () => {
      for await (const { value } of client.observe('e')) values.push(value);
    };
    const following = outcomeOf(follow());
    await (await next('Range')).reply();
    const vacant = await next('Watch');
    expect(vacant.requests).toMatchObject([
      { key: 'e/', rangeEnd: 'e0', startRevision: 6, progressNotify: true },
    ]);
    await vacant.send(CREATED, change('e/2', 6, 'gone again'));
    await (await next('Range', 60_000)).reply({ ...at(8), kvs: [pair('e/1', 7, 'a')] });
    const led = await next('Watch');
    expect(led.requests).toMatchObject([{ key: 'e/1', rangeEnd: '', startRevision: 9 }]);
    await led.send(CREATED);
    await led.reply(change('e/1', 9, 'b'));
    const resumed = await next('Watch', 25);
    await resumed.send({ ...CREATED, ...at(9) });
    const check = await next('Range');
    expect(check).toMatchObject({ metadata: BACKGROUND, requests: [{ revision: 9 }] });
    await check.reply({ kvs: [pair('e/1', 9, 'b')] });
    expect(resumed.isCancelled).toBe(false);
    await resumed.send(COMPACTED);
    await (await next('Range')).reply({ kvs: [pair('e/1', 9, 'b')] });
    await (await next('Watch')).send(CREATED, DENIED);
    expect([values, following.error]).toMatchObject([['a', 'b'], { code: 'PERMISSION_DENIED' }]);
  });
});

describe('the history of a key', () => {
  it.each([
    [7, [9]],
    [8, [8, 9]],
  ])('begins with the put of revision %i that a compaction kept', async (kept, later) => {
    const { client, next } = scriptedClient();
    const history = outcomeOf(client.history('k'));
    await (await next('Range')).reply({ ...at(12), kvs: [pair('k', 9)] });
    await (await next('Watch')).send(CREATED, COMPACTED);
    const read = await next('Range');
    await read.reply({ kvs: [pair('k', kept)] });
    const call = await next('Watch', 20);
    await call.send(CREATED, ...later.map((revision) => change('k', revision)));
    expect([read.requests[0], call.requests[0]]).toMatchObject([
      { revision: 8 },
      { startRevision: 8 },
    ]);
    expect(history.value).toMatchObject(
      [kept, 9].map((modRevision) => ({ type: 'put', modRevision })),
    );
  });

  it('that is deleted is returned once watch progress reaches the current revision', async () => {
    const { client, next, wait } = scriptedClient();
    client.watch('other');
    await next('Watch');
    const history = outcomeOf(client.history('k'));
    await (await next('Range')).reply();
    const call = await next('Watch');
    await call.send(CREATED);
    await (await next('Watch')).send(CREATED);
    await call.send(
      { ...change('k', 2), ...at(5) },
      { ...at(4), watchId: -1 },
      change('k', 5, null),
    );
    await wait(5);
    expect([history, call.requests.length]).toStrictEqual([{}, 3]);
    await call.send({ watchId: -1 });
    expect(history.value).toMatchObject([{ type: 'put' }, { type: 'delete' }]);
  });

  it.each([
    ['PERMISSION_DENIED', [DENIED]],
    ['DEADLINE_EXCEEDED', []],
  ])('fails with %s instead of returning only some of the changes', async (code, end) => {
    const { client, calls, next, wait } = scriptedClient();
    const history = outcomeOf(client.history('k', { timeoutMs: 20 }));
    await (await next('Range')).reply({ kvs: [pair('k', 5)] });
    await (await next('Watch')).send(CREATED, change('k', 2), ...end);
    await wait(20);
    expect([history.error, calls]).toMatchObject([{ code }, []]);
  });
});

it.each([
  ['a2 b2 c2 e2', 'b2 c3 d3', ['a>', 'c>c', '>d', 'e>']],
  ['b2', 'a3 b2 c3', ['>a', '>c']],
])(
  'changesOf lists the keys that differ between two revisions (before: %s; after: %s)',
  async (before, after, expected) => {
    const { client, next } = scriptedClient();
    const changes: string[] = [];
    const list = async () => {
      for await (const sides of changesOf(client, '', 2, 3))
        changes.push(sides.map((side) => side?.key).join('>'));
    };
    const listing = list();
    for (const [i, text] of [before, after].entries()) {
      const read = await next('Range');
      expect(read.requests).toMatchObject([{ revision: 2 + i }]);
      await read.reply({
        kvs: text.split(' ').map(([key = '', revision]) => pair(key, Number(revision))),
      });
    }
    await listing;
    expect(changes).toEqual(expected);
  },
);
