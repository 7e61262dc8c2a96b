// Generated from proto/ by scripts/gen-codec.mjs; do not edit.

import { type Key, type MemberId } from '../../base/types.ts';
import type { Reader, Writer } from '../wire.ts';
import { type ResponseHeader, decodeResponseHeader, encodeResponseHeader } from './etcdserverpb.ts';

export interface MemberReplaceRequest {
  readonly voterId: MemberId;
  readonly learnerId: MemberId;
}

export function decodeMemberReplaceRequest(r: Reader): MemberReplaceRequest {
  let voterId = 0n as MemberId;
  let learnerId = 0n as MemberId;
  while (!r.done) {
    const tag = r.tag();
    switch (tag) {
      case 8:
        voterId = r.uint64Exact() as MemberId;
        break;
      case 16:
        learnerId = r.uint64Exact() as MemberId;
        break;
      default:
        r.discard(tag);
    }
  }
  return { voterId, learnerId };
}

export function encodeMemberReplaceRequest(w: Writer, m: MemberReplaceRequest): void {
  if (m.voterId !== 0n) {
    w.uint32(8);
    w.int64Exact(m.voterId);
  }
  if (m.learnerId !== 0n) {
    w.uint32(16);
    w.int64Exact(m.learnerId);
  }
}

export interface KeySizesRequest {
  readonly key: Key;
  readonly rangeEnd: Key;
  readonly revision: number;
  readonly keyRevision: number;
}

export function decodeKeySizesRequest(r: Reader): KeySizesRequest {
  let key = '' as Key;
  let rangeEnd = '' as Key;
  let revision = 0;
  let keyRevision = 0;
  while (!r.done) {
    const tag = r.tag();
    switch (tag) {
      case 10:
        key = r.key();
        break;
      case 18:
        rangeEnd = r.key();
        break;
      case 24:
        revision = r.int64();
        break;
      case 32:
        keyRevision = r.int64();
        break;
      default:
        r.discard(tag);
    }
  }
  return { key, rangeEnd, revision, keyRevision };
}

export function encodeKeySizesRequest(w: Writer, m: KeySizesRequest): void {
  if (m.key !== '') {
    w.uint32(10);
    w.key(m.key);
  }
  if (m.rangeEnd !== '') {
    w.uint32(18);
    w.key(m.rangeEnd);
  }
  if (m.revision !== 0) {
    w.uint32(24);
    w.int64(m.revision);
  }
  if (m.keyRevision !== 0) {
    w.uint32(32);
    w.int64(m.keyRevision);
  }
}

export interface KeySize {
  readonly key: Key;
  readonly liveBytes: number;
  readonly historyBytes: number;
}

export function decodeKeySize(r: Reader): KeySize {
  let key = '' as Key;
  let liveBytes = 0;
  let historyBytes = 0;
  while (!r.done) {
    const tag = r.tag();
    switch (tag) {
      case 10:
        key = r.key();
        break;
      case 16:
        liveBytes = r.int64();
        break;
      case 24:
        historyBytes = r.int64();
        break;
      default:
        r.discard(tag);
    }
  }
  return { key, liveBytes, historyBytes };
}

export function encodeKeySize(w: Writer, m: KeySize): void {
  if (m.key !== '') {
    w.uint32(10);
    w.key(m.key);
  }
  if (m.liveBytes !== 0) {
    w.uint32(16);
    w.int64(m.liveBytes);
  }
  if (m.historyBytes !== 0) {
    w.uint32(24);
    w.int64(m.historyBytes);
  }
}

export interface KeySizesResponse {
  readonly header: ResponseHeader | null;
  readonly sizes: readonly KeySize[];
  readonly next: KeySizesRequest | null;
}

export function decodeKeySizesResponse(r: Reader): KeySizesResponse {
  let header: ResponseHeader | null = null;
  const sizes: KeySize[] = [];
  let next: KeySizesRequest | null = null;
  while (!r.done) {
    const tag = r.tag();
    switch (tag) {
      case 10: {
        const outer = r.enter();
        header = decodeResponseHeader(r);
        r.leave(outer);
        break;
      }
      case 18: {
        const outer = r.enter();
        sizes.push(decodeKeySize(r));
        r.leave(outer);
        break;
      }
      case 26: {
        const outer = r.enter();
        next = decodeKeySizesRequest(r);
        r.leave(outer);
        break;
      }
      default:
        r.discard(tag);
    }
  }
  return { header, sizes, next };
}

export function encodeKeySizesResponse(w: Writer, m: KeySizesResponse): void {
  if (m.header !== null) {
    w.uint32(10);
    const start = w.open();
    encodeResponseHeader(w, m.header);
    w.close(start);
  }
  for (const item of m.sizes) {
    w.uint32(18);
    const start = w.open();
    encodeKeySize(w, item);
    w.close(start);
  }
  if (m.next !== null) {
    w.uint32(26);
    const start = w.open();
    encodeKeySizesRequest(w, m.next);
    w.close(start);
  }
}
