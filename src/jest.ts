/** `import { test } from 'etcd-node/jest'`: Jest's `test`, with a new etcd for each test. */

import type { ClusterFixture, ClusterFixtureOptions } from './kit/embed/fixture.ts';
import { jestTest } from './kit/embed/runners/jest.ts';
import { clusterFixtures, memberFixtures } from './kit/embed/runners/test-run.ts';
import type { JestTest } from './kit/embed/runners/types.ts';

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
 * const options = { behaveAs: '3.7', time: 'manual' } as const;
 * clusterTest('elects another leader', options, async ({ cluster, client }) => {
 *   await cluster.crash((await cluster.leader()).name);
 *   await cluster.leader();
 *   await client.put('a', '1');
 * });
 * ```
 */
export const clusterTest: JestTest<ClusterFixture, ClusterFixtureOptions> =
  jestTest(clusterFixtures);
