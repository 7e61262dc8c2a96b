// Runs the given test files of a project from project.ts, and writes results.json. Vitest's own
// JSON report omits unhandled errors.
import { rmSync, writeFileSync } from 'node:fs';
import { startVitest } from 'vitest/node';

const results = [];
const textOf = (errors = []) => errors.map(({ message, stack }) => `${message}\n${stack}`).join();
const addOutside = (errors) => {
  if (errors.length > 0) results.push({ name: 'outside a test', failure: textOf(errors) });
};

const reporter = {
  // A member that a failed test left there would cause warnings in later files.
  onTestModuleEnd: () => rmSync('default.etcd', { recursive: true, force: true }),
  onTestRunEnd(modules, unhandled) {
    for (const module of modules) {
      for (const suite of [module, ...module.children.allSuites()]) addOutside(suite.errors());
      for (const test of module.children.allTests()) {
        const { state, errors } = test.result();
        const failure = state === 'passed' ? null : `${state}: ${textOf(errors)}`;
        results.push({ name: `${module.relativeModuleId} > ${test.fullName}`, failure });
      }
    }
    addOutside(unhandled);
    writeFileSync('results.json', JSON.stringify(results));
  },
};

await startVitest('test', [], {
  include: process.argv.slice(2),
  config: false,
  strictTags: false,
  watch: false,
  cache: false,
  reporters: [reporter],
  // etcd-node/jest needs them.
  globals: true,
  fileParallelism: false,
  testTimeout: 120_000,
  hookTimeout: 120_000,
  expect: { poll: { timeout: 20_000, interval: 50 } },
  // Node loads the build, as it would from node_modules.
  server: { deps: { external: [/\/dist\//] } },
});
