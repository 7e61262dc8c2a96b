/** `import { test } from 'etcd-node/node-test'`: `node:test`, with a new etcd for each test. */

import { test as base } from 'node:test';
import {
  type ClusterFixture,
  type ClusterFixtureOptions,
  clusterTestWith,
  type EtcdTest,
  type Register,
  testWith,
} from './kit/embed/fixture.ts';

const register: Register = (name, run, options, cleanUp) => {
  void base(name, options, (context) => {
    context.after(cleanUp);
    return run();
  });
};

/**
 * The `test` of `node:test`, with a new member for each test.
 *
 * @example
 * ```ts
 * import assert from 'node:assert/strict';
 * import { test } from 'etcd-node/node-test';
 *
 * test('reads the seed', { seed: { a: '1' } }, async ({ client }) => {
 *   assert.equal(await client.get('a'), '1');
 * });
 * ```
 */
export const test: EtcdTest = testWith(register);

/**
 * Like `test`, with a new cluster for each test. It has three members unless the option `size` is set.
 *
 * @example
 * ```ts
 * import { clusterTest } from 'etcd-node/node-test';
 *
 * clusterTest('elects another leader', { behaveAs: '3.7' }, async ({ cluster, client }) => {
 *   await cluster.crash((await cluster.leader()).name);
 *   await cluster.leader();
 *   await client.put('a', '1');
 * });
 * ```
 */
export const clusterTest: EtcdTest<ClusterFixture, ClusterFixtureOptions> =
  clusterTestWith(register);
