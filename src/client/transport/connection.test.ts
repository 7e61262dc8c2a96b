// Which calls the client repeats, and what it says about a write that failed.
import { getEventListeners } from 'node:events';
import { describe, expect, it, vi } from 'vitest';
import { EOF, outcomeOf, scriptedClient } from '../../../test/support/scripted-client.ts';
import { errors } from '../../base/errors.ts';
import type { EtcdClient } from '../client.ts';
import { ClientError, type CodeName } from '../errors.ts';
import { op } from '../kv/txn.ts';
import { unaryMethods } from '../rpc.ts';

const status = (code: CodeName, text = 'text') => new ClientError({ code, text });
const REFUSED = new ClientError({ code: 'UNAVAILABLE', text: 'refused', isUnsent: true });
const LOGIN = { username: 'u', password: 'p' };
const TRANSIENT = [
  EOF,
  errors.leaderChanged,
  ...[
    'stream terminated by RST_STREAM with error code: 2',
    'raft: stopped',
    'raft proposal dropped',
    'not a primary lessor',
    'context canceled',
    'grpc: the client connection is closing',
    'Call cancelled',
    'etcdserver: no leader',
  ].map((text) => status('UNKNOWN', text)),
];
const FINAL = [
  status('INTERNAL'),
  status('DEADLINE_EXCEEDED'),
  status('UNKNOWN', 'context deadline exceeded'),
];

describe('a write', () => {
  it.each([...TRANSIENT, ...FINAL])(
    'reports an unknown outcome after the error $message',
    async (error) => {
      const { client, next } = scriptedClient(['a:1', 'b:1']);
      const put = outcomeOf(client.put('k', 'v'));
      await (await next('Put')).end(error);
      expect(put.error).toMatchObject({
        method: 'KV/Put',
        isOutcomeUnknown: true,
        isUnsent: false,
      });
      expect(client.endpoints).toEqual(['b:1', 'a:1']);
    },
  );

  it.each([errors.noSpace, errors.invalidAuthToken, status('UNKNOWN')])(
    'reports a definite failure after the error $message',
    async (error) => {
      const { client, next } = scriptedClient(['a:1', 'b:1']);
      const put = outcomeOf(client.put('k', 'v'));
      await (await next('Put')).end(error);
      expect(put.error).toMatchObject({ isOutcomeUnknown: false, isUnsent: false });
      expect(client.endpoints).toEqual(['a:1', 'b:1']);
    },
  );

  it.each<[string, (client: EtcdClient) => Promise<unknown>]>([
    ['Txn', (client) => client.txn().do(op.get('k'), op.put('k', 'v')).commit()],
    ['Txn', (client) => client.txn().do(op.get('k')).else(op.delete('k')).commit()],
    ['Txn', (client) => client.namespace('n').txn().do(op.delete('k')).commit()],
    ['Put', (client) => client.namespace('n').putJson('k', 1)],
    ['DeleteRange', (client) => client.delete('k')],
  ])('is not retried if the connection drops during its %s request', async (name, write) => {
    const { client, calls, next, wait } = scriptedClient();
    const written = outcomeOf(write(client));
    await (await next(name)).end(EOF);
    await wait(20_000);
    expect([written.error, calls]).toMatchObject([{ isOutcomeUnknown: true }, []]);
  });

  it.each([REFUSED, errors.notSupportedForLearner])(
    'is retried at the next endpoint after the error $message',
    async (error) => {
      const { client, next } = scriptedClient(['a:1', 'b:1']);
      const put = outcomeOf(client.put('k', 'v'));
      await (await next('Put')).end(error);
      const retry = await next('Put', 25);
      await retry.reply();
      expect([retry.url, put.value]).toEqual(['b:1', { revision: 5, previous: null }]);
    },
  );

  it('does not fail over if the caller chose a learner as its endpoint', async () => {
    const { client, next } = scriptedClient(['a:1', 'b:1']);
    const put = outcomeOf(client.put('k', 'v', { endpoint: 'b:1' }));
    await (await next('Put')).end(errors.notSupportedForLearner);
    expect(put.error).toMatchObject({ text: errors.notSupportedForLearner.message });
    expect(client.endpoints).toEqual(['a:1', 'b:1']);
  });

  it.each([REFUSED, errors.noSpace])(
    'keeps the unknown outcome of its first attempt if the retry fails with $message',
    async (error) => {
      const { client, next } = scriptedClient();
      const put = outcomeOf(client.put('k', 'v', { repeatable: true, timeoutMs: 75 }));
      await (await next('Put')).end(EOF);
      await (await next('Put', 25)).end(error);
      expect(put.error).toMatchObject({ isOutcomeUnknown: true, isUnsent: false });
    },
  );

  it('is cancelled at its timeout, and not sent if no time is left', async () => {
    const { client, calls, next, wait } = scriptedClient();
    const put = outcomeOf(client.put('k', 'v'));
    const call = await next('Put', 9999);
    expect(put).toStrictEqual({});
    const late = outcomeOf(client.put('k', 'v', { timeoutMs: 0 }));
    await wait(1);
    expect(put.error).toMatchObject({ code: 'DEADLINE_EXCEEDED', isOutcomeUnknown: true });
    expect(late.error).toMatchObject({ isUnsent: true, isOutcomeUnknown: false });
    expect([call.isCancelled, calls]).toEqual([true, []]);
  });

  it('is not sent if it exceeds requestBytesMax', async () => {
    const { client, next } = scriptedClient(['a:1'], { requestBytesMax: 6 });
    await expect(client.put('k', 'vv')).rejects.toMatchObject({
      code: 'RESOURCE_EXHAUSTED',
      text: 'trying to send message larger than max (7 vs. 6)',
      isUnsent: true,
    });
    outcomeOf(client.put('k', 'v'));
    await next('Put');
  });

  it.each([
    ['no response message', []],
    ['more than one response message', [{}, {}]],
  ])(
    'fails with INTERNAL and an unknown outcome if the server sends %s',
    async (text, responses) => {
      const { client, next } = scriptedClient();
      const put = outcomeOf(client.put('k', 'v'));
      const call = await next('Put');
      await call.send(...responses);
      await call.end();
      expect(put.error).toMatchObject({ code: 'INTERNAL', text, isOutcomeUnknown: true });
    },
  );

  it.each([
    [EOF, 1],
    [REFUSED, 0],
    [errors.noSpace, 0],
  ])(
    'calls onUnanswered after an error only if the server may yet apply the write (error: %s)',
    async (error, count) => {
      const { connection, next } = scriptedClient();
      const onUnanswered = vi.fn();
      outcomeOf(connection.call(unaryMethods.put, {}, { onUnanswered }));
      await (await next('Put')).end(error);
      expect(onUnanswered).toHaveBeenCalledTimes(count);
    },
  );
});

describe('a read', () => {
  it.each(TRANSIENT)(
    'is retried after the error $message, even if it is a read-only transaction',
    async (error) => {
      const { client, next } = scriptedClient();
      const read = outcomeOf(client.namespace('n').txn().do(op.get('k')).commit());
      await (await next('Txn')).end(error);
      await (await next('Txn', 25)).reply();
      expect(read.value).toMatchObject({ revision: 5 });
    },
  );

  it.each(FINAL)('fails without a retry after the error $message', async (error) => {
    const { client, next } = scriptedClient();
    const read = outcomeOf(client.get('k'));
    await (await next('Range')).end(error);
    expect(read.error).toMatchObject({ code: error.code, isOutcomeUnknown: false });
  });

  it('backs off exponentially, with up to a fifth of jitter, until its timeout', async () => {
    const { client, runtime, clock, next } = scriptedClient();
    runtime.random.below = (bound) => bound;
    const read = outcomeOf(client.get('k', { timeoutMs: 1500 }));
    for (const ms of [0, 20, 40, 80, 160, 320, 400, 400]) {
      const call = await next('Range', ms);
      expect(call.atMs).toBe(clock.monotonic());
      await call.end(EOF);
    }
    expect(read.error).toMatchObject({ text: 'EOF' });
  });

  it('shares one abort listener with other calls on the same signal, and removes it afterwards', async () => {
    const { client, clock, next } = scriptedClient();
    const stop = new AbortController();
    const reads = [...'abc'].map((key) => outcomeOf(client.get(key, { signal: stop.signal })));
    await (await next('Range')).reply();
    expect(getEventListeners(stop.signal, 'abort')).toHaveLength(1);
    stop.abort('enough');
    expect(await next('Range')).toMatchObject({ isCancelled: true });
    expect(reads).toEqual([{ value: null }, { error: 'enough' }, { error: 'enough' }]);
    expect([getEventListeners(stop.signal, 'abort'), clock.timerCount]).toEqual([[], 0]);
  });

  it("honours a timeout beyond the range of Node's timers", async () => {
    const { client, wait } = scriptedClient();
    const read = outcomeOf(client.get('k', { timeoutMs: 2 ** 32 }));
    await wait(2 ** 32 - 1);
    expect(read).toStrictEqual({});
    await wait(1);
    expect(read.error).toMatchObject({ code: 'DEADLINE_EXCEEDED' });
  });
});

describe('a login', () => {
  it.each([errors.invalidAuthToken, errors.userEmpty, errors.authOldRevision])(
    'is retried at most three times after $message',
    async (error) => {
      const { client, next } = scriptedClient(['a:1'], LOGIN);
      const put = outcomeOf(client.put('k', 'v'));
      for (const token of '1234') {
        await (await next('Authenticate')).reply({ token });
        const call = await next('Put');
        expect(call.metadata).toEqual({ token });
        await call.end(error);
      }
      expect(put.error).toMatchObject({ text: error.message, isOutcomeUnknown: false });
    },
  );

  it('is shared by concurrent calls even if the first times out, and is repeated once per rejected token', async () => {
    const { client, next } = scriptedClient(['a:1'], { username: 'u' });
    const hasty = outcomeOf(client.put('k', 'v', { timeoutMs: 10 }));
    for (const key of 'ab') outcomeOf(client.get(key));
    const login = await next('Authenticate', 100);
    expect(login).toMatchObject({
      requests: [{ name: 'u', password: '' }],
      metadata: { 'etcd-node-background': 'true' },
    });
    expect(hasty.error).toMatchObject({
      method: 'Auth/Authenticate',
      isUnsent: true,
      isOutcomeUnknown: false,
    });
    await login.reply({ token: 'old' });
    const first = await next('Range');
    const second = await next('Range');
    await first.end(errors.invalidAuthToken);
    await (await next('Authenticate')).reply({ token: 'new' });
    await next('Range');
    await second.end(errors.invalidAuthToken);
    expect((await next('Range')).metadata).toEqual({ token: 'new' });
  });

  it('fails over to other endpoints, and lets the call proceed without a token if auth is disabled', async () => {
    const onNeedlessLogin = vi.fn();
    const { client, next } = scriptedClient(['a:1', 'b:1', 'c:1'], { ...LOGIN, onNeedlessLogin });
    outcomeOf(client.put('k', 'v'));
    await (await next('Authenticate')).end(EOF);
    expect(await next('Authenticate', 25)).toMatchObject({ url: 'b:1' });
    client.setEndpoints(['c:1']);
    await (await next('Authenticate', 50)).end(errors.authNotEnabled);
    expect((await next('Put')).metadata).toEqual({});
    expect(onNeedlessLogin).toHaveBeenCalledOnce();
  });

  it('never replaces a token that the caller gave', async () => {
    const { client, next } = scriptedClient(['a:1'], { token: 't' });
    outcomeOf(client.get('k'));
    await (await next('Range')).end(errors.authOldRevision);
    expect((await next('Range')).metadata).toEqual({ token: 't' });
  });

  it('is not sent automatically before an explicit Authenticate call', async () => {
    const { client, next } = scriptedClient(['a:1'], LOGIN);
    outcomeOf(client.rpc.authenticate({ name: 'other' }));
    expect((await next('Authenticate')).requests).toMatchObject([{ name: 'other' }]);
  });
});
