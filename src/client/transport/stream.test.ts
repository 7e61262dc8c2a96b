// A streaming call delivers each response once, and ends without an error only if it is complete.
import { expect, it } from 'vitest';
import { EOF, outcomeOf, scriptedClient } from '../../../test/support/scripted-client.ts';
import { errors } from '../../base/errors.ts';

const BLOB = { blob: Buffer.of(1) };

it('a streaming call retries with a fresh token, but only before the first response', async () => {
  const { client, next } = scriptedClient(['a:1'], { username: 'u' });
  const chunks = client.maintenance.snapshot();
  const first = chunks.next();
  const open = async (ms: number) => {
    await (await next('Authenticate', ms)).reply({ token: `t${ms}` });
    return next('Snapshot');
  };
  await (await open(0)).end(EOF);
  await (await open(25)).end(EOF);
  const call = await open(50);
  expect([call.metadata, call.isHalfClosed]).toEqual([{ token: 't50' }, true]);
  await call.send(BLOB);
  await call.end(EOF);
  expect([...((await first).value ?? [])]).toEqual([1]);
  await expect(chunks.next()).rejects.toMatchObject({
    text: 'EOF',
    method: 'Maintenance/Snapshot',
  });
});

it.each([
  ['its requests cannot be read twice', [{}].values(), EOF, 1000],
  ['the error is final', [{}], errors.permissionDenied, 1000],
  ['no time is left', [{}], EOF, 25],
])('a streaming call does not retry if %s', async (_, requests, error, timeoutMs) => {
  const { client, next } = scriptedClient();
  const first = outcomeOf(client.rpc.snapshot(requests, { timeoutMs }).next());
  await (await next('Snapshot')).end(error);
  expect(first.error).toMatchObject({ method: 'Maintenance/Snapshot' });
});

it('a streaming call fails over from a failed or removed endpoint only before the first response', async () => {
  const { client, calls, next, wait, openUrls } = scriptedClient(['a:1', 'b:1']);
  const chunks = client.maintenance.snapshot();
  void chunks.next();
  await (await next('Snapshot')).end(EOF);
  expect((await next('Snapshot', 25)).url).toBe('b:1');
  client.setEndpoints(['c:1', 'd:1']);
  const call = await next('Snapshot', 50);
  await call.send(BLOB);
  await wait(60_000);
  client.setEndpoints(['d:1']);
  await call.end();
  expect([(await chunks.next()).done, calls, openUrls()]).toEqual([true, [], []]);
});

it('a response stream pauses for a slow reader, and is cancelled when the reader stops iterating', async () => {
  const { client, next, wait } = scriptedClient();
  const chunks = client.maintenance.snapshot();
  void chunks.next();
  const call = await next('Snapshot');
  await call.send(BLOB);
  expect(call.isPaused).toBe(false);
  await call.send(BLOB, BLOB);
  expect(call.isPaused).toBe(true);
  for (let i = 0; i < 3; i++) void chunks.next();
  await wait(0);
  expect(call.isPaused).toBe(false);
  await call.send(BLOB);
  await chunks.return();
  expect(call.isCancelled).toBe(true);
});

it('an explicit timeout covers the whole duration of a stream', async () => {
  const { client, next, wait } = scriptedClient();
  const chunks = client.maintenance.snapshot({ timeoutMs: 100 });
  void chunks.next();
  const call = await next('Snapshot');
  await call.send(BLOB);
  await call.send(BLOB);
  await wait(100);
  await expect(chunks.next()).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
});

it.each([
  ['leaseKeepAlives', 'LeaseKeepAlive', true],
  ['watch', 'Watch', false],
] as const)(
  'the client does not half-close a %s stream while responses are outstanding',
  async (method, name, closes) => {
    const { client, next } = scriptedClient();
    void client.rpc[method]([{}, {}]).next();
    const call = await next(name);
    await call.send({});
    expect(call.isHalfClosed).toBe(false);
    await call.send({});
    expect(call.isHalfClosed).toBe(closes);
  },
);

it.each(['reads on', 'leaves later', 'has left'])(
  'a streaming call reports an error from the request iterator once if the reader %s',
  async (how) => {
    const { client, connection, callbackErrors, next, wait } = scriptedClient();
    const error = new Error('no more');
    async function* requests() {
      yield {};
      await connection.pause(10);
      throw error;
    }
    const responses = client.rpc.leaseKeepAlives(requests());
    void responses.next();
    await (await next('LeaseKeepAlive')).send({});
    if (how === 'has left') await responses.return();
    await wait(10);
    if (how === 'reads on') await expect(responses.next()).rejects.toBe(error);
    await responses.return();
    expect(callbackErrors).toEqual(how === 'reads on' ? [] : [error]);
  },
);

it('a streaming call closes its request iterator once the stream has ended', async () => {
  const { client, connection, next, wait } = scriptedClient();
  let isReleased = false;
  async function* requests() {
    try {
      for (;;) yield await connection.pause(10).then(() => ({}));
    } finally {
      isReleased = true;
    }
  }
  void client.rpc.leaseKeepAlives(requests()).next();
  const call = await next('LeaseKeepAlive', 10);
  await call.end();
  await wait(20);
  expect([call.requests.length, isReleased]).toEqual([1, true]);
});
