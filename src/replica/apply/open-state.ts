/** Builds the in-memory state machine from the backend's rows. */

import { AuthStore, type AuthStoreOptions } from '../../auth/auth-store.ts';
import { type Bucket, bucketRange, buckets, clusterVersionRow } from '../../base/buckets.ts';
import { limits } from '../../base/limits.ts';
import type { OrderPolicy } from '../../base/order-policy.ts';
import type { Clock, Row, RuntimePorts, StagedRows } from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';
import { behaviorOf } from '../../config/behavior.ts';
import type { Settings } from '../../config/flags.ts';
import { gateEnabled } from '../../config/kinds.ts';
import { effective } from '../../config/start.ts';
import { Lessor } from '../../lease/lessor.ts';
import type { KeyIndex } from '../../mvcc/build-index.ts';
import { KvStore, type StoreOptions } from '../../mvcc/store.ts';
import { WatchHub } from '../../mvcc/watch-hub.ts';
import { Alarms } from './alarms.ts';
import { Members } from './members.ts';
import { storedDowngrade, storedPosition, storedText } from './position.ts';
import { resumeSums } from './state-digest.ts';
import { StateMachine } from './state-machine.ts';
import type { V2Backend } from './v2-port.ts';

/** With less than this part of the quota free, no slow client may delay a compaction. */
const SPARE_QUOTA = 0.2;

export interface StateOptions extends RuntimePorts {
  readonly config: Settings;
  readonly v2?: V2Backend;
  /** The clock of real sockets, if a test can stop `clock`. */
  readonly socketClock?: Clock | undefined;
  readonly orderPolicy?: OrderPolicy | undefined;
  readonly auth: Omit<AuthStoreOptions, 'rows'>;
  readonly checkpointSizes?: StoreOptions['checkpointSizes'];
  /** Whether `cost` more bytes fit within the quota, and the member has memory to spare. */
  readonly space: (cost: number) => boolean;
}

/**
 * Loads a state machine from the backend, at startup or after a snapshot was received. In the
 * latter case, `former` is the state machine that the snapshot replaces, whose watchers and metrics
 * counters carry over. `index` is the MVCC key index, if the caller has already built it while
 * loading the data.
 */
export async function openState(
  options: Omit<StateOptions, 'random'>,
  rows: StagedRows,
  index: KeyIndex | null = null,
  former: StateMachine | null = null,
): Promise<StateMachine> {
  const { config, yieldToLoop, checkpointSizes } = options;
  const { compactionBatchLimit, electionTicks } = effective(config);
  resumeSums(rows);
  const store = await KvStore.open(rows, {
    compactionBatchLimit,
    hashesCompactions:
      gateEnabled(config.featureGates, 'CompactHashCheck') ||
      !behaviorOf(config).skipsCompactionHash,
    yieldToLoop,
    index,
    checkpointSizes,
    former: former?.store ?? null,
  });
  const lessor = new Lessor({
    rows,
    // As in etcd, the minimum TTL is one and a half election timeouts, rounded up to seconds.
    minTtlSeconds: Math.ceil(
      (Math.floor((3 * electionTicks) / 2) * config.heartbeatInterval) / 1000,
    ),
    renewals: former?.lessor.renewals ?? 0,
  });
  await loadBucket(rows, buckets.lease, lessor);
  if (lessor.size > 0) store.forEachLeased((key, lease) => lessor.attach(lease, key));
  const auth = new AuthStore({ ...options.auth, rows });
  for (const table of auth.tables) await loadBucket(rows, table.bucket, table);
  const get = rows.get.bind(rows);
  return new StateMachine(
    {
      rows,
      store,
      lessor,
      hub: former?.hub ?? openHub(store, options),
      counts: former?.counts ?? { puts: 0, deletes: 0, txns: 0, ranges: 0, putBytes: 0 },
      alarms: await Alarms.open(rows),
      auth,
      members: await Members.open(rows, { learnersMax: config.maxLearners }),
      v2: await options.v2?.open(rows, storedPosition(get).index, options),
      position: storedPosition(get),
      clusterVersion: storedText(get, clusterVersionRow),
      downgradeInfo: storedDowngrade(get),
    },
    options.space,
  );
}

export async function loadBucket(
  rows: StagedRows,
  bucket: Bucket,
  target: { load(rows: readonly Row[]): void },
): Promise<void> {
  const { to } = bucketRange(bucket);
  let { from } = bucketRange(bucket);
  for (;;) {
    const page = await rows.scan({ from, to, limit: limits.scanPageRowsMax });
    target.load(page);
    const last = page.at(-1);
    if (last === undefined || page.length < limits.scanPageRowsMax) return;
    from = `${last.key}\x00` as RowKey;
  }
}

/** The hub outlives a state machine, so its callbacks must not share a scope with one. */
function openHub(store: KvStore, options: Omit<StateOptions, 'random'>): WatchHub {
  const { config, clock, socketClock = clock, yieldToLoop, orderPolicy, space } = options;
  const spareBytes = (effective(config).quotaBytes ?? 0) * SPARE_QUOTA;
  return new WatchHub(store, {
    yieldToLoop,
    monotonic: clock.monotonic,
    orderPolicy,
    isSpaceShort: () => !space(spareBytes),
    afterGrace(end) {
      const stop = socketClock.every(limits.watchStallMs, () => {
        stop();
        end();
      });
    },
  });
}
