/** Opens a replica on a backend, together with the backend's quota and defragmentation. */

import { Defragmentation } from '../background/defragmentation.ts';
import { DatabaseSize, Space } from '../background/space.ts';
import type { Disk, Engine, RuntimePorts } from '../base/ports.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { PreloadedState } from '../replica/bootstrap/bootstrap.ts';
import type { ReplicaOptions } from '../replica/options.ts';
import { Replica } from '../replica/replica.ts';
import { RowTable } from '../storage/rows.ts';
import type { Observation } from './observation/observation.ts';

export interface StoreOptions
  extends RuntimePorts,
    Pick<
      ReplicaOptions,
      | 'config'
      | 'wasForced'
      | 'orderPolicy'
      | 'start'
      | 'connect'
      | 'membersAt'
      | 'isInMemory'
      | 'auth'
      | 'v2'
      | 'checkpointSizes'
      | 'socketClock'
      | 'appliesPromptly'
      | 'toleratesStalls'
      | 'failsOverFast'
      | 'onFatal'
      | 'onRemoved'
    > {
  readonly dataDir: OpenDataDir;
  /** V8's heap size limit. */
  readonly heapBytes: number;
  readonly log: Log;
  readonly observation: Pick<Observation, 'replica' | 'compactions' | 'defragmentation'>;
}

export interface ReplicatedStore {
  readonly engine: Engine;
  readonly size: DatabaseSize;
  readonly space: Space;
  readonly defragmentation: Defragmentation;
  readonly replica: Replica;
}

/** The caller closes the replica, and then the backend in `options.dataDir`. */
export async function openReplicatedStore(options: StoreOptions): Promise<ReplicatedStore> {
  const { dataDir, ...given } = options;
  const { config, clock, heapBytes, log, observation } = given;
  const { disk, engine, recordDigest } = dataDir;
  // `recordDigest` is undefined only for an in-memory member, whose backend needs no cache of
  // records. A member on disk keeps checksums of its writes, with which a rebuilt backend can be
  // verified.
  const rows = await RowTable.open(
    engine,
    recordDigest === undefined ? { cacheBytes: 0 } : { keepsSums: true },
  );
  // Once the replica is open, no closure here may refer to the initial `rows`. A snapshot from the
  // leader replaces them, and their cache must then be freed. So the database size is measured
  // through `measured`, which is switched to the replica below.
  let measured: RowTable | Replica = rows;
  const size = new DatabaseSize(() =>
    measured instanceof Replica ? measured.view().rows : measured,
  );
  const defragmentation = new Defragmentation({
    engine,
    size,
    monotonic: clock.monotonic,
    observer: observation.defragmentation,
  });
  const threshold = config.bootstrapDefragThresholdMegabytes;
  if (threshold > 0) await defragmentation.runIfFrees(threshold * 1024 * 1024);
  const space = new Space({ size, quotaBytes: effective(config).quotaBytes, heapBytes, log });
  const replicaOptions = {
    ...given,
    disk,
    engine,
    recordDigest,
    space: (cost: number) => space.fits(cost),
    observer: { ...observation.replica, compactions: observation.compactions(size) },
  };
  const replica = await Replica.open(replicaOptions, rows, dataDir);
  measured = replica;
  space.watch(replica);
  return { engine, size, space, defragmentation, replica };
}

/** A member's opened storage, on disk or in memory. */
export interface OpenDataDir extends PreloadedState {
  readonly disk: Disk;
  readonly engine: Engine;
  /**
   * Stores the totals and checksums of the applied state, against which a rebuilt backend is
   * verified. Omitted for an in-memory member, whose backend is never rebuilt.
   */
  readonly recordDigest?: (digest: Uint8Array) => void;
}
