/**
 * Lets followers receive entries, and learn of their commit, a little late. In one thread they
 * would know of a commit no later than the client does. `LaggingApplier` adds the lag between
 * knowing of a commit and applying it.
 */

import { Lane, type OrderPolicy } from '../../../base/order-policy.ts';
import type { Message } from '../../../raft/messages.ts';
import type { Peers } from '../../../raft/peers.ts';

/** One commit notice in this many is late, by at most `COMMIT_LAG_MS_MAX`. */
const LATE_COMMIT_ONE_IN = 3;
const COMMIT_LAG_MS_MAX = 20;

export function lagging(peers: Peers, orderPolicy: OrderPolicy | undefined): Peers {
  if (orderPolicy === undefined) return peers;
  const lane = new Lane(orderPolicy, 'peer');
  /** Delivers the commit notice that is late, if there is one. */
  let late: (() => void) | null = null;
  /** A new member starts within milliseconds of being added, so its peers must know at once. */
  let isChangingMembers = false;
  const release = (): void => {
    if (late !== null) lane.add(late, false);
    late = null;
  };
  const receive = (message: Message, deliver: () => void): void => {
    // No message overtakes another, so each one ends the wait of the commit notice before it.
    release();
    if (message.type !== 'app') return lane.add(deliver, false);
    if (message.entries.length > 0) {
      isChangingMembers = message.entries.some(({ type }) => type !== 'normal');
      return lane.add(deliver);
    }
    // An append without entries is a commit notice: it only carries the leader's commit index.
    if (isChangingMembers || orderPolicy.below('peer', LATE_COMMIT_ONE_IN) !== 0) {
      return lane.add(deliver, false);
    }
    late = deliver;
    orderPolicy.within('peer', COMMIT_LAG_MS_MAX, () => late === deliver && release());
  };
  return {
    ...peers,
    start: (events) =>
      peers.start({
        ...events,
        message: (message) => receive(message, () => events.message(message)),
      }),
    close() {
      lane.close();
      return peers.close();
    },
  };
}
