/** Sends MemberReplace to the leader, because the peer protocol cannot forward it. */

import { errors } from '../base/errors.ts';
import type { MemberListResponse } from '../codec/gen/etcdserverpb.ts';
import type { MemberReplaceRequest } from '../codec/gen/extpb.ts';
import { Membership } from '../codec/gen/methods.ts';
import { amended, ClientError } from './errors.ts';
import { methodOf, unaryMethods } from './rpc.ts';
import type { CallOptions, Connection } from './transport/connection.ts';

const memberReplace = methodOf(Membership.MemberReplace);
const PROBE_MS_MAX = 1000;
const RETRY_MS = 25;
const UNSUPPORTED =
  "the server cannot replace members, because it is Go's etcd, a proxy or an older etcd-node; " +
  'use member promote and member remove';

/** The timeout covers all attempts. With `options.endpoint`, only that member is asked. */
export async function replaceAtLeader(
  connection: Connection,
  request: MemberReplaceRequest,
  options: CallOptions = {},
): Promise<MemberListResponse> {
  const { waits } = connection;
  let { endpoint, timeoutMs = connection.timeoutMs } = options;
  const deadline = waits.now() + timeoutMs;
  for (;;) {
    try {
      return await connection.call(memberReplace, request, { ...options, endpoint, timeoutMs });
    } catch (error) {
      if (!(error instanceof ClientError)) throw error;
      if (error.code === 'UNIMPLEMENTED') throw amended(error, { text: UNSUPPORTED });
      if (!error.is(errors.notLeader) || options.endpoint !== undefined) throw error;
      await connection.pause(RETRY_MS, options.signal);
      endpoint = await findLeader(connection, deadline, options.signal);
      timeoutMs = deadline - waits.now();
      if (timeoutMs <= 0) throw error;
    }
  }
}

/** Looks for the leader among the client's endpoints, and then at the advertised client URLs. */
async function findLeader(
  connection: Connection,
  deadline: number,
  signal: AbortSignal | undefined,
): Promise<string | undefined> {
  const probe = (): CallOptions => {
    const leftMs = Math.max(1, deadline - connection.waits.now());
    return { signal, timeoutMs: Math.min(leftMs, PROBE_MS_MAX) };
  };
  const list = await connection.call(unaryMethods.memberList, {}, probe()).catch(() => null);
  if (list === null) return undefined;
  const ifLeader = async (endpoint: string): Promise<string> => {
    const { header, leader } = await connection.call(
      unaryMethods.status,
      {},
      { ...probe(), endpoint },
    );
    // An advertised URL such as localhost can lead to another cluster.
    if (header?.memberId === leader && header.clusterId === list.header?.clusterId) return endpoint;
    throw errors.notLeader;
  };
  const advertised = list.members.flatMap(({ clientUrls }) => clientUrls);
  return Promise.any(connection.endpoints.urls.map(ifLeader))
    .catch(() => Promise.any(advertised.map(ifLeader)))
    .catch(() => undefined);
}
