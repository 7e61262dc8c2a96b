/** Limits of the v2 API. `docs/v2.md` lists them for users. */

import { withinMemory } from '../base/memory-limit.ts';

const MIB = 1024 * 1024;

export const v2Limits = {
  /** Size of the store as JSON. With the history it must fit a 64 MiB Raft snapshot message. */
  storeBytesMax: 32 * MIB,
  /** etcd: how many indexes back `waitIndex` can reach. */
  historyEventsMax: 1000,
  historyBytesMax: 8 * MIB,
  keyBytesMax: 4096,
  keyDepthMax: 64,
  formFieldsMax: 100,
  /** Body of a request for members, users or roles, and the stored size of one user or role. */
  jsonBytesMax: 64 * 1024,
  /** Open `wait=true` requests on one member. */
  waitsMax: 10_000,
  /** Writes that one member has proposed and not yet applied. */
  pendingWritesMax: 5000,
  pendingBytesMax: withinMemory(64 * MIB, 1 / 8),
  /** Bytes of writes that may queue behind the row deletions of a large directory. */
  backlogBytesMax: 16 * MIB,
  /** Listings above this size are rendered one at a time, in chunks of this size. */
  chunkBytes: 64 * 1024,
  listingsQueuedMax: 1000,
} as const;
