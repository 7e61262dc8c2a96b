/**
 * The `<term>-<index>.snap` file, in which etcd stores the membership at a Raft snapshot. It holds
 * a `raftpb.Snapshot` wrapped in a `snappb.Snapshot`.
 */

import { crc32c } from '../base/crc32c.ts';
import { EMPTY_BYTES } from '../base/types.ts';
import type { Snapshot, SnapshotMetadata } from '../raft/messages.ts';
import { decodeSnapshot, encodeSnapshot } from './raftpb.ts';
import { DecodeError, encode, Reader } from './wire.ts';

export function snapFile({ term, index }: Pick<SnapshotMetadata, 'term' | 'index'>): string {
  return `${hex(term)}-${hex(index)}.snap`;
}

/** The name of the file that holds a received snapshot until it is installed. */
export function receivedFile({ index }: Pick<SnapshotMetadata, 'index'>): string {
  return `${hex(index)}.snap.db`;
}

function hex(value: number): string {
  return value.toString(16).padStart(16, '0');
}

export function encodeSnapFile(snapshot: Snapshot): Uint8Array {
  const data = encodeSnapshot(snapshot);
  return encode((w) => {
    w.uint32(0x08);
    w.uint32(crc32c(data));
    w.uint32(0x12);
    w.bytes(data);
  }, null);
}

/** Decodes a `.snap` file. Throws `DecodeError` if it is malformed or has a wrong checksum. */
export function decodeSnapFile(bytes: Uint8Array): Snapshot {
  const r = new Reader(bytes);
  let crc = 0;
  let data = EMPTY_BYTES;
  while (!r.done) {
    const tag = r.tag();
    if (tag === 0x08) crc = r.uint32();
    else if (tag === 0x12) data = r.bytes();
    else r.discard(tag);
  }
  if (crc32c(data) !== crc) throw new DecodeError('snappb: checksum error');
  return decodeSnapshot(data);
}
