/** `import { test } from 'etcd-node/vitest'`: an etcd for each test that asks for one. */

import { test as base, beforeEach } from 'vitest';
import { checkNode } from './base/supported-node.ts';
import type {
  ClusterFixture,
  ClusterFixtureOptions,
  Fixture,
  FixtureOptions,
} from './kit/embed/fixture.ts';
import {
  checkVersion,
  clusterKit,
  memberKit,
  provide,
  startLogged,
  startLoggedCluster,
  vitestHooks,
  vitestTest,
} from './kit/embed/runners/vitest.ts';

checkNode();
checkVersion(base);

/** The fixtures of Vitest's `test`. */
interface VitestFixture extends Fixture {
  /**
   * The member's options for all tests of a file or a suite. Empty by default. Set them with
   * `test.override({ etcdOptions: { time: 'manual' } })`.
   */
  readonly etcdOptions: FixtureOptions;
}

/** The fixtures of Vitest's `clusterTest`. */
interface VitestClusterFixture extends ClusterFixture {
  /**
   * The cluster's options for all tests of a file or a suite. Empty by default. Set them with
   * `clusterTest.override({ etcdOptions: { size: 5 } })`.
   */
  readonly etcdOptions: ClusterFixtureOptions;
}

/**
 * Vitest's `test`, with the fixtures `etcd` and `client`. Each test that uses one gets a new
 * member, whose logs are printed if the test fails. The member's options follow the test's name,
 * beside Vitest's own. They add to the fixture `etcdOptions`, which is empty by default. Before
 * Vitest 4.1, only that fixture can set them.
 *
 * @example
 * ```ts
 * import { test } from 'etcd-node/vitest';
 * import { expect } from 'vitest';
 *
 * test('stores a key', async ({ etcd, client }) => {
 *   await client.put('a', '1');
 *   expect(await etcd.dump()).toEqual({ a: '1' });
 * });
 * ```
 */
export const test = vitestTest<VitestFixture, FixtureOptions>(
  base,
  {
    etcdOptions: {},
    etcd: ({ etcdOptions, onTestFailed, task }, use) =>
      provide(startLogged, etcdOptions, { onTestFailed, task }, use),
    client: ({ etcd }, use) => use(etcd.client),
  },
  (body) =>
    (row, { etcd, client }) =>
      body(row, { etcd, client }),
);

// Clusters have their own test function, because the `client` of `test` connects to the single
// member. Also, if `test` defined `cluster`, Vitest would refuse a user's own fixture of that name
// with a wider scope.
/**
 * Like `test`, with the fixtures `cluster` and `client`. Each test that uses one gets a new
 * cluster, which has three members unless the option `size` is set.
 *
 * @example
 * ```ts
 * import { clusterTest } from 'etcd-node/vitest';
 *
 * clusterTest('elects another leader', { timeout: 60_000 }, async ({ cluster, client }) => {
 *   await cluster.crash((await cluster.leader()).name);
 *   await cluster.leader();
 *   await client.put('a', '1');
 * });
 * ```
 */
export const clusterTest = vitestTest<VitestClusterFixture, ClusterFixtureOptions>(
  base,
  {
    etcdOptions: {},
    cluster: ({ etcdOptions, onTestFailed, task }, use) =>
      provide(startLoggedCluster, etcdOptions, { onTestFailed, task }, use),
    client: ({ cluster }, use) => use(cluster.client),
  },
  (body) =>
    (row, { cluster, client }) =>
      body(row, { cluster, client }),
);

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
 * import { it } from 'vitest';
 * import { useEtcd } from 'etcd-node/vitest';
 *
 * const kit = useEtcd();
 * it('stores a key', async () => {
 *   await kit.client.put('a', '1');
 * });
 * ```
 */
export function useEtcd(options: FixtureOptions = {}): Fixture {
  return memberKit(vitestHooks(beforeEach), options);
}

/** Like `useEtcd`, with a new cluster for each test. It has three members unless `size` is set. */
export function useCluster(options: ClusterFixtureOptions = {}): ClusterFixture {
  return clusterKit(vitestHooks(beforeEach), options);
}
