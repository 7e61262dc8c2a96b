/** `import { test } from 'etcd-node/jest'`: Jest's `test`, with a new etcd for each test. */

import { ValueError } from './config/go-text.ts';
import {
  type ClusterFixture,
  type ClusterFixtureOptions,
  clusterTestWith,
  type EtcdTest,
  type Register,
  testWith,
} from './kit/embed/fixture.ts';

type JestTest = (name: string, run: () => Promise<void>, timeout?: number) => void;

interface JestGlobals {
  readonly test?: JestTest & { readonly skip: JestTest; readonly only: JestTest };
  readonly afterAll?: (fn: () => Promise<void>) => void;
}

const register: Register = (name, run, { skip, only, timeout }, cleanUp) => {
  const { test: base, afterAll } = globalThis as JestGlobals;
  if (base === undefined) {
    throw new ValueError("etcd-node/jest needs Jest's globals: run this file with Jest");
  }
  if (skip) return base.skip(name, run);
  (only ? base.only : base)(name, run, timeout);
  afterAll?.(cleanUp);
};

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
export const test: EtcdTest = testWith(register);

/**
 * Like `test`, with a new cluster for each test. It has three members unless the option `size` is set.
 *
 * @throws `ValueError` if Jest's globals are missing.
 * @example
 * ```ts
 * import { clusterTest } from 'etcd-node/jest';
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
