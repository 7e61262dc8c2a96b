/**
 * Refuses control API operations that would have no effect. The test kit itself allows them, but
 * over HTTP a test would see only status 200 and miss its mistake.
 */

import { ValueError } from '../../base/value-error.ts';
import { millisecondsOf } from '../../config/durations.ts';
import type { EtcdCluster } from '../embed/cluster.ts';
import type { MemberHandle } from '../embed/member.ts';
import { SIZE } from '../embed/remote/schemas.ts';
import { ControlError } from './errors.ts';

/** The request body fields that these checks read. The body has passed schema validation. */
interface Body {
  readonly duration?: string | number;
  readonly delay?: string | number;
  readonly timeout?: string | number;
  readonly error?: string;
  readonly loss?: number;
  readonly name?: string;
  readonly from?: string;
  readonly to?: string;
  readonly groups?: readonly (readonly string[])[];
}

/**
 * The longest duration of an `advance` or `delay`. Advancing the clock takes CPU time in proportion
 * to the duration, and cannot be cancelled.
 */
const ADVANCE_HOURS_MAX = 48;
/** The longest `timeout` of a wait. It must be below the five-minute limit of an HTTP request. */
const WAIT_MINUTES_MAX = 4;

/** Throws if the operation would change nothing, such as a delay of 0, or exceeds a limit. */
export function checkEffect(name: string, object: object, body: Body): void {
  const { duration = 0, delay = 0, loss = 0, groups = [] } = body;
  const cluster = object as EtcdCluster;
  const need = (isMet: boolean, what: string): void => {
    if (!isMet) throw new ValueError(`${name} needs ${what}`);
  };
  const checkRunning = (): void => {
    if (body.name === undefined) (object as MemberHandle).checkRunning();
    else cluster.member(body.name);
  };
  switch (name) {
    case 'advance':
    case 'delay': {
      const ms = millisecondsOf(duration, name);
      need(ms > 0, 'a duration above 0');
      return need(
        ms <= ADVANCE_HOURS_MAX * 3_600_000,
        `a duration of at most ${ADVANCE_HOURS_MAX}h`,
      );
    }
    case 'disturbDisk':
      checkRunning();
      return need(millisecondsOf(delay, 'delay') > 0 || 'error' in body, 'a delay or an error');
    case 'disturb':
      need(body.from !== body.to, 'two different members');
      return need(millisecondsOf(delay, 'delay') > 0 || loss > 0, 'a delay or a loss above 0');
    case 'isolate':
      return need(cluster.names.length > 1, 'several members: to cut off a client, use a link');
    case 'partition': {
      const { names } = cluster;
      const isApart = (a: string, b: string): boolean =>
        a !== b && !groups.some((group) => group.includes(a) && group.includes(b));
      const cuts = names.some((a) => names.some((b) => isApart(a, b)));
      return need(cuts, 'groups that separate at least two members');
    }
    case 'stop':
      return checkRunning();
    case 'addMember':
      if (cluster.names.length < SIZE.maximum) return;
      throw new ControlError(429, `a cluster has at most ${SIZE.maximum} members`);
    case 'waitForCall':
    case 'reached':
      return need(
        millisecondsOf(body.timeout ?? 0, 'timeout') <= WAIT_MINUTES_MAX * 60_000,
        `a timeout of at most ${WAIT_MINUTES_MAX}m`,
      );
  }
}
