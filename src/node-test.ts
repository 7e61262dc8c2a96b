/** `import { test } from 'etcd-node/node-test'`: `node:test`, with a new etcd for each test. */

import { checkNode } from './base/supported-node.ts';
import type {
  ClusterFixture,
  ClusterFixtureOptions,
  Fixture,
  FixtureOptions,
} from './kit/embed/fixture.ts';
import { nodeHooks, nodeTest } from './kit/embed/runners/node-test.ts';
import { clusterKit, memberKit } from './kit/embed/runners/suite.ts';
import { clusterFixtures, memberFixtures } from './kit/embed/runners/test-run.ts';
import type { NodeTest } from './kit/embed/runners/types.ts';

checkNode();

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
export const test: NodeTest = nodeTest(memberFixtures);

/**
 * Like `test`, with a new cluster for each test. It has three members unless the option `size` is set.
 *
 * @example
 * ```ts
 * import { clusterTest } from 'etcd-node/node-test';
 *
 * clusterTest('elects another leader', { timeout: 60_000 }, async ({ cluster, client }) => {
 *   await cluster.crash((await cluster.leader()).name);
 *   await cluster.leader();
 *   await client.put('a', '1');
 * });
 * ```
 */
export const clusterTest: NodeTest<ClusterFixture, ClusterFixtureOptions> =
  nodeTest(clusterFixtures);

/**
 * Gives each test of the enclosing file or suite a new member, by registering the runner's own
 * hooks. Call it before the hooks that use etcd. A fault that was never hit fails its test, and a
 * failed test prints etcd's logs. Concurrent tests are refused.
 *
 * The result's properties throw a `ValueError` outside a test and its `beforeEach` and `afterEach`
 * hooks.
 *
 * @example
 * ```ts
 * import { it } from 'node:test';
 * import { useEtcd } from 'etcd-node/node-test';
 *
 * const kit = useEtcd();
 * it('stores a key', async () => {
 *   await kit.client.put('a', '1');
 * });
 * ```
 */
export function useEtcd(options: FixtureOptions = {}): Fixture {
  return memberKit(nodeHooks, options);
}

/** Like `useEtcd`, with a new cluster for each test. It has three members unless `size` is set. */
export function useCluster(options: ClusterFixtureOptions = {}): ClusterFixture {
  return clusterKit(nodeHooks, options);
}
