import { expect, it, vi } from 'vitest';
import { ProcessState } from './process-routes.ts';

it("the control API returns the test kit's first 100 warnings once, and stops collecting on disposal", () => {
  using on = vi.spyOn(process, 'on');
  const state = new ProcessState();
  // Emitting them would print them.
  const listener = on.mock.calls.find(([event]) => event === 'warning')?.[1];
  const warnings = Array.from({ length: 101 }, (_, i) => ({
    code: 'ETCD_NODE_X',
    message: `${i}`,
  }));
  for (const warning of [new Error(), { code: 'DEP0005' }, ...warnings]) listener?.(warning);
  state[Symbol.dispose]();
  expect(state.takeWarnings()).toEqual({ warnings: warnings.slice(0, 100) });
  expect(state.takeWarnings()).toEqual({ warnings: [] });
  expect(process.listeners('warning')).not.toContain(listener);
});

it('hints are returned apart from the warnings, for which a released plugin can fail a test', () => {
  using state = new ProcessState();
  const hints = ['SKIPPED_OUTAGE', 'BUSY_CLIENT'].map((name) => ({
    code: `ETCD_NODE_${name}`,
    message: name,
  }));
  for (const hint of hints) process.emit('warning', hint as never);
  expect(state.takeWarnings()).toEqual({ warnings: [], hints });
  expect(state.takeWarnings()).toEqual({ warnings: [] });
});
