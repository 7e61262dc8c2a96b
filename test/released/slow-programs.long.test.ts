// The client and test kit tests of each release that are too slow for programs.long.test.ts.
//
// Neither file runs these:
// - Tests of internal modules: bulk-put, fault-proxy, the project's own simulation, and the
//   tls-cluster test of 50064bc. e2e/launch.test.ts is about the layout of the build.
// - guide.test.ts and e2e/projects.test.ts, whose examples and stories project.ts runs itself.
// - cluster/client-faults.test.ts, which needs the network namespace of the cluster suite.
import { expect, it } from 'vitest';
import { referenceProgram } from '../support/go-programs.mjs';
import { breaks } from './exceptions.ts';
import { compile, projectOf, runTests } from './project.ts';

const CLIENT = [
  'test/compat/client-faults.test.ts',
  'test/compat/client-stories.test.ts',
  'test/e2e/dev.test.ts',
];
const SIMULATION = ['test/sim/guide.long.test.ts', 'test/sim/replay.long.test.ts'];
const KIT = ['test/e2e/run.test.ts', 'test/embed-model.slow.test.ts', 'test/runners.slow.test.ts'];

/** What npm needs to install test runners and another Node, and where they are kept. */
const FOR_NPM = /^(HOME|ETCD_TEST_CACHE|NODE_EXTRA_CA_CERTS|npm_config_.*|(https?|no)_proxy)$/i;

it.for([
  { commit: '50064bc', part: 'client', files: CLIENT, tests: 54 },
  { commit: 'eefdbee', part: 'client', files: CLIENT, tests: 84 },
  { commit: 'eefdbee', part: 'test kit', files: KIT, tests: 51 },
  { commit: 'eefdbee', part: 'simulator', files: SIMULATION, tests: 7 },
])('keeps the $part of $commit', { timeout: 1_200_000 }, async ({ commit, files, tests }) => {
  await using project = await projectOf(commit);
  const env = {
    ...Object.fromEntries(Object.entries(process.env).filter(([name]) => FOR_NPM.test(name))),
    ETCD_GO_CMD: await referenceProgram('etcd'),
  };
  const compiled = await compile(project, files);
  const results = await runTests({ ...project, examples: new Map() }, files, env);
  expect(breaks([...compiled, ...results], [])).toEqual([]);
  expect(results).toHaveLength(tests);
});
