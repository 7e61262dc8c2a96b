/**
 * Tells a leader how recently a quorum has followed it. Its periodic heartbeats carry the caller's
 * time at the end of their context, which followers of any version return unchanged.
 *
 * Safety: no successor was elected before the stamp that a quorum has returned in this term. A
 * leader that sends stamps promises to renew leases only within an election timeout of that stamp,
 * so its followers may replace it at any time (`succession.ts`).
 */

import type { Core } from './core.ts';
import { jointIndex, MAX_INDEX } from './quorum.ts';
import { READ_COUNT_BYTES } from './reads.ts';

/** Leaders before etcd 3.7 put a reader's context into heartbeats. That has 8 bytes, or is text. */
const MARK = 0xff;
const TIME_BYTES = 6;
const STAMP_BYTES = 1 + TIME_BYTES;

export function withStamp(context: Uint8Array, time: number): Uint8Array {
  const bytes = Buffer.alloc(context.length + STAMP_BYTES, MARK);
  bytes.set(context);
  bytes.writeUIntLE(Math.floor(time), context.length + 1, TIME_BYTES);
  return bytes;
}

export function stampOf(context: Uint8Array): number | null {
  const at = context.length - STAMP_BYTES;
  if ((at !== 0 && at !== READ_COUNT_BYTES) || context[at] !== MARK) return null;
  return Buffer.from(context).readUIntLE(at + 1, TIME_BYTES);
}

export function withoutStamp(context: Uint8Array): Uint8Array {
  return stampOf(context) === null ? context : context.subarray(0, -STAMP_BYTES);
}

/** The latest stamp that a quorum has returned to this leader. It counts for all stamps itself. */
export function quorumStamp(core: Core): number {
  const { voters, votersOutgoing } = core.config;
  return jointIndex(voters, votersOutgoing, (id) =>
    id === core.id ? MAX_INDEX : (core.returnedStamps.get(id) ?? Number.NEGATIVE_INFINITY),
  );
}
