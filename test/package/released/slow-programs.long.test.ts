// The tests for which programs.long.test.ts has no time: older releases', and the slow ones.
//
// Neither file runs these:
// - Tests of internal modules: bulk-put, fault-proxy, the project's own simulation, and the
//   tls-cluster test of 50064bc. e2e/launch.test.ts is about the layout of the build.
// - Tests since 6dedf14 that call internal functions: control/, late-requests, slow-connect,
//   watch-progress, stalls, the simulator's schedule, and INTERNAL_PARTS in project.ts.
//   e2e/serve.test.ts covers the control API.
// - The long simulations and recipes since 6dedf14, for their run time. Those of eefdbee run.
// - guide.test.ts and e2e/projects.test.ts, whose examples and stories project.ts runs itself.
// - cluster/client-faults.test.ts, which needs the network namespace of the cluster suite.
import { expect, it } from 'vitest';
import { IS_FULL } from '../../support/full.ts';
import { referenceProgram } from '../../support/go-programs.mjs';
import { NEWEST_RELEASE, RELEASES } from '../../support/releases.mjs';
import { breaks } from './exceptions.ts';
import { movedIn6dedf14, movedIn91097d9b } from './moves.ts';
import { compile, projectOf, runTests } from './project.ts';
import { expectProgramsToRun, expectTestsToPass } from './suites.ts';

const CLIENT = [
  'test/compat/client-faults.test.ts',
  'test/compat/client-stories.test.ts',
  'test/e2e/dev.test.ts',
];
const SIMULATION = ['test/sim/guide.long.test.ts', 'test/sim/replay.long.test.ts'];
const KIT = ['test/e2e/run.test.ts', 'test/embed-model.slow.test.ts', 'test/runners.slow.test.ts'];
const FOURTH_KIT = [...KIT.map(movedIn6dedf14), 'test/e2e/serve.test.ts'];

/** What npm needs to install test runners and another Node, and where they are kept. */
const FOR_NPM = /^(HOME|ETCD_TEST_CACHE|NODE_EXTRA_CA_CERTS|npm_config_.*|(https?|no)_proxy)$/i;

/**
 * Each test file has a successor in the newest release. Those of the first three run too, because
 * they are quick, and differ most from their successors.
 */
const TESTED = RELEASES.slice(0, IS_FULL ? -1 : 3);

it.for(TESTED)(
  'the current build passes the tests of release %s',
  { timeout: 1_200_000 },
  (commit) => expectTestsToPass(commit, expect),
);

it.for(RELEASES.slice(0, -1))(
  'the example programs of release %s compile and run against the current build',
  { timeout: 1_200_000 },
  (commit) => expectProgramsToRun(commit, expect),
);

const SLOW_PARTS = [
  { commit: '50064bc', part: 'client', files: CLIENT, tests: 54 },
  { commit: 'eefdbee', part: 'client', files: CLIENT, tests: 84 },
  { commit: 'eefdbee', part: 'test kit', files: KIT, tests: 51 },
  { commit: 'eefdbee', part: 'simulator', files: SIMULATION, tests: 7 },
  { commit: '6dedf14', part: 'client', files: CLIENT, tests: 90 },
  { commit: '6dedf14', part: 'test kit', files: FOURTH_KIT, tests: 60 },
  { commit: '475e55d', part: 'client', files: CLIENT, tests: 90 },
  { commit: '475e55d', part: 'test kit', files: FOURTH_KIT, tests: 60 },
  { commit: '91097d9b', part: 'client', files: CLIENT.map(movedIn91097d9b), tests: 92 },
  { commit: '91097d9b', part: 'test kit', files: FOURTH_KIT.map(movedIn91097d9b), tests: 74 },
  { commit: 'd14580e0', part: 'client', files: CLIENT.map(movedIn91097d9b), tests: 98 },
  { commit: 'd14580e0', part: 'test kit', files: FOURTH_KIT.map(movedIn91097d9b), tests: 76 },
  { commit: 'b4a94408', part: 'client', files: CLIENT.map(movedIn91097d9b), tests: 98 },
  { commit: 'b4a94408', part: 'test kit', files: FOURTH_KIT.map(movedIn91097d9b), tests: 78 },
];

it.for(SLOW_PARTS)(
  'the $part tests of release $commit compile against the current build',
  async ({ commit, files }) => {
    await using project = await projectOf(commit);
    expect(breaks(await compile(project, files), [])).toEqual([]);
  },
);

const RUN_PARTS = SLOW_PARTS.filter(({ commit }) => IS_FULL || commit === NEWEST_RELEASE);

it('the slow backward-compatibility tests include those of the newest release', () => {
  expect(RUN_PARTS.map(({ commit }) => commit)).toContain(NEWEST_RELEASE);
});

it.for(RUN_PARTS)(
  'the current build passes the $part tests of release $commit',
  { timeout: 1_200_000 },
  async ({ commit, files, tests }) => {
    await using project = await projectOf(commit);
    const env = {
      ...Object.fromEntries(Object.entries(process.env).filter(([name]) => FOR_NPM.test(name))),
      ETCD_GO_CMD: await referenceProgram('etcd'),
    };
    const results = await runTests({ ...project, examples: new Map() }, files, env);
    expect(breaks(results, [])).toEqual([]);
    expect(results).toHaveLength(tests);
  },
);
