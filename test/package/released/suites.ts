// The quick client and test kit tests of each release. Each file has a successor in the next one.
import type { ExpectStatic } from 'vitest';
import { breaks, EXCEPTIONS } from './exceptions.ts';
import { movedIn6dedf14, movedIn91097d9b } from './moves.ts';
import { compile, projectOf, runExamples, runTests } from './project.ts';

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
  ...THIRD.map(movedIn6dedf14),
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
  ...FIFTH.map(movedIn91097d9b),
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

/** A release never changes, so the numbers of tests and of example programs are exact. */
export const SUITES = {
  bc62f5b: { files: FIRST, tests: 17, programs: 2 },
  '50064bc': { files: SECOND, tests: 130, programs: 9 },
  eefdbee: { files: THIRD, tests: 271, programs: 4 },
  '6dedf14': { files: FOURTH, tests: 404, programs: 4 },
  '475e55d': { files: FIFTH, tests: 535, programs: 11 },
  '91097d9b': { files: SIXTH, tests: 659, programs: 15 },
  d14580e0: { files: SIXTH, tests: 662, programs: 15 },
  b4a94408: { files: EIGHTH, tests: 670, programs: 15 },
};

/** Runs the release's files and the examples that are tests. */
export async function expectTestsToPass(
  commit: keyof typeof SUITES,
  expect: ExpectStatic,
): Promise<void> {
  const { files, tests } = SUITES[commit];
  // In two halves at once, because the tests spend much of their time waiting.
  const halves = [0, 1].map(async (half) => {
    await using project = await projectOf(commit);
    const examples = half === 0 ? project.examples : new Map();
    const own = files.filter((_, i) => i % 2 === half);
    return await runTests({ ...project, examples }, own);
  });
  const results = (await Promise.all(halves)).flat();
  const exceptions = EXCEPTIONS.filter((exception) => exception.commit === commit);
  expect.soft(breaks(results, exceptions)).toEqual([]);
  expect(results).toHaveLength(tests);
}

/** Compiles the release's tests and examples, and runs the examples that are programs. */
export async function expectProgramsToRun(
  commit: keyof typeof SUITES,
  expect: ExpectStatic,
): Promise<void> {
  await using project = await projectOf(commit);
  const compiled = await compile(project, SUITES[commit].files);
  const programs = await runExamples(project);
  expect.soft(breaks([...compiled, ...programs], []), commit).toEqual([]);
  expect.soft(programs, commit).toHaveLength(SUITES[commit].programs);
}
