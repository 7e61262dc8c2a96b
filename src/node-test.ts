/** `import { test } from 'etcd-node/node-test'`: `node:test`, with a new etcd for each test. */

import { test as register } from 'node:test';
import { type EtcdTest, testWith } from './kit/embed/fixture.ts';

export const test: EtcdTest = testWith((name, run, options, cleanUp) => {
  void register(name, options, (context) => {
    context.after(cleanUp);
    return run();
  });
});
