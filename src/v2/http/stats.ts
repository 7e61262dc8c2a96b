/**
 * Serves `/v2/stats/self` and `/v2/stats/leader`. The responses identify members, so the caller
 * needs permission to list members.
 */

import { hexId } from '../../base/types.ts';
import { goDuration } from '../../go-forms/duration.ts';
import { type Call, HttpError, respondJson } from './call.ts';
import type { Context } from './context.ts';
import { listMembers } from './members.ts';

export async function serveSelfStats(context: Context, call: Call): Promise<void> {
  const { config, replica, traffic, clock } = context;
  await listMembers(context, call);
  respondJson(call, 200, {
    name: config.name,
    id: hexId(replica.memberId),
    state: replica.isLeader ? 'StateLeader' : 'StateFollower',
    startTime: new Date(traffic.startedMs),
    leaderInfo: {
      leader: replica.lead === null ? '' : hexId(replica.lead),
      uptime: goDuration(clock.now() - traffic.leaderSinceMs),
      startTime: new Date(traffic.leaderSinceMs),
    },
    recvAppendRequestCnt: traffic.received,
    sendAppendRequestCnt: traffic.sent,
  });
}

export async function serveLeaderStats(context: Context, call: Call): Promise<void> {
  const { replica, traffic } = context;
  const others = (await listMembers(context, call)).filter(({ id }) => id !== replica.memberId);
  if (!replica.isLeader) throw new HttpError(403, 'not current leader');
  const followers = Object.fromEntries(
    others.map(({ id }) => [hexId(id), traffic.followerStats(id)]),
  );
  respondJson(call, 200, { leader: hexId(replica.memberId), followers });
}
