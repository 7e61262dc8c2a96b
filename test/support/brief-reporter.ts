// Vitest's default reporter without the files that passed. Unlike the built-in `minimal`, it still
// shows progress in a terminal.
import { DefaultReporter, type TestModule } from 'vitest/node';

export class BriefReporter extends DefaultReporter {
  constructor() {
    super({ silent: 'passed-only' });
  }

  protected override printTestModule(module: TestModule): void {
    if (module.state() === 'failed') super.printTestModule(module);
  }
}
