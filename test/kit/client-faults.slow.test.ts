// The client while leaders crash: in memory, where they lose their power, and as processes.

import { describe, expect, it } from 'vitest';
import { type ClusterOptions, connect, startCluster } from '../../src/index.ts';
import { ETCD_3_4, ETCD_3_7, OUR_PROGRAM } from '../support/etcd-programs.ts';
import { callsDuring } from '../support/fault-stories.ts';

const PATIENCE_MS = 60_000;
const SHIPPED = { behaveAs: 'etcd-node' } as const;

describe.each<[string, ClusterOptions]>([
  ['the embedded server', SHIPPED],
  ['our program', { ...SHIPPED, program: OUR_PROGRAM }],
  ['etcd 3.7', { program: ETCD_3_7 }],
  ['etcd 3.4', { program: ETCD_3_4 }],
])('on %s', { timeout: 2 * PATIENCE_MS }, (_, options) => {
  it.each([1, 3])('each kind of call survives crashes in a cluster of %i', async (size) => {
    await using cluster = await startCluster(size, { ...options, keepLog: true });
    await using client = connect(cluster.clientUrls, { timeoutMs: PATIENCE_MS });
    await using other = connect(cluster.clientUrls, { timeoutMs: PATIENCE_MS });
    const strike = async (): Promise<void> => {
      const { name } = await cluster.leader();
      await cluster.crash(name);
      await cluster.restart(name);
    };
    await callsDuring(client, other, [strike, strike]);
    const isUnexpected = (line: string): boolean => /unexpected error("| \{)/.test(line);
    expect(cluster.serverLog().lines.filter(isUnexpected)).toEqual([]);
  });
});
