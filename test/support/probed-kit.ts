// The kit as the tests of its own faults start it. They probe what a fault does, and have no service
// that must meet it or outlast a restart. `test/kit/strict.medium.test.ts` covers those defaults.
import { createRequire } from 'node:module';
import * as kit from '../../src/index.ts';

export const PROBED = { unhitFaults: 'ignore', downtime: 0 } as const;

export const startEtcd: typeof kit.startEtcd = (options) =>
  kit.startEtcd({ ...PROBED, ...options });

export const startCluster: typeof kit.startCluster = (size, options) =>
  kit.startCluster(size, { ...PROBED, ...options });

/** A thread runs the built package. */
export const startEtcdInThread: typeof kit.startEtcdInThread = (options) => {
  const built: typeof kit = createRequire(import.meta.url)('../../dist/index.js');
  return built.startEtcdInThread({ ...PROBED, ...options });
};
