/** `import { test } from 'etcd-node/jest'`: Jest's `test`, with a new etcd for each test. */

import { ValueError } from './config/go-text.ts';
import { type EtcdTest, testWith } from './kit/embed/fixture.ts';

type Register = (name: string, run: () => Promise<void>, timeout?: number) => void;

interface JestGlobals {
  readonly test?: Register & { readonly skip: Register; readonly only: Register };
  readonly afterAll?: (fn: () => Promise<void>) => void;
}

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
export const test: EtcdTest = testWith((name, run, { skip, only, timeout }, cleanUp) => {
  const { test: base, afterAll } = globalThis as JestGlobals;
  if (base === undefined) {
    throw new ValueError("etcd-node/jest needs Jest's globals: run this file with Jest");
  }
  if (skip) return base.skip(name, run);
  (only ? base.only : base)(name, run, timeout);
  afterAll?.(cleanUp);
});
