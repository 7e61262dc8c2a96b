// The advice for new members whose settings give them different cluster IDs. Expects a fresh build.
import { expect, it } from 'vitest';
import { freeAddresses } from '../support/member-flags.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import type { Server } from '../support/server.ts';

it('members with different cluster tokens log advice, and form a cluster once it is followed', async () => {
  await using cluster = ProcessCluster.of(await freeAddresses(2));
  const [first, second] = cluster.members as [Server, Server];
  first.spawn();
  second.spawn(['--initial-cluster-token=other']);
  await expect
    .poll(() => second.log, { timeout: 60_000 })
    .toMatch(/cluster ID mismatch.*--initial-cluster and --initial-cluster-token.*only if/);
  await second.kill();
  await second.wipe();
  await second.start();
  await first.ready();
});
