// The quick client and test kit tests of each release. Each file has a successor in the next one.
import type { ExpectStatic } from 'vitest';
import { asOf } from '../../support/versions.ts';
import { breaks, EXCEPTIONS } from './exceptions.ts';
import { movedIn0_4, movedIn0_6, movedIn0_10 } from './moves.ts';
import { compile, projectOf, runExamples, runTests } from './project.ts';
import { recordedCount } from './recordings.ts';

const FIRST = ['test/embed.test.ts', 'test/embed-cluster.test.ts', 'test/maintenance.test.ts'];
const SECOND = [
  ...FIRST,
  'src/client/client.test.ts',
  'test/client-faults.test.ts',
  'test/disk-faults.test.ts',
  'test/runners.test.ts',
  'test/stories.test.ts',
];
const THIRD = [
  ...SECOND,
  'src/client/resilience.test.ts',
  'src/client/unix-socket.test.ts',
  'src/simulation/simulate.test.ts',
  'test/e2e/directory-lock.test.ts',
  'test/e2e/tls-cluster.test.ts',
  'test/embed-faults.test.ts',
  'test/embed-state.test.ts',
  'test/sim/guide.test.ts',
];
const FOURTH = [
  ...THIRD.map(movedIn0_4),
  'src/client/options.test.ts',
  'src/client/replaced-store.test.ts',
  'src/simulation/globals.test.ts',
  'src/simulation/loops.test.ts',
  'src/simulation/slice.test.ts',
  'test/kit/background-calls.test.ts',
  'test/kit/gateway-faults.test.ts',
  'test/member/v2.test.ts',
];
const FIFTH = [
  ...FOURTH.map((path) => path.replace('src/simulation/', 'src/kit/simulation/')),
  'src/client/decode.test.ts',
  'src/kit/simulation/confinement.test.ts',
  'src/kit/simulation/etcd3.test.ts',
  'src/kit/simulation/inline-work.test.ts',
  'test/kit/call-faults.test.ts',
  'test/kit/call-log.test.ts',
  'test/kit/calls-everywhere.test.ts',
  'test/kit/options.test.ts',
  'test/kit/published-ports.test.ts',
  'test/kit/reserved-ports.test.ts',
  'test/kit/rewind.test.ts',
];
const SIXTH = [
  ...FIFTH.map(movedIn0_6),
  'test/kit/behave-as.medium.test.ts',
  'test/kit/call-hits.medium.test.ts',
  'test/kit/call-spared.medium.test.ts',
  'test/kit/cancelled-writes.test.ts',
  'test/kit/embed-join.test.ts',
  'test/kit/embed-leases.medium.test.ts',
  'test/kit/embed-restart.medium.test.ts',
  'test/kit/joint-changes.test.ts',
];
const EIGHTH = SIXTH.map((path) =>
  path.replace('client/decode', 'client/kv/decode').replace('client/unix', 'client/transport/unix'),
);

/** A release needs a row only if its files differ from those of the one before. */
const FILES = {
  '0.1.0': FIRST,
  '0.2.0': SECOND,
  '0.3.0': THIRD,
  '0.4.0': FOURTH,
  '0.5.0': FIFTH,
  '0.6.0': SIXTH,
  '0.8.0': EIGHTH,
  '0.10.0': EIGHTH.map(movedIn0_10),
};

/** Runs the release's files and the examples that are tests. */
export async function expectTestsToPass(version: string, expect: ExpectStatic): Promise<void> {
  const files = asOf(version, FILES);
  // In two halves at once, because the tests spend much of their time waiting.
  const halves = [0, 1].map(async (half) => {
    await using project = await projectOf(version);
    const examples = half === 0 ? project.examples : new Map();
    const own = files.filter((_, i) => i % 2 === half);
    return await runTests({ ...project, examples }, own);
  });
  const results = (await Promise.all(halves)).flat();
  const exceptions = EXCEPTIONS.filter((exception) => exception.version === version);
  expect(breaks(results, exceptions)).toEqual([]);
  expect(results).toHaveLength(recordedCount(version, 'tests', results.length));
}

/** Compiles the release's tests and examples, and runs the examples that are programs. */
export async function expectProgramsToRun(version: string, expect: ExpectStatic): Promise<void> {
  await using project = await projectOf(version);
  const compiled = await compile(project, asOf(version, FILES));
  const programs = await runExamples(project);
  expect(breaks([...compiled, ...programs], []), version).toEqual([]);
  expect(programs, version).toHaveLength(recordedCount(version, 'programs', programs.length));
}
