/** Rewrites member lists, so that a client that discovers members stays on its link. */

import { contiguous } from '../../../base/message.ts';
import {
  decodeMemberListResponse,
  encodeMemberListResponse,
} from '../../../codec/gen/etcdserverpb.ts';
import { decode, encode } from '../../../codec/wire.ts';
import type { RpcGate } from '../../../server/calls/rpc-gate.ts';

/** Maps member URLs to link URLs for the client at `address`. Undefined means no rewriting. */
type RoutesOf = (address: string) => ReadonlyMap<string, string> | undefined;

export function advertisingLinks(gate: RpcGate, routesOf: RoutesOf): RpcGate {
  return {
    ...gate,
    unary(method, request, caller) {
      const routes = method.name === 'MemberList' ? routesOf(caller.address ?? '') : undefined;
      const response = gate.unary(method, request, caller);
      if (routes === undefined) return response;
      return Promise.resolve(response).then((bytes) => {
        const list = decode(decodeMemberListResponse, contiguous(bytes));
        const members = list.members.map((member) => ({
          ...member,
          clientUrls: member.clientUrls.map((url) => routes.get(url) ?? url),
        }));
        return encode(encodeMemberListResponse, { ...list, members });
      });
    },
  };
}
