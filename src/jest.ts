/** `import { test } from 'etcd-node/jest'`: Jest's `test`, with a new etcd for each test. */

import { checkNode } from './base/supported-node.ts';
import type {
  ClusterFixture,
  ClusterFixtureOptions,
  Fixture,
  FixtureOptions,
} from './kit/embed/fixture.ts';
import { jestHooks, jestTest } from './kit/embed/runners/jest.ts';
import { clusterKit, memberKit } from './kit/embed/runners/suite.ts';
import { clusterFixtures, memberFixtures } from './kit/embed/runners/test-run.ts';
import type { JestTest } from './kit/embed/runners/types.ts';

checkNode();

/**
 * Jest's `test`, with a new member for each test.
 *
 * @throws `ValueError` if Jest's globals are missing.
 * @example
 * ```ts
 * import { test } from 'etcd-node/jest';
 *
 * test('stores a key', async ({ client }) => {
 *   await client.put('a', '1');
 * });
 * ```
 */
export const test: JestTest = jestTest(memberFixtures);

/**
 * Like `test`, with a new cluster for each test. It has three members unless the option `size` is set.
 *
 * @throws `ValueError` if Jest's globals are missing.
 * @example
 * ```ts
 * import { clusterTest } from 'etcd-node/jest';
 *
 * clusterTest('elects another leader', { timeout: 60_000 }, async ({ cluster, client }) => {
 *   await cluster.crash((await cluster.leader()).name);
 *   await cluster.leader();
 *   await client.put('a', '1');
 * });
 * ```
 */
export const clusterTest: JestTest<ClusterFixture, ClusterFixtureOptions> =
  jestTest(clusterFixtures);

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
 * import { useEtcd } from 'etcd-node/jest';
 *
 * const kit = useEtcd();
 * const storeKey = () => kit.client.put('a', '1'); // Call this in Jest's own `it`.
 * ```
 */
export function useEtcd(options: FixtureOptions = {}): Fixture {
  return memberKit(jestHooks, options);
}

/** Like `useEtcd`, with a new cluster for each test. It has three members unless `size` is set. */
export function useCluster(options: ClusterFixtureOptions = {}): ClusterFixture {
  return clusterKit(jestHooks, options);
}
