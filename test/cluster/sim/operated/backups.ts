/** `snapshot save` and `snapshot restore` on simulated disks, with the tool's own code. */

import { must } from '../../../../src/base/assert.ts';
import type { Engine } from '../../../../src/base/ports.ts';
import { readInOrder } from '../../../../src/bbolt/in-order.ts';
import { createWal, fillRows, newCluster } from '../../../../src/cli/etcdutl/restore.ts';
import { effective } from '../../../../src/config/start.ts';
import { initialClusterOf } from '../../../../src/kit/simulation/cluster.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { makeMemberDirs } from '../../../../src/replica/bootstrap/bootstrap.ts';
import { openImage } from '../../../../src/replica/snapshot/snapshot-file.ts';
import { MemoryEngine } from '../../../../src/storage/memory-engine.ts';
import type { Site } from './site.ts';

export interface Backup {
  readonly engine: Engine;
  readonly acknowledged: Site['acknowledged'];
}

/** Returns `null` if the member does not serve. */
export function save(site: Site, at: Machine): Promise<Backup | null> {
  const acknowledged = new Map(site.acknowledged);
  return site.call(at, async ({ replica }) => {
    await replica.readBarrier();
    await replica.flush();
    return { engine: at.disk.backends.copyOfServing(), acknowledged };
  });
}

/** Restores onto an empty disk, for the present members and with the host's cluster token. */
export async function restore(site: Site, machine: Machine, backup: Backup, bumpRevision = 0n) {
  const { config, log } = site;
  const { files, backends } = machine.disk.contents;
  const { snapDir, walDir } = effective(config);
  const yieldToLoop = async (): Promise<void> => {};
  const options = {
    ...{ path: '', dataDir: config.dataDir, walDir, log, yieldToLoop, advance() {} },
    ...{
      skipHashCheck: true,
      skipV2: false,
      sourceWalDir: '',
      skipWal: false,
      revision: 0,
      bumpRevision,
      memoryMapBytes: 0,
    },
    name: machine.name,
    initialCluster: initialClusterOf(site.members),
    initialClusterToken: must(machine.bootstrapFlags?.initialClusterToken, 'it is configured'),
    initialAdvertisePeerUrls: machine.peerUrl,
    signal: new AbortController().signal,
  };
  const cluster = await newCluster(options);
  const engine = new MemoryEngine();
  const image = await openImage(backup.engine, yieldToLoop);
  await fillRows(engine, readInOrder(image.read()), cluster, options).finally(() => image.close());
  await makeMemberDirs(files, config);
  await backends.create(`${snapDir}/db`, engine);
  await createWal(files, walDir, cluster);
  files.crash(() => true);
  machine.note('is restored');
}
