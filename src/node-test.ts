/** `import { test } from 'etcd-node/node-test'`: `node:test`, with a new etcd for each test. */

import { test as register } from 'node:test';
import { type EtcdTest, testWith } from './kit/embed/fixture.ts';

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
export const test: EtcdTest = testWith((name, run, options, cleanUp) => {
  void register(name, options, (context) => {
    context.after(cleanUp);
    return run();
  });
});
