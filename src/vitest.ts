/** `import { test } from 'etcd-node/vitest'`: an etcd for each test that asks for one. */

import { test as base, type TestContext } from 'vitest';
import type { EtcdCluster } from './kit/embed/cluster.ts';
import {
  type ClusterFixture,
  type ClusterFixtureOptions,
  type Fixture,
  type FixtureOptions,
  type Started,
  startLogged,
  startLoggedCluster,
} from './kit/embed/fixture.ts';
import type { Etcd } from './kit/embed/member.ts';

interface Context extends Fixture {
  /** For all tests of a file or a suite: `test.override({ etcdOptions: { time: 'manual' } })`. */
  readonly etcdOptions: FixtureOptions;
}

interface ClusterContext extends ClusterFixture {
  /** For all tests of a file or a suite: `clusterTest.override({ etcdOptions: { size: 5 } })`. */
  readonly etcdOptions: ClusterFixtureOptions;
}

/**
 * Vitest's `test`, with the fixtures `etcd` and `client`. Each test that uses one gets a new
 * member, whose logs are printed if the test fails. To pass options to the member, override the
 * fixture `etcdOptions`, which is empty by default. Its option `unhitFaults` says what happens if a
 * fault was never hit: `warn` (the default), `fail` or `ignore`.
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
export const test = base.extend<Context>({
  etcdOptions: {},
  etcd: async ({ etcdOptions, onTestFailed, task }, use) =>
    provide(await startLogged(etcdOptions), { onTestFailed, task }, use),
  client: ({ etcd }, use) => use(etcd.client),
});

// `cluster` is not a fixture of `test`, whose `client` would then belong to another store. Vitest
// would also refuse a project's own fixture of that name, if it has a wider scope.
/**
 * Like `test`, with the fixtures `cluster` and `client`. Each test that uses one gets a new
 * cluster, which has three members unless `etcdOptions` has a `size`.
 *
 * @example
 * ```ts
 * import { clusterTest } from 'etcd-node/vitest';
 *
 * clusterTest('elects another leader', async ({ cluster, client }) => {
 *   await cluster.crash((await cluster.leader()).name);
 *   await cluster.leader();
 *   await client.put('a', '1');
 * });
 * ```
 */
export const clusterTest = base.extend<ClusterContext>({
  etcdOptions: {},
  cluster: async ({ etcdOptions, onTestFailed, task }, use) =>
    provide(await startLoggedCluster(etcdOptions), { onTestFailed, task }, use),
  client: ({ cluster }, use) => use(cluster.client),
});

/** Runs one test with its member or cluster, reports on it, and closes it. */
async function provide<Server extends Etcd | EtcdCluster>(
  { etcd, logs, checkFaults }: Started<Server>,
  { onTestFailed, task }: Pick<TestContext, 'onTestFailed' | 'task'>,
  use: (server: Server) => Promise<void>,
): Promise<void> {
  // Vitest reports a failure after the teardown, which would fill the end of the logs.
  let atEnd: string | undefined;
  onTestFailed(() => void process.stderr.write(atEnd ?? logs()));
  await use(etcd);
  atEnd = logs();
  try {
    if (task.result?.state === 'pass') checkFaults(task.name);
  } finally {
    await etcd.close();
  }
}
