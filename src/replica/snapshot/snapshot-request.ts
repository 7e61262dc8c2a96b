/**
 * A member that is rebuilding its backend can ask any peer for a snapshot. Raft has no such
 * message, so the request is a heartbeat response of term 1. Clusters start at term 1 and elect
 * their first leader in a later term, so Go's etcd ignores the request. The snapshot goes only to
 * the registered peer URL of the member named in `from`.
 */

import type { Index, MemberId } from '../../base/types.ts';
import type { Message } from '../../raft/messages.ts';

/** The term of both request and response, so a late response is not mistaken for a leader's. */
export const REQUEST_TERM = 1;

/** Asks for a snapshot at `index` or later. */
export function snapshotRequest(from: MemberId, to: MemberId, index: Index): Message {
  const context = Buffer.from(`snapshot ${index}`);
  return { type: 'heartbeat-resp', from, to, term: REQUEST_TERM, context };
}

export function requestedIndex(message: Message): Index | null {
  if (message.type !== 'heartbeat-resp' || message.term !== REQUEST_TERM) return null;
  const match = /^snapshot (\d{1,15})$/.exec(Buffer.from(message.context).toString('latin1'));
  return match === null ? null : Number(match[1]);
}
