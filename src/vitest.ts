/** `import { test } from 'etcd-node/vitest'`: an etcd for each test that asks for one. */

import { test as base } from 'vitest';
import { type Fixture, startLogged } from './kit/embed/fixture.ts';
import type { EtcdOptions } from './kit/embed/options.ts';

interface Context extends Fixture {
  /** For all tests of a file or a suite: `test.override({ etcdOptions: { time: 'manual' } })`. */
  readonly etcdOptions: EtcdOptions;
}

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
