/** Rewrites member lists, so that a client that discovers members stays on its link. */

import { contiguous } from '../../../base/message.ts';
import type { MemberId } from '../../../base/types.ts';
import {
  decodeMemberListResponse,
  encodeMemberListResponse,
} from '../../../codec/gen/etcdserverpb.ts';
import { decode, encode } from '../../../codec/wire.ts';
import type { Caller } from '../../../server/calls/access.ts';
import type { Advertised, RpcGate } from '../../../server/calls/rpc-gate.ts';

interface Detour {
  urlFor(target: string): Promise<string>;
}

/** `clientUrlsOf` returns undefined for a member that was started separately. Its URLs stay. */
export function advertisingLinks(
  gate: RpcGate,
  linkOf: (caller: Caller) => Detour | null,
  clientUrlsOf: (id: MemberId) => readonly string[] | undefined,
): RpcGate {
  async function advertise<M extends Advertised>(members: readonly M[], link: Detour | null) {
    if (link === null) return members;
    const routed = members.map(async (member) => {
      const targets = clientUrlsOf(member.id);
      if (targets === undefined || member.clientUrls.length === 0) return member;
      return { ...member, clientUrls: await Promise.all(targets.map((url) => link.urlFor(url))) };
    });
    return Promise.all(routed);
  }
  return {
    ...gate,
    advertise: (members, caller) => advertise(members, linkOf(caller)),
    unary(method, request, caller) {
      const link = method.name === 'MemberList' ? linkOf(caller) : null;
      const response = gate.unary(method, request, caller);
      if (link === null) return response;
      return Promise.resolve(response).then(async (bytes) => {
        const list = decode(decodeMemberListResponse, contiguous(bytes));
        const members = await advertise(list.members, link);
        return encode(encodeMemberListResponse, { ...list, members });
      });
    },
  };
}
