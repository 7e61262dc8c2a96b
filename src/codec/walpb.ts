/**
 * The payloads of the WAL's metadata and snapshot records (`etcdserverpb.Metadata` and
 * `walpb.Snapshot`), encoded as in etcd 3.4 to 3.6.
 */

import type { ClusterId, MemberId } from '../base/types.ts';
import { EMPTY_CONF_STATE } from '../raft/membership.ts';
import type { SnapshotMetadata } from '../raft/messages.ts';
import { readConfState, writeConfState } from './raftpb.ts';
import { encode, Reader } from './wire.ts';

export interface WalMetadata {
  readonly memberId: MemberId;
  readonly clusterId: ClusterId;
}

export function encodeWalMetadata(metadata: WalMetadata): Uint8Array {
  return encode((w, m) => {
    w.uint32(0x08);
    w.int64Exact(m.memberId);
    w.uint32(0x10);
    w.int64Exact(m.clusterId);
  }, metadata);
}

export function decodeWalMetadata(bytes: Uint8Array): WalMetadata {
  const r = new Reader(bytes);
  let memberId = 0n;
  let clusterId = 0n;
  while (!r.done) {
    const tag = r.tag();
    if (tag === 0x08) memberId = r.uint64Exact();
    else if (tag === 0x10) clusterId = r.uint64Exact();
    else r.discard(tag);
  }
  return { memberId: memberId as MemberId, clusterId: clusterId as ClusterId };
}

/** As in etcd, the initial snapshot record at index 0 has no `ConfState`. */
export function encodeWalSnapshot(metadata: SnapshotMetadata): Uint8Array {
  return encode((w, m) => {
    w.uint32(0x08);
    w.int64(m.index);
    w.uint32(0x10);
    w.int64(m.term);
    if (m.index === 0) return;
    w.uint32(0x1a);
    const start = w.open();
    writeConfState(w, m.confState);
    w.close(start);
  }, metadata);
}

/** Records written before etcd 3.5 have no `ConfState`, and decode with an empty one. */
export function decodeWalSnapshot(bytes: Uint8Array): SnapshotMetadata {
  const r = new Reader(bytes);
  let index = 0;
  let term = 0;
  let confState = EMPTY_CONF_STATE;
  while (!r.done) {
    const tag = r.tag();
    if (tag === 0x08) index = r.uint64();
    else if (tag === 0x10) term = r.uint64();
    else if (tag === 0x1a) {
      const outer = r.enter();
      confState = readConfState(r);
      r.leave(outer);
    } else r.discard(tag);
  }
  return { index, term, confState };
}
