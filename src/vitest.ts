/** `import { test } from 'etcd-node/vitest'`: an etcd for each test that asks for one. */

import { test as base } from 'vitest';
import { type Fixture, startLogged } from './kit/embed/fixture.ts';
import type { EtcdOptions } from './kit/embed/options.ts';

interface Context extends Fixture {
  /** For all tests of a file or a suite: `test.override({ etcdOptions: { time: 'manual' } })`. */
  readonly etcdOptions: EtcdOptions;
}

/**
 * Vitest's `test`, with the fixtures `etcd` and `client`. Each test that uses one gets a new
 * member, whose logs are printed if the test fails. To pass options to the member, override the
 * fixture `etcdOptions`, which is empty by default.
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
  etcd: async ({ etcdOptions, onTestFailed }, use) => {
    const { etcd, logs } = await startLogged(etcdOptions);
    // Vitest reports a failure after the teardown, which would fill the end of the logs.
    let atEnd: string | undefined;
    onTestFailed(() => void process.stderr.write(atEnd ?? logs()));
    await use(etcd);
    atEnd = logs();
    await etcd.close();
  },
  client: ({ etcd }, use) => use(etcd.client),
});
