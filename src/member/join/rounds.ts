/**
 * The retry loop of `--ext-join`. A round is one attempt at a step of joining, such as adding or
 * promoting the member. Rounds are repeated, with a backoff, until one succeeds, and the reason why
 * they fail is logged for the operator.
 */

import { errorMessage, errors } from '../../base/errors.ts';
import { type Clock, pause, type StartupObserver } from '../../base/ports.ts';
import { type ClusterId, hexId } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import type { Settings } from '../../config/flags.ts';
import type { Log, LogFields } from '../../log/log.ts';
import type { Member } from '../../replica/apply/members.ts';
import { BootstrapError } from '../../replica/bootstrap/bootstrap.ts';
import { isDenied } from './endpoints.ts';

export interface RoundDeps {
  readonly config: Settings;
  readonly clock: Pick<Clock, 'every' | 'monotonic'>;
  readonly log: Log;
  readonly signal: AbortSignal;
  readonly startup?: StartupObserver | undefined;
}

/**
 * Thrown by an attempt to join that cannot proceed yet, but may succeed later. `inRounds` logs the
 * reason and `fields`, and tries again.
 */
export class NotYet extends Error {
  readonly fields: LogFields;

  constructor(reason: string, fields: LogFields = {}) {
    super(reason);
    this.fields = fields;
  }
}

/** The pause between attempts starts at `RETRY_MS_MIN`, and doubles up to `RETRY_MS_MAX`. */
const RETRY_MS_MIN = 25;
const RETRY_MS_MAX = 1000;
const REMINDER_MS = 30_000;
/**
 * The timeout of a joining member's requests to the peer ports of other members. It is short
 * because each member that is down can delay an attempt to join by this long.
 */
export const PEER_TIMEOUT_MS = 2000;

export const CREDENTIALS_ADVICE: string =
  'changing the membership needs the root role: set --ext-join-user-file, or --ext-join-cert and ' +
  '--ext-join-key';

/**
 * Calls `round` repeatedly until it succeeds, and returns its result. Rejects with a
 * `BootstrapError` if retrying cannot help, for example because the cluster refuses the
 * credentials, and with `stopped` once the signal is aborted.
 */
export async function inRounds<T>(
  { clock, log, signal, startup }: RoundDeps,
  round: () => Promise<T>,
): Promise<T> {
  let logged = { reason: '', atMs: 0 };
  for (let waitMs = RETRY_MS_MIN; ; waitMs = Math.min(2 * waitMs, RETRY_MS_MAX)) {
    if (signal.aborted) throw errors.stopped;
    try {
      const result = await round();
      startup?.blocked(null);
      return result;
    } catch (error) {
      if (signal.aborted) throw errors.stopped;
      const { message: reason, fields } = obstacleOf(error);
      startup?.blocked(reason);
      const nowMs = clock.monotonic();
      if (reason !== logged.reason || nowMs - logged.atMs >= REMINDER_MS) {
        logged = { reason, atMs: nowMs };
        log.warn('waiting to join the cluster', { reason, ...fields });
      }
    }
    await pause(clock, waitMs, signal);
  }
}

/**
 * Turns the error of a failed attempt into the reason that is logged before the next attempt.
 * Throws instead if another attempt cannot help.
 */
function obstacleOf(error: unknown): NotYet {
  if (error instanceof NotYet) return error;
  if (!(error instanceof ClientError)) throw error;
  if (isDenied(error)) throw refusal(`${error.text}; ${CREDENTIALS_ADVICE}`);
  const advice = error.is(errors.unhealthy)
    ? 'the strict reconfiguration check needs the voters to have been connected for 5s; if this ' +
      'lasts, start or remove the members that are down'
    : undefined;
  return new NotYet(`${error.method} failed: ${error.text}`, { advice });
}

/**
 * Calls `send` to start several requests, and waits until all have settled or `ms` has passed.
 * Returns the results of the requests that have succeeded by then, and ignores failures. The signal
 * that was passed to `send` is then aborted, to cancel the remaining requests.
 */
export async function resultsWithin<T>(
  { clock, signal }: RoundDeps,
  ms: number,
  send: (signal: AbortSignal) => readonly Promise<T>[],
): Promise<readonly T[]> {
  const results: T[] = [];
  const ended = new AbortController();
  const either = AbortSignal.any([signal, ended.signal]);
  const collecting = send(either).map(async (request) => results.push(await request));
  void Promise.allSettled(collecting).then(() => ended.abort());
  await pause(clock, ms, either);
  ended.abort();
  signal.throwIfAborted();
  return [...results];
}

export function refusal(reason: string): BootstrapError {
  return new BootstrapError(`cannot join the cluster: ${reason}`);
}

export function otherCluster(url: string, found: ClusterId, own: ClusterId): string {
  return (
    `${url} is in cluster ${hexId(found)}, but this data directory belongs to ` +
    `cluster ${hexId(own)}. Correct --ext-join, or move the data directory away`
  );
}

export function textOf(error: unknown): string {
  if (error instanceof AggregateError) return error.errors.map(textOf).join('; ');
  return error instanceof ClientError ? error.text : errorMessage(error);
}

export function describe({ id, name, peerUrls }: Member): string {
  return `${hexId(id)} (${name || 'not started'}, ${peerUrls.join()})`;
}
