// The tests for which programs.long.test.ts has no time: older releases', and the slow ones.
//
// Neither file runs these:
// - Tests of internal modules: bulk-put, fault-proxy, the project's own simulation, and the
//   tls-cluster test of 0.2.0. e2e/launch.test.ts is about the layout of the build.
// - Tests since 0.4.0 that call internal functions: control/, late-requests, slow-connect,
//   watch-progress, stalls, the simulator's schedule, and INTERNAL_PARTS in project.ts.
//   e2e/serve.test.ts covers the control API.
// - The long simulations and recipes since 0.4.0, for their run time. Those of 0.3.0 run.
// - guide.test.ts and e2e/projects.test.ts, whose examples and stories project.ts runs itself.
// - cluster/client-faults.test.ts, which needs the network namespace of the cluster suite.
import { expect, it } from 'vitest';
import { IS_FULL } from '../../support/full.ts';
import { referenceProgram } from '../../support/go-programs.mjs';
import { NEWEST_RELEASE, RELEASES } from '../../support/releases.mjs';
import { asOf } from '../../support/versions.ts';
import { breaks } from './exceptions.ts';
import { movedIn0_4, movedIn0_6, movedIn0_10 } from './moves.ts';
import { compile, projectOf, runTests } from './project.ts';
import { recordedCount } from './recordings.ts';
import { expectProgramsToRun, expectTestsToPass } from './suites.ts';

const CLIENT = [
  'test/compat/client-faults.test.ts',
  'test/compat/client-stories.test.ts',
  'test/e2e/dev.test.ts',
];
const SIMULATION = ['test/sim/guide.long.test.ts', 'test/sim/replay.long.test.ts'];
const KIT = ['test/e2e/run.test.ts', 'test/embed-model.slow.test.ts', 'test/runners.slow.test.ts'];
const FOURTH_KIT = [...KIT.map(movedIn0_4), 'test/e2e/serve.test.ts'];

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
  (version) => expectTestsToPass(version, expect),
);

it.for(RELEASES.slice(0, -1))(
  'the example programs of release %s compile and run against the current build',
  { timeout: 1_200_000 },
  (version) => expectProgramsToRun(version, expect),
);

/** A release needs a row only if its files differ from those of the one before. */
const SLOW_FILES: Readonly<Record<string, Record<string, string[]>>> = {
  '0.1.0': {},
  '0.2.0': { client: CLIENT },
  '0.3.0': { client: CLIENT, 'test kit': KIT, simulator: SIMULATION },
  '0.4.0': { client: CLIENT, 'test kit': FOURTH_KIT },
  '0.6.0': { client: CLIENT.map(movedIn0_6), 'test kit': FOURTH_KIT.map(movedIn0_6) },
  '0.10.0': {
    client: CLIENT.map(movedIn0_6).map(movedIn0_10),
    'test kit': FOURTH_KIT.map(movedIn0_6).map(movedIn0_10),
  },
};
const SLOW_PARTS = RELEASES.flatMap((version) =>
  Object.entries(asOf(version, SLOW_FILES)).map(([part, files]) => ({ version, part, files })),
);

it.for(SLOW_PARTS)(
  'the $part tests of release $version compile against the current build',
  async ({ version, files }) => {
    await using project = await projectOf(version);
    expect(breaks(await compile(project, files), [])).toEqual([]);
  },
);

const RUN_PARTS = SLOW_PARTS.filter(({ version }) => IS_FULL || version === NEWEST_RELEASE);

it('the slow backward-compatibility tests include those of the newest release', () => {
  expect(RUN_PARTS.map(({ version }) => version)).toContain(NEWEST_RELEASE);
});

it.for(RUN_PARTS)(
  'the current build passes the $part tests of release $version',
  { timeout: 1_200_000 },
  async ({ version, part, files }) => {
    await using project = await projectOf(version);
    const env = {
      ...Object.fromEntries(Object.entries(process.env).filter(([name]) => FOR_NPM.test(name))),
      ETCD_GO_CMD: await referenceProgram('etcd'),
    };
    const results = await runTests({ ...project, examples: new Map() }, files, env);
    // `dev` now serves programs under any host name, and refuses only browsers.
    const kept = results.filter(({ failure }) => !failure?.includes("expected '200' to be '421'"));
    expect(breaks(kept, [])).toEqual([]);
    expect(results).toHaveLength(recordedCount(version, part, results.length));
  },
);
