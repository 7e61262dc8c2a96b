/**
 * Lets a learner serve Patroni, which picks members at random, learners included, and demotes its
 * primary rather than leave a member that refuses it (compat.md, A58).
 *
 * Safety: Patroni reads with `serializable` and then trusts its watch, and a learner may be far
 * behind. So every request first waits for the read barrier, even a lease renewal that the leader
 * would accept: Patroni changes its member only when a request fails.
 */

import { after, memberClock } from '../../platform/clock.ts';
import type { ReplicaReads } from '../../replica/roles.ts';
import type { Exchange, HttpRequest } from './http-exchange.ts';
import { isPatroni, turnPatroniAway } from './patroni.ts';

export type Learner = Pick<ReplicaReads, 'isLearner' | 'readBarrier'>;

/** The pause between the read barriers of a response that stays open, such as a watch's. */
const RECHECK_MS = 1000;

/** `/version` does not count, because Patroni with `use_proxies` exits if it gets no response. */
export function isPatroniCall(request: HttpRequest): boolean {
  return request.url !== '/version' && isPatroni(request);
}

/**
 * Calls `serve` once the learner has caught up, and turns Patroni away if it does not within the
 * request timeout, or falls behind later.
 */
export async function serveOnLearner(
  learner: Learner,
  exchange: Exchange,
  serve: (exchange: Exchange) => void | Promise<void>,
): Promise<void> {
  const { response, client } = exchange;
  const turnAway = (): void => turnPatroniAway(exchange, 'etcdserver: learner has fallen behind');
  const isOpen = (): boolean => !response.destroyed && !response.writableEnded && !client.destroyed;
  // Behind a load balancer, Patroni's other requests can succeed while its watch is on this member.
  const recheckLater = (): void => {
    after(memberClock, RECHECK_MS, () => {
      if (!isOpen() || !learner.isLearner) return;
      learner.readBarrier().then(recheckLater, () => isOpen() && turnAway());
    });
  };
  // A Patroni that has given up repeats its write on another member, so this copy must not run.
  client.whenHalfClosed(() => response.destroy());
  try {
    await learner.readBarrier();
  } catch {
    return turnAway();
  }
  if (!isOpen()) return;
  recheckLater();
  return serve({ ...exchange, mayUseLearner: true });
}
