// Runs one test on a patched source, and prints the outcome as JSON. The argument is JSON too.
import { startVitest } from 'vitest/node';
import { patching } from '../support/patches.mjs';

const { patch, file, test } = JSON.parse(process.argv[2] ?? '');
const applied = new Set();
const vitest = await startVitest(
  'test',
  [],
  {
    config: false,
    strictTags: false,
    watch: false,
    include: [file],
    testNamePattern: `^${test.replace(/[^\w ]/g, '\\$&')}$`,
    testTimeout: 120_000,
    reporters: [{}],
  },
  { plugins: [patching([patch], applied)] },
);
const failures = vitest.state
  .getTestModules()
  .flatMap((module) => [
    ...module.errors(),
    ...[...module.children.allTests()].flatMap((one) => one.result().errors ?? []),
  ])
  .map(({ message }) => message);
await vitest.close();
process.stdout.write(JSON.stringify({ isPlanted: applied.size === 1, failures }));
process.exitCode = 0;
