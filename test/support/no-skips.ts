// A reporter that fails the run if any test was skipped. CI turns it on with NO_SKIPS=1, so that a
// test whose program or privilege is missing cannot pass by not running.
import type { Reporter, TestModule } from 'vitest/node';

export class NoSkips implements Reporter {
  onTestRunEnd(modules: readonly TestModule[]): void {
    for (const module of modules) {
      for (const test of module.children.allTests('skipped')) {
        process.stderr.write(`FAIL (skipped) ${module.relativeModuleId} > ${test.fullName}\n`);
        process.exitCode = 1;
      }
    }
  }
}
