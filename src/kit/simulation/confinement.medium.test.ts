import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { createRequire } from 'node:module';
import { promisify } from 'node:util';
import * as etcd3 from 'etcd3';
import { afterEach, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { failureOf, QUIET } from '../../../test/cluster/sim/quiet.ts';
import { gatewayPut } from '../../../test/support/post.ts';
import { connect } from '../../client/client.ts';
import { type Etcd, startEtcd } from '../embed/member.ts';
import { simulate } from './simulate.ts';

const built: typeof import('../../index.ts') = createRequire(import.meta.url)(
  '../../../dist/index.js',
);
const realSleep = promisify(setTimeout);
let real: Etcd;
beforeEach(async () => {
  real = await startEtcd();
});
afterEach(() => real.close());

type Put = (key: string) => Promise<unknown>;

function putWith(open: typeof connect): Put {
  const client = open(real.clientUrls);
  onTestFinished(() => client.close());
  return (key) => client.put(key, '');
}

function putWithEtcd3(): Put {
  const client = new etcd3.Etcd3({ hosts: real.clientUrls });
  onTestFinished(() => client.close());
  return (key) => client.put(key).value('').exec();
}

function putWithHttp(): Put {
  const agent = new Agent({ keepAlive: true });
  onTestFinished(() => agent.destroy());
  return async (key) => {
    const call = request(`${real.clientUrls[0]}/v3/kv/put`, { method: 'POST', agent });
    const [response] = await once(call.end(JSON.stringify({ key: btoa(key) })), 'response');
    await once(response.resume(), 'end');
  };
}

async function expectNoLeak(): Promise<void> {
  expect(await real.client.get('leak')).toBeNull();
}

describe.each([true, false])('with simulateGlobals set to %s,', (simulateGlobals) => {
  describe.each(['connected', 'not yet connected'])('a real client that is %s', (state) => {
    it.each<[string, () => Put, string]>([
      ['this package', () => putWith(connect), 'a call of a real client'],
      ['another copy of it', () => putWith(built.connect), 'a call of a real client'],
      ['etcd3', putWithEtcd3, 'is not simulated'],
      ['node:http', putWithHttp, 'is not simulated'],
      ['fetch', () => (key) => gatewayPut(real, key), 'fetch()'],
    ])(
      'fails the simulation and sends no request if a worker uses it (client: %s)',
      async (_, open, text) => {
        const put = open();
        if (state === 'connected') await put('warm');
        const workers = [() => put('leak').then(String, String)];
        const error = await failureOf({ simulateGlobals, workers });
        expect(error.message).toContain(text);
        expect(error.isNondeterministic).toBe(true);
        await expectNoLeak();
      },
    );
  });

  it.each([true, false])(
    'a worker that resumes after the simulation cannot write to a real server (uses a timer: %s)',
    async (hasTimer) => {
      let release = () => {};
      const released = new Promise<void>((resolve) => {
        release = resolve;
      });
      const put = putWith(connect);
      const outcomes: Promise<string>[] = [];
      const late = () => Promise.all([hasTimer && realSleep(1), released]).then(() => put('leak'));
      await failureOf({
        simulateGlobals,
        workers: [
          () => {
            outcomes.push(late().then(String, String));
            return outcomes.at(-1);
          },
        ],
      });
      release();
      const refused = expect.stringContaining('nothing was sent');
      expect(await Promise.all(outcomes)).toEqual([refused, refused]);
      await expectNoLeak();
    },
  );
});

it('code outside the simulation cannot write to a real server when a worker wakes it', async () => {
  let enqueue = (_key: string) => {};
  const queue = new Promise<string>((resolve) => {
    enqueue = resolve;
  });
  const consumer = queue.then(putWith(connect)).catch(String);
  await failureOf({ workers: [() => enqueue('leak')] });
  expect(await consumer).toContain('nothing was sent');
  await expectNoLeak();
});

it('a simulated worker cannot open a watch with a real client', async () => {
  const { client } = real;
  const error = await failureOf({ workers: [() => client.watch('a')] });
  expect(error.message).toContain('a call of a real client');
});

it('an etcd3 client created outside the simulation is refused in a worker, and works afterwards', async () => {
  const put = putWithEtcd3();
  const error = await failureOf({ etcd3, workers: [() => put('leak')] });
  expect(error.message).toContain('call new Etcd3() or load its module in the worker');
  await put('afterwards');
  await expectNoLeak();
});

it('code outside a simulation can use real clients while the simulation runs', async () => {
  const stop = new AbortController();
  const options = { ...QUIET, etcd3, seeds: 1e9, signal: stop.signal, workers: [() => {}] };
  const outcome = simulate(options).catch(String);
  await Promise.all([putWith(connect)('a'), putWithEtcd3()('b'), putWithHttp()('c')]);
  stop.abort('enough');
  expect(await outcome).toBe('enough');
  expect(await real.dump()).toEqual({ a: '', b: '', c: '' });
});
