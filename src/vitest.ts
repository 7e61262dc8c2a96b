/** `import { test } from 'etcd-node/vitest'`: an etcd for each test that asks for one. */

import { test as base } from 'vitest';
import { type Fixture, type FixtureOptions, startLogged } from './kit/embed/fixture.ts';

interface Context extends Fixture {
  /** For all tests of a file or a suite: `test.override({ etcdOptions: { time: 'manual' } })`. */
  readonly etcdOptions: FixtureOptions;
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
  etcd: async ({ etcdOptions, onTestFailed, task }, use) => {
    const { etcd, logs, checkFaults } = await startLogged(etcdOptions);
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
  },
  client: ({ etcd }, use) => use(etcd.client),
});
