// When the client leaves an endpoint, and what happens to the calls that are still there.
import { describe, expect, it } from 'vitest';
import { EOF, outcomeOf, scriptedClient } from '../../../test/support/scripted-client.ts';
import { errors } from '../../base/errors.ts';
import { connectWith } from '../client.ts';
import { ClientError } from '../errors.ts';

const URLS = ['a:1', 'b:1', 'c:1'];
const hang = () => new Promise<void>(() => undefined);
const member = (url: string, isLearner = false) => ({
  id: 1n,
  name: '',
  peerUrls: [],
  clientUrls: [url],
  isLearner,
});

describe('an endpoint that does not respond to a call', () => {
  it('loses its reads and watches to another endpoint, but keeps writes and calls pinned to it', async () => {
    const { client, calls, next, wait, openUrls } = scriptedClient(URLS, { token: 't' });
    const written = outcomeOf(client.put('k', 'v'));
    const put = await next('Put');
    outcomeOf(client.get('k', { endpoint: 'a:1' }));
    const pinned = await next('Range');
    outcomeOf(client.get('k'));
    const read = await next('Range');
    client.watch('k');
    await next('Watch');
    const probe = await next('Range', 500);
    expect(probe).toMatchObject({
      url: 'a:1',
      atMs: 500,
      metadata: { token: 't', hasleader: 'true', 'etcd-node-background': 'true' },
      requests: [{ key: 'health', countOnly: true, serializable: false }],
    });
    expect(calls).toEqual([]);
    await probe.end(errors.noLeader);
    await (await next('Range')).end(errors.notSupportedForLearner);
    await (await next('Range')).end(errors.permissionDenied);
    await wait(25);
    expect(client.endpoints).toEqual(['c:1', 'b:1', 'a:1']);
    expect(
      calls
        .splice(0)
        .map(({ name, url }) => `${name} ${url}`)
        .sort(),
    ).toEqual(['Range c:1', 'Watch c:1']);
    expect([read, put, pinned].map((call) => call.isCancelled)).toEqual([true, false, false]);
    await wait(480);
    expect(calls).toEqual([]);
    await pinned.reply();
    expect(openUrls()).toContain('a:1');
    await put.reply();
    expect([written.value?.revision, openUrls()]).toEqual([5, ['b:1', 'c:1']]);
  });

  it.each(['answers its probe', 'is no worse than the other'])(
    'stays in use if it %s',
    async (how) => {
      const { client, calls, next, wait } = scriptedClient(['a:1', 'b:1']);
      const read = outcomeOf(client.get('k', { timeoutMs: 400 }));
      const call = await next('Range');
      for (const atMs of [100, 200]) {
        const probe = await next('Range', 100);
        expect(probe).toMatchObject({ url: 'a:1', atMs });
        if (how === 'answers its probe') await probe.reply();
        else {
          await probe.end(EOF);
          await (await next('Range')).end(EOF);
        }
      }
      await call.reply();
      await wait(5000);
      expect([read.value, client.endpoints, calls]).toEqual([null, ['a:1', 'b:1'], []]);
    },
  );

  it('gets one interval to respond to a health probe before the other endpoints are probed', async () => {
    const { client, calls, next, wait } = scriptedClient(['a:1', 'b:1']);
    outcomeOf(client.get('k'));
    const call = await next('Range');
    const probe = await next('Range', 999);
    expect(calls).toEqual([]);
    await call.reply();
    expect(await next('Range', 1)).toMatchObject({ url: 'b:1' });
    expect(probe.isCancelled).toBe(false);
    await wait(500);
    expect(probe.isCancelled).toBe(true);
  });
});

describe('dialing', () => {
  it.each([
    [10_000, 250],
    [400, 100],
  ])(
    'with a timeout of %i ms gives the first endpoint a head start of %i ms',
    async (timeoutMs, atMs) => {
      const { client, dials, next } = scriptedClient(URLS, { timeoutMs });
      dials.set('a:1', hang).set('b:1', hang);
      outcomeOf(client.put('k', 'v'));
      expect(await next('Put', atMs)).toMatchObject({ url: 'c:1', atMs });
      expect(client.endpoints).toEqual(['c:1', 'b:1', 'a:1']);
    },
  );

  it('tries no other endpoint than the one that the caller chose', async () => {
    const { client, dials, calls, wait } = scriptedClient(URLS);
    dials.set('http://d:1', hang);
    const put = outcomeOf(client.put('k', 'v', { endpoint: 'http://d:1' }));
    await wait(10_000);
    const text = 'Error while dialing: dial tcp d:1: i/o timeout';
    expect([put.error, calls]).toMatchObject([{ text, isUnsent: true }, []]);
  });

  it('reports the error of the first endpoint if all fail', async () => {
    const { client, dials, wait, openUrls } = scriptedClient(URLS, { timeoutMs: 20 });
    for (const text of URLS) {
      dials.set(text, () =>
        Promise.reject(new ClientError({ code: 'UNAVAILABLE', text, isUnsent: true })),
      );
    }
    const put = outcomeOf(client.put('k', 'v'));
    await wait(0);
    expect([put.error, openUrls()]).toMatchObject([{ text: 'a:1' }, []]);
  });
});

describe('updated endpoint lists', () => {
  it('preserve the order and connections of the endpoints that remain', async () => {
    const { client, next, openUrls } = scriptedClient([...URLS, 'a:1']);
    expect(client.endpoints).toEqual(URLS);
    outcomeOf(client.get('k'));
    await (await next('Range')).reply();
    const read = outcomeOf(client.get('k', { timeoutMs: 20 }));
    await next('Range');
    client.setEndpoints(['d:1', 'c:1', 'a:1']);
    expect([client.endpoints, openUrls()]).toEqual([['a:1', 'c:1', 'd:1'], ['a:1']]);
    client.setEndpoints(['d:1']);
    outcomeOf(client.get('k'));
    await (await next('Range')).reply();
    expect(read.error).toMatchObject({
      text: 'a:1 stopped responding or is no longer an endpoint',
      isUnsent: false,
    });
    client.setEndpoints(['a:1']);
    expect(openUrls()).toEqual([]);
  });

  it.each([
    [['https://a', 'http://b'], [member('http://c'), member('http://d', true)], ['http://c']],
    [['https://a'], [member('http://c'), member('https://d')], ['https://d']],
    [['https://a'], [member('http://c'), member('d:1')], ['https://a']],
  ])(
    'from the member list exclude learners, and never replace TLS with plaintext (initial list: %j)',
    async (urls, members, expected) => {
      const { client, next } = scriptedClient(urls);
      void client.syncEndpoints();
      const call = await next('MemberList');
      await call.reply({ members });
      expect([call.requests, client.endpoints]).toEqual([[{ linearizable: true }], expected]);
    },
  );

  it('are fetched every syncIntervalMs, even after a failed fetch', async () => {
    const { runtime, next } = scriptedClient();
    await using client = connectWith('a:1, b:1', { syncIntervalMs: 100 }, runtime);
    await (await next('MemberList', 100)).end(errors.permissionDenied);
    expect(client.endpoints).toEqual(['a:1', 'b:1']);
    const call = await next('MemberList', 100);
    expect(call).toMatchObject({ atMs: 200, metadata: { 'etcd-node-background': 'true' } });
    await call.reply({ members: [member('c:1')] });
    expect(client.endpoints).toEqual(['c:1']);
  });
});

it('a slow dial does not replace the connection of a faster one', async () => {
  const { client, connection, dials, next, wait, openUrls } = scriptedClient();
  dials.set('a:1', () => connection.pause(5000));
  outcomeOf(client.get('k'));
  await wait(1);
  dials.clear();
  expect(await next('Range', 6000)).toMatchObject({ atMs: 2025, isCancelled: false });
  expect(openUrls()).toEqual(['a:1']);
});
