// A reporter that fails the run if any test was skipped. CI turns it on with NO_SKIPS=1, so that a
// test whose program or privilege is missing cannot pass by not running. A stage that selects tests
// by their tags says so in CI_TAG, and may skip only those that another stage runs.
import { readFileSync } from 'node:fs';
import type { Reporter, TestCase, TestModule } from 'vitest/node';

/** If a test has several, the first one counts. */
export const CI_TAGS = [
  { name: 'ci-long', description: 'Runs in .ci/long.' },
  { name: 'ci-alone', description: 'Runs in .ci/run, with nothing beside it.' },
];

function runsElsewhere({ tags, module }: TestCase): boolean {
  const selected = process.env['CI_TAG'];
  const tag = CI_TAGS.find(({ name }) => tags.includes(name))?.name ?? 'none';
  if (!selected || tag === selected) return false;
  // The stage of a tag finds its files by searching them for the name.
  return tag === 'none' || readFileSync(module.moduleId, 'utf8').includes(tag);
}

export class NoSkips implements Reporter {
  onTestRunEnd(modules: readonly TestModule[]): void {
    for (const module of modules) {
      for (const test of module.children.allTests('skipped')) {
        if (runsElsewhere(test)) continue;
        process.stderr.write(`FAIL (skipped) ${module.relativeModuleId} > ${test.fullName}\n`);
        process.exitCode = 1;
      }
    }
  }
}
