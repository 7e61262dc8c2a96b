import { createRequire } from 'node:module';
import { expect, it } from 'vitest';
import { Dispatcher } from './dispatcher.ts';
import { KIT, type Reference } from './operations.ts';

/** A thread runs the built package. */
const built: typeof import('../../../index.ts') = createRequire(import.meta.url)(
  '../../../../dist/index.js',
);

it('a remote caller can run only the declared operations, and none on a closed member', async () => {
  const dispatcher = new Dispatcher();
  const { target } = (await dispatcher.call(KIT.target, 'startEtcd', [])) as Reference;
  for (const name of ['closeClient', 'constructor']) {
    await expect(dispatcher.call(target, name, [])).rejects.toThrow(`has no operation ${name}`);
  }
  await dispatcher.call(target, 'close', []);
  await expect(dispatcher.call(target, 'dump', [])).rejects.toThrow('this etcd is closed');
});

it('objects from startEtcdInThread expose only their documented properties', async () => {
  await using etcd = await built.startEtcdInThread({ unhitFaults: 'ignore' });
  const namesOf = (object: object): string => Object.keys(object).sort().join(' ');
  expect([etcd, await etcd.link(), await etcd.fail()].map(namesOf)).toEqual([
    'advance caFile callLog calls checkpoint client clientUrls close connectOptions crash diff ' +
      'disturbDisk dump expireLeases fail fork heal history hold link orderSeed pause program reset restart rewind ' +
      'serverLog stop waitForCall',
    'blackHole callLog calls client clientUrls close cut delay expireLeases fail heal hold name ' +
      'silenceConnections waitForCall',
    'clear hits optional',
  ]);
});

it("a call to a member in a thread omits extra arguments, such as a test hook's context", async () => {
  await using etcd = await built.startEtcdInThread({ seed: { a: '1' } });
  expect(await Reflect.apply(etcd.dump, undefined, [() => undefined])).toEqual({ a: '1' });
});
