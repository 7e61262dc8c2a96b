/** Hints that give the cause of a failed call and the next step. The error keeps etcd's text. */

import { errors } from '../../base/errors.ts';
import type { ClientError } from '../../client/errors.ts';

export const AUTHENTICATE = 'Auth/Authenticate';

const CHECK_QUORUM =
  'Run "etcdctl endpoint status" for each member, and start those that are down.';

export const NO_RESPONSE =
  'No response came in time. The cluster may have no quorum, or need a longer ' +
  `--command-timeout. ${CHECK_QUORUM}`;

export const NO_SPACE =
  'The NOSPACE alarm is raised. Free space with "etcdctl del", "compaction" and "defrag", ' +
  'then run "etcdctl alarm disarm".';

const NO_LOGIN =
  'The login timed out. It needs a quorum, so the member may still be running. Request /health ' +
  'from each member, which needs no login, and start those that are down.';

const REFUSED =
  'Check that the member is running, and that --endpoints and the TLS flags match it.';

const SILENT =
  'After its start, a member responds to no client until it has a quorum, so read its log, and ' +
  'start the members that are down. Otherwise check its host, --endpoints and the firewall.';

const JOINING = 'A member with --ext-join serves no gRPC until it has joined, so read its log.';

const BY_ERROR: readonly (readonly [Error, string])[] = [
  [errors.noLeader, `The member cannot reach a quorum, or is electing a leader. ${CHECK_QUORUM}`],
  [errors.timeout, `The cluster may have no quorum, or a slow disk. ${CHECK_QUORUM}`],
  [errors.memberNotEnoughStarted, `The change would leave no quorum. ${CHECK_QUORUM}`],
  [errors.userEmpty, 'Authentication is enabled. Log in with --user.'],
  [errors.noSpace, NO_SPACE],
  [
    errors.unhealthy,
    'A member is down, or has been connected for less than five seconds. Try again, or first ' +
      'remove the failed member.',
  ],
];

export function hintFor(error: ClientError): string | undefined {
  const { code, text, isUnsent, method } = error;
  const hasTimedOut = code === 'DEADLINE_EXCEEDED' || error.is(errors.timeout);
  if (method === AUTHENTICATE && hasTimedOut) return NO_LOGIN;
  if (method === 'Membership/MemberReplace' && error.is(errors.notLeader)) {
    return 'The leader was not reached at its advertised client URLs. Add it to --endpoints.';
  }
  const known = BY_ERROR.find(([each]) => error.is(each));
  if (known !== undefined) return known[1];
  if (isUnsent && (code === 'UNAVAILABLE' || code === 'DEADLINE_EXCEEDED')) {
    const cause = /desc = "(?:transport: )?(.*)"$/.exec(text)?.[1] ?? text;
    return `Could not connect (${cause}). ${adviceFor(cause)}`;
  }
  return code === 'DEADLINE_EXCEEDED' ? NO_RESPONSE : undefined;
}

function adviceFor(cause: string): string {
  if (/i\/o timeout|deadline exceeded/.test(cause)) return SILENT;
  return cause.includes('no application protocol') ? JOINING : REFUSED;
}
