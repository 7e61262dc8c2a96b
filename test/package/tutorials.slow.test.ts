// The quick tutorials. test/patroni/check-tutorial.long.test.ts follows the third.
/** @module-tag ci-long */
import { dirname } from 'node:path';
import { it } from 'vitest';
import { referenceProgram } from '../support/go-programs.mjs';
import { PAGE_MS_MAX } from '../support/page.ts';
import { expectTutorial } from './tutorial.ts';

const DURATION = /\([\d.]+ms\)/g;
/** etcdctl pads an ID with spaces where it has leading zeros. */
const ID = /\b[\da-f]{10,16}\b/g;

it('the test-a-service tutorial runs and prints the output that it shows', {
  timeout: PAGE_MS_MAX,
}, async () => {
  // Its tests must also pass in a suite that runs on Go's etcd.
  const program = await referenceProgram('etcd');
  await expectTutorial('test-a-service', DURATION, `export ETCD_NODE_PROGRAM='${program}'`);
});

it("the add-a-member tutorial runs against Go's etcd and prints the output that it shows", {
  timeout: PAGE_MS_MAX,
}, async () => {
  const go = dirname(await referenceProgram('etcd'));
  // A cluster of two loses its leader if a busy machine stalls either member for an election timeout.
  await expectTutorial('add-a-member', ID, `export PATH='${go}':$PATH ETCD_ELECTION_TIMEOUT=5000`);
});
