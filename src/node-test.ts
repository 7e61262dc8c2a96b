/** `import { test } from 'etcd-node/node-test'`: `node:test`, with a new etcd for each test. */

import type { ClusterFixture, ClusterFixtureOptions } from './kit/embed/fixture.ts';
import { nodeTest } from './kit/embed/runners/node-test.ts';
import { clusterFixtures, memberFixtures } from './kit/embed/runners/test-run.ts';
import type { NodeTest } from './kit/embed/runners/types.ts';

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
 * const options = { behaveAs: '3.7', time: 'manual' } as const;
 * clusterTest('elects another leader', options, async ({ cluster, client }) => {
 *   await cluster.crash((await cluster.leader()).name);
 *   await cluster.leader();
 *   await client.put('a', '1');
 * });
 * ```
 */
export const clusterTest: NodeTest<ClusterFixture, ClusterFixtureOptions> =
  nodeTest(clusterFixtures);
