/** The Membership service, which etcd does not have: replaces a voter in one change. */

import { type ReplacementDeps, replaceMember } from '../../cluster/member-replacement.ts';
import type { Membership } from '../../codec/gen/methods.ts';
import type { Service } from '../calls/rpc.ts';
import { headerAt, type ServiceContext } from './context.ts';

export function createMembership(
  context: ServiceContext,
  deps: ReplacementDeps,
): Service<typeof Membership> {
  return {
    async memberReplace(request, caller) {
      await replaceMember(deps, request, caller);
      return { header: headerAt(context, 0), members: context.replica.view().members.list() };
    },
  };
}
