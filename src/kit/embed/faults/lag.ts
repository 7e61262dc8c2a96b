/**
 * Lets followers lag by a moment. In one thread they would learn of a commit no later than the
 * client does, so that a serializable read would never be stale.
 */

import { Lane, type OrderPolicy } from '../../../base/order-policy.ts';
import type { Peers } from '../../../raft/peers.ts';

export function lagging(peers: Peers, orderPolicy: OrderPolicy | undefined): Peers {
  if (orderPolicy === undefined) return peers;
  const lane = new Lane(orderPolicy, 'peer');
  return {
    ...peers,
    start: (events) =>
      peers.start({
        ...events,
        message: (message) => lane.add(() => events.message(message), message.type === 'app'),
      }),
    close() {
      lane.close();
      return peers.close();
    },
  };
}
