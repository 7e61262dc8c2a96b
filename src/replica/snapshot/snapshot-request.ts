/**
 * A member that is rebuilding its damaged backend can ask any peer for a snapshot. Raft has no such
 * message, so the request is sent as a heartbeat response with term 1 and the context
 * `snapshot INDEX`. Clusters start at term 1 and elect their first leader in a later term, so Go's
 * etcd ignores the request as a stale message.
 *
 * The peer sends the snapshot only to the registered peer URL of the member named in `from`, so a
 * request cannot direct the data to any other address.
 */

import type { Index, MemberId } from '../../base/types.ts';
import type { Message } from '../../raft/messages.ts';

/**
 * The Raft term of a snapshot request, and of the snapshot message that responds to it. No leader
 * ever has term 1. So if the snapshot arrives late, when the requester is running normally again,
 * Raft does not mistake it for a snapshot from a leader.
 */
export const REQUEST_TERM = 1;

/**
 * Builds the message that asks the peer `to` for a snapshot whose applied index is at least
 * `index`.
 */
export function snapshotRequest(from: MemberId, to: MemberId, index: Index): Message {
  const context = Buffer.from(`snapshot ${index}`);
  return { type: 'heartbeat-resp', from, to, term: REQUEST_TERM, context };
}

export function requestedIndex(message: Message): Index | null {
  if (message.type !== 'heartbeat-resp' || message.term !== REQUEST_TERM) return null;
  const match = /^snapshot (\d{1,15})$/.exec(Buffer.from(message.context).toString('latin1'));
  return match === null ? null : Number(match[1]);
}
