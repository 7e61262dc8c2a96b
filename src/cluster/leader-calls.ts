/**
 * Runs the client calls that only the leader can serve: lease renewals, lease TTLs and learner
 * promotions. Such a call runs locally if this member is the leader, and is otherwise forwarded to
 * the leader's peer port. When the leader changes, an attempt in flight is cancelled and the call
 * is sent to the new leader. This continues until the request timeout.
 *
 * Calls whose attempt has failed wait in one queue, and only one of them is retried per interval.
 * The rest are retried as soon as a retry succeeds or the leader changes. The number of retries
 * sent to an unreachable leader therefore does not grow with the number of waiting calls.
 *
 * If `followsNewLeader` is false (`--ext-behave-as 3.7`), calls behave as they do in etcd: an
 * attempt keeps waiting for the former leader until the request times out, and while no leader is
 * known, a call looks for one only once per election timeout.
 */

import { AssertionError } from '../base/assert.ts';
import { type EtcdError, errors } from '../base/errors.ts';
import { type Cancellable, type Clock, pause, type Stop } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { Member } from '../replica/apply/members.ts';
import type { ReplicaLeadership } from '../replica/roles.ts';

interface LeaderCallsDeps {
  readonly replica: Pick<ReplicaLeadership, 'memberId' | 'lead' | 'stopping' | 'onLeaderChange'> & {
    view(): { readonly members: { get(id: MemberId): Member | null } };
  };
  readonly clock: Pick<Clock, 'every'>;
  readonly requestTimeoutMs: number;
  readonly electionTimeoutMs: number;
  readonly followsNewLeader: boolean;
}

interface LeaderCall<T> {
  /** Runs the call locally, when this member is the leader. */
  readonly runLocal: () => Promise<T>;
  /**
   * The error with which `runLocal` reports that this member is no longer the leader. The call is
   * retried after this error. Any other error of `runLocal` is returned to the caller.
   */
  readonly notLeaderError: EtcdError;
  /** Sends the call to a peer URL of the leader. Must settle when the signal is aborted. */
  readonly forward: (url: string, signal: AbortSignal) => Promise<T>;
  /**
   * The errors of `forward` that are returned to the caller. After any other error, such as a
   * failed connection, the call is retried.
   */
  readonly finalErrors: readonly EtcdError[];
  /** The client request that the call serves. Once the client cancels it, retries stop. */
  readonly caller?: Cancellable | undefined;
}

/**
 * Runs a call on the leader, and settles with the leader's response. When the request times out,
 * rejects with `noLeader` if no leader is known and with `timeout` otherwise. Rejects with
 * `stopped` when this member stops.
 */
export type CallLeader = <T>(call: LeaderCall<T>) => Promise<T>;

/** One attempt at a call. Resolves with `null` if it failed and the call should be retried. */
type Attempt<T> = Promise<{ readonly value: T } | null>;

/** The interval between retries of failed calls. etcd uses it for forwarded lease renewals. */
const RETRY_MS = 50;

export function createLeaderCalls({
  replica,
  clock,
  requestTimeoutMs,
  electionTimeoutMs,
  followsNewLeader,
}: LeaderCallsDeps): CallLeader {
  const leader = (): Member | null =>
    replica.lead === null ? null : replica.view().members.get(replica.lead);
  const retries = new RetryQueue(clock);
  /** The member that each attempt in flight was sent to. */
  const attempts = new Map<AbortController, MemberId>();
  let changes = 0;
  replica.onLeaderChange(() => {
    if (!followsNewLeader) return;
    changes++;
    for (const [attempt, to] of attempts) if (to !== replica.lead) attempt.abort();
    retries.releaseAll();
  });

  async function runLocal<T>(call: LeaderCall<T>): Attempt<T> {
    if (replica.lead !== replica.memberId) return null;
    try {
      return { value: await call.runLocal() };
    } catch (error) {
      if (error !== call.notLeaderError) throw error;
      return null;
    }
  }

  async function forward<T>(call: LeaderCall<T>, signal: AbortSignal): Attempt<T> {
    const target = leader();
    if (target === null || target.id === replica.memberId) return null;
    const attempt = new AbortController();
    const cancel = (): void => attempt.abort();
    attempts.set(attempt, target.id);
    signal.addEventListener('abort', cancel);
    try {
      return await atAnyUrl(call, target.peerUrls, attempt.signal);
    } finally {
      attempts.delete(attempt);
      signal.removeEventListener('abort', cancel);
    }
  }

  async function retryUntilDone<T>(call: LeaderCall<T>, signal: AbortSignal): Promise<T> {
    for (let isRetry = false; !signal.aborted; isRetry = true) {
      const before = changes;
      let response = await forward(call, signal);
      if (response === null && !signal.aborted) response = await runLocal(call);
      if (response !== null) {
        if (isRetry) retries.releaseAll();
        return response.value;
      }
      if (!followsNewLeader && leader() === null) await pause(clock, electionTimeoutMs, signal);
      else if (changes === before) await retries.wait(signal);
      if (call.caller?.cancelled) throw errors.contextCanceled;
    }
    if (replica.stopping.aborted) throw errors.stopped;
    throw leader() === null ? errors.noLeader : errors.timeout;
  }

  return async (call) => {
    if (replica.stopping.aborted) throw errors.stopped;
    // Try the call locally first. If this member is the leader, that avoids the cost of the
    // deadline timer, which only forwarding and retries need.
    const response = await runLocal(call);
    if (response !== null) return response.value;
    if (replica.stopping.aborted) throw errors.stopped;
    const deadline = new AbortController();
    const end = (): void => deadline.abort();
    const stopTimer = clock.every(requestTimeoutMs, end);
    replica.stopping.addEventListener('abort', end);
    try {
      return await retryUntilDone(call, deadline.signal);
    } finally {
      stopTimer();
      replica.stopping.removeEventListener('abort', end);
    }
  };
}

async function atAnyUrl<T>(
  call: LeaderCall<T>,
  urls: readonly string[],
  signal: AbortSignal,
): Attempt<T> {
  for (const url of urls) {
    try {
      return { value: await call.forward(url, signal) };
    } catch (error) {
      if (error instanceof AssertionError || call.finalErrors.some((one) => one === error))
        throw error;
    }
    if (signal.aborted) break;
  }
  return null;
}

/**
 * The queue in which failed calls wait for their retry. Once per `RETRY_MS` it releases the call
 * that has waited longest, which then makes its next attempt.
 */
class RetryQueue {
  readonly #clock: Pick<Clock, 'every'>;
  readonly #waiting = new Set<() => void>();
  #stopTimer: Stop | null = null;

  constructor(clock: Pick<Clock, 'every'>) {
    this.#clock = clock;
  }

  /** Resolves when it is the waiting call's turn to be retried, or when the signal is aborted. */
  wait(signal: AbortSignal): Promise<void> {
    if (signal.aborted) return Promise.resolve();
    return new Promise((resolve) => {
      const release = (): void => {
        signal.removeEventListener('abort', release);
        this.#waiting.delete(release);
        resolve();
        if (this.#waiting.size > 0) return;
        this.#stopTimer?.();
        this.#stopTimer = null;
      };
      signal.addEventListener('abort', release);
      this.#waiting.add(release);
      this.#stopTimer ??= this.#clock.every(RETRY_MS, () =>
        this.#waiting.values().next().value?.(),
      );
    });
  }

  releaseAll(): void {
    for (const release of this.#waiting) release();
  }
}
