/**
 * Lets a learner serve Patroni, which picks members at random, learners included, and demotes its
 * primary rather than leave a member that refuses it (compat.md, A58).
 *
 * Safety: Patroni reads with `serializable` and then trusts its watch, and a learner may be far
 * behind. So every request first waits for the read barrier, even a lease renewal that the leader
 * would accept: Patroni changes its member only when a request fails.
 */

import { patroniVersionOf } from '../../base/patroni-version.ts';
import { after, memberClock } from '../../platform/clock.ts';
import type { ReplicaReads } from '../../replica/roles.ts';
import type { Exchange, HttpRequest } from './http-exchange.ts';

export type Learner = Pick<ReplicaReads, 'isLearner' | 'readBarrier'>;

/** The pause between the read barriers of a response that stays open, such as a watch's. */
const RECHECK_MS = 1000;

/** `/version` does not count, because Patroni with `use_proxies` exits if it gets no response. */
export function isPatroniCall({ url, headers }: HttpRequest): boolean {
  return url !== '/version' && patroniVersionOf(headers['user-agent']) !== null;
}

/**
 * Calls `serve` once the learner has caught up, and closes the connection if it does not within the
 * request timeout, or falls behind later. An error would not do, because Patroni 3.0 leaves a
 * member only if it gets no response.
 */
export async function serveOnLearner(
  learner: Learner,
  exchange: Exchange,
  serve: (exchange: Exchange) => void | Promise<void>,
): Promise<void> {
  const { response, client } = exchange;
  const hangUp = (): void => void response.destroy();
  const isOpen = (): boolean => !response.destroyed && !response.writableEnded && !client.destroyed;
  // Behind a load balancer, Patroni's other requests can succeed while its watch is on this member.
  const recheckLater = (): void => {
    after(memberClock, RECHECK_MS, () => {
      if (!isOpen() || !learner.isLearner) return;
      learner.readBarrier().then(recheckLater, () => isOpen() && hangUp());
    });
  };
  // A Patroni that has given up repeats its write on another member, so this copy must not run.
  client.whenHalfClosed(hangUp);
  await learner.readBarrier().catch(hangUp);
  if (!isOpen()) return;
  recheckLater();
  return serve({ ...exchange, mayUseLearner: true });
}
