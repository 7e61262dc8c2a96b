/** Limits of the v2 API. `docs/reference/v2.md` lists them for users. */

import { withinMemory } from '../base/memory-limit.ts';

const MIB = 1024 * 1024;

export const v2Limits = {
  /** The store's maximum size as JSON. Store and history must fit a 64 MiB snapshot message. */
  storeBytesMax: 32 * MIB,
  /** etcd: how many indexes back `waitIndex` can reach. */
  historyEventsMax: 1000,
  historyBytesMax: 8 * MIB,
  keyBytesMax: 4096,
  keyDepthMax: 64,
  formFieldsMax: 100,
  /** The maximum size of a members, users or roles request body, and of a stored user or role. */
  jsonBytesMax: 64 * 1024,
  /** The most `wait=true` requests that may be open on one member. */
  waitsMax: 10_000,
  /** The most writes that one member may have proposed and not yet applied. */
  pendingWritesMax: 5000,
  pendingBytesMax: withinMemory(64 * MIB, 1 / 8),
  /** The most bytes of writes that may queue while a large directory's rows are being deleted. */
  backlogBytesMax: 16 * MIB,
  /** Directory listings above this size are queued, and each is sent in chunks of this size. */
  chunkBytes: 64 * 1024,
  listingsQueuedMax: 1000,
} as const;
