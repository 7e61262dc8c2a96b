// The test kit as the server's own tests start it. They must cover the server that we ship, and the
// kit's default imitates etcd 3.7. `test/project/architecture.test.ts` checks that they use this file.
import * as kit from '../../src/index.ts';

// These tests inspect the members themselves, so a fault needs no client to have tested something.
const SHIPPED = { behaveAs: 'etcd-node', unhitFaults: 'ignore' } as const;

export const startEtcd: typeof kit.startEtcd = (options) =>
  kit.startEtcd({ ...SHIPPED, ...options });

export const startCluster: typeof kit.startCluster = (size, options) =>
  kit.startCluster(size, { ...SHIPPED, ...options });

export const startEtcdInThread: typeof kit.startEtcdInThread = (options) =>
  kit.startEtcdInThread({ ...SHIPPED, ...options });
