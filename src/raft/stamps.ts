/**
 * Stamps, an extension that tells a leader how recently a quorum has followed it. A *stamp* is a
 * reading of the leader's monotonic clock, which the caller passes to `Raft.tick`. The leader
 * appends the stamp to the context of its periodic heartbeats, after the number that confirms
 * reads, if there is one. Followers of any version, including Go's etcd, echo the context
 * unchanged.
 *
 * Safety: if a quorum has echoed a stamp in this term, no later leader was elected before the time
 * of that stamp. A leader that sends stamps must renew leases only within an election timeout of
 * the latest such stamp. A new leader extends every lease by an election timeout, so it then honors
 * every renewal of the old leader, however early it is elected. That is why the followers of a
 * leader that sends stamps need not wait for the election timeout to replace it (`succession.ts`).
 */

import type { Core } from './core.ts';
import { jointIndex, MAX_INDEX } from './quorum.ts';
import { READ_COUNT_BYTES } from './reads.ts';

/**
 * The first byte of a stamp. Together with the length of the heartbeat's context (7 or 15 bytes),
 * this byte keeps a follower from mistaking another context for a stamp. Leaders before etcd 3.7
 * put the context of a ReadIndex request into their heartbeats, and that either has 8 bytes or is
 * ASCII text.
 */
const MARK = 0xff;
const TIME_BYTES = 6;
const STAMP_BYTES = 1 + TIME_BYTES;

export function withStamp(context: Uint8Array, time: number): Uint8Array {
  const bytes = new Uint8Array(context.length + STAMP_BYTES);
  bytes.set(context);
  bytes[context.length] = MARK;
  for (let i = 0; i < TIME_BYTES; i++) bytes[context.length + 1 + i] = time / 256 ** i;
  return bytes;
}

export function stampOf(context: Uint8Array): number | null {
  const at = context.length - STAMP_BYTES;
  if ((at !== 0 && at !== READ_COUNT_BYTES) || context[at] !== MARK) return null;
  // The time is little-endian. Reading it through a Buffer would allocate one for every heartbeat.
  let time = 0;
  for (let i = context.length - 1; i > at; i--) time = 256 * time + (context[i] ?? 0);
  return time;
}

export function withoutStamp(context: Uint8Array): Uint8Array {
  return stampOf(context) === null ? context : context.subarray(0, -STAMP_BYTES);
}

/**
 * Returns the latest stamp that a quorum has echoed in heartbeat responses, or -Infinity if no
 * quorum has echoed any. The leader sends itself no heartbeats, so it counts as having echoed every
 * stamp. A leader that is the only voter therefore gets `MAX_INDEX`, a number that is later than
 * any real time.
 */
export function quorumStamp(core: Core): number {
  const { voters, votersOutgoing } = core.config;
  return jointIndex(voters, votersOutgoing, (id) =>
    id === core.id ? MAX_INDEX : (core.returnedStamps.get(id) ?? Number.NEGATIVE_INFINITY),
  );
}
