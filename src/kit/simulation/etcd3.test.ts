import { once } from 'node:events';
import * as etcd3 from 'etcd3';
import { expect, it } from 'vitest';
import { failureOf, QUIET } from '../../../test/cluster/sim/quiet.ts';
import { startEtcd } from '../embed/member.ts';
import type { SimulationOptions, SimulationWorker } from './options.ts';
import { simulate } from './simulate.ts';

const { Etcd3 } = etcd3;
const hosts = 'etcd.invalid:2379';
const nameOf = (error: Error): string => error.constructor.name;

function run(worker: SimulationWorker, options: Partial<SimulationOptions> = {}) {
  return simulate({ ...QUIET, etcd3, duration: '20s', workers: [worker], ...options });
}

async function story(url: string): Promise<unknown[]> {
  const client = new Etcd3({ hosts: url });
  const seen: unknown[] = [];
  const watcher = await client.watch().prefix('a').create();
  const [[event]] = await Promise.all([once(watcher, 'put'), client.put('a').value('1')]);
  await watcher.cancel();
  const lease = client.lease(600);
  await lease.put('leased').value('x');
  seen.push(event, (await lease.keepaliveOnce()).TTL, await client.getAll().strings());
  await lease.revoke();
  const lock = () => client.lock('lock').ttl(600);
  seen.push(await lock().do(() => lock().acquire().catch(nameOf)));
  await client.stm().transact(async (tx) => tx.put('b').value(`${await tx.get('a')}+`));
  seen.push(await client.put('c').lease('7').exec().catch(nameOf));
  seen.push(await client.get('a').revision(99).exec().catch(String));
  await (await client.user('root').create('secret')).addRole('root');
  await client.auth.authEnable();
  for (const password of ['secret', 'wrong']) {
    const user = new Etcd3({ hosts: url, auth: { username: 'root', password } });
    seen.push(await user.getAll().strings().catch(nameOf));
    user.close();
  }
  client.close();
  return [...seen, await client.get('a').exec().catch(nameOf)];
}

it('the etcd3 library behaves the same in a simulation as over real gRPC', async () => {
  await using etcd = await startEtcd();
  const expected = await story(etcd.clientUrls.join());
  expect(expected).toContainEqual({ a: '1', b: '1+' });
  const { timeline } = await run(async () => expect(await story(hosts)).toEqual(expected));
  expect(timeline.join()).toContain('w1 Put at m1 finished');
});

it("etcd3's hosts option selects among the simulated members", async () => {
  const worker = async () => {
    const client = new Etcd3({ hosts: ['https://a.invalid', 'https://b.invalid'] });
    for (let i = 0; i < 20; i++) await client.get('a');
  };
  const { timeline } = await run(worker, { members: 3 });
  expect(new Set(timeline.join().match(/(?<=Range at )m\d/g))).toEqual(new Set(['m1', 'm2']));
});

it("the etcd3 library's retry applies a put twice when the response is lost", async () => {
  const worker: SimulationWorker = async ({ client }) => {
    await new Etcd3({ hosts }).put('a').value('1');
    expect((await client.find('a'))?.version).toBe(2);
  };
  await run(worker, { faults: [{ at: 0, kind: 'connection-reset', target: 'w1', on: 'Put' }] });
});

it("etcd3's call deadlines expire in simulated time", async () => {
  const worker: SimulationWorker = async ({ clock }) => {
    await clock.sleep('1s');
    const deadline = Date.now() + 2000;
    const read = new Etcd3({ hosts }).get('a').options({ deadline }).exec();
    await expect(read).rejects.toBeInstanceOf(etcd3.GRPCDeadlineExceededError);
    expect(Math.abs(Date.now() - deadline)).toBeLessThan(50);
  };
  await run(worker, { faults: [{ at: 0, kind: 'worker-partition', target: 'w1' }] });
});

it('an etcd3 watch reconnects after its simulated member crashes', async () => {
  const worker: SimulationWorker = async ({ client }) => {
    const watcher = await new Etcd3({ hosts }).watch().key('a').create();
    await once(watcher, 'disconnected');
    await once(watcher, 'connected');
    const [[event]] = await Promise.all([once(watcher, 'put'), client.put('a', '1')]);
    expect(String(event.value)).toBe('1');
  };
  await run(worker, { faults: [{ at: '1s', kind: 'member-crash', target: 'm1', duration: '1s' }] });
});

it('fail() fails the simulation even if the etcd3 library swallows the exception', async () => {
  const onElected =
    (handle: SimulationWorker): SimulationWorker =>
    (context) => {
      const campaign = new Etcd3({ hosts }).election('e').campaign('me');
      campaign.on('error', () => {}).on('elected', () => handle(context));
    };
  await run(onElected(() => expect.unreachable()));
  const error = await failureOf({ etcd3, workers: [onElected(({ fail }) => fail('two leaders'))] });
  expect(error.message).toContain('seed 1: w1 failed: two leaders');
  expect((error.cause as Error).stack?.split('\n')[1]).toContain('etcd3.test.ts');
});

it.each([
  [{ etcd3: true }, "import * as etcd3 from 'etcd3'"],
  [{ etcd3: Etcd3 }, "import * as etcd3 from 'etcd3'"],
  [{ etcd3: { Etcd3: class {} } }, 'in version 1.1'],
  [{ simulateGlobals: false }, 'must be true with the option etcd3'],
])('simulate() refuses the invalid etcd3 configuration %o', async (options, text) => {
  await expect(run(() => {}, options as never)).rejects.toThrow(text);
});
