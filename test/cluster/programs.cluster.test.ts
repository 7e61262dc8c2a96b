// Checks that the binaries for the cluster tests exist. This may build etcd.
import { expect, it } from 'vitest';
import { findPrograms } from './support/programs.ts';

it('the cluster tests find the server under test and the etcd releases to run beside it', {
  timeout: 600_000,
}, async () => {
  const { tested, others, ctl } = await findPrograms();
  console.log(`tested: ${tested.label}; beside: ${others.map(({ label }) => label)}; ${ctl}`);
  expect(tested.version).toMatch(/^\d+\.\d+\.\d+$/);
  // Tests are generated per etcd, so a missing one would otherwise go unnoticed.
  expect(others.length).toBeGreaterThanOrEqual(process.env['CLUSTER_OTHER'] ? 1 : 2);
});
