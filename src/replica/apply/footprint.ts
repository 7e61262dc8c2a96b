/**
 * What a command reads and changes, for the state machine and for tools that must reason about an
 * entry without applying it. A new command, or a new field of a put, a delete or a compare, does
 * not compile until it is listed here.
 */

import {
  type Compare,
  CompareTarget,
  type DeleteRangeRequest,
  type PutRequest,
  type RangeRequest,
  type RequestOp,
} from '../../codec/gen/etcdserverpb.ts';
import type { Command } from './entry.ts';

/** The part of the state that each command can change. `leaseRevoke` also deletes keys. */
export const CHANGES = {
  put: 'key',
  deleteRange: 'key',
  txn: 'key',
  compaction: 'compaction',
  leaseGrant: 'lease',
  leaseRevoke: 'lease',
  leaseCheckpoint: 'ttl',
  alarm: 'alarm',
  clusterMemberAttrSet: 'member',
  clusterVersionSet: 'version',
  downgradeInfoSet: 'version',
  authEnable: 'auth',
  authDisable: 'auth',
  authUserAdd: 'auth',
  authUserDelete: 'auth',
  authUserChangePassword: 'auth',
  authUserGrantRole: 'auth',
  authUserRevokeRole: 'auth',
  authRoleAdd: 'auth',
  authRoleDelete: 'auth',
  authRoleGrantPermission: 'auth',
  authRoleRevokePermission: 'auth',
  range: null,
  authenticate: null,
  authStatus: null,
  authUserGet: null,
  authUserList: null,
  authRoleGet: null,
  authRoleList: null,
  downgradeVersionTest: null,
} as const satisfies Record<Command['case'], string | null>;

/** `T`, or `never` if it has a field that is not among `Fields`. */
type Only<T, Fields extends keyof T> = keyof T extends Fields ? T : never;
type Put = Only<PutRequest, 'key' | 'value' | 'lease' | 'prevKv' | 'ignoreValue' | 'ignoreLease'>;

/** The operations of a command, in all branches of a transaction. */
export interface Footprint {
  readonly compares: Only<Compare, 'key' | 'rangeEnd' | 'result' | 'target' | 'targetUnion'>[];
  readonly puts: Put[];
  readonly deletes: Only<DeleteRangeRequest, 'key' | 'rangeEnd' | 'prevKv'>[];
  readonly ranges: RangeRequest[];
}

/** Whether what the put stores depends on the key's previous value or lease. */
export function keepsPrevious({ ignoreValue, ignoreLease }: Put): boolean {
  return ignoreValue || ignoreLease;
}

/** Whether a range in a txn can fail as compacted. Even one with a negative revision can. */
export function readsHistory({ revision }: RangeRequest): boolean {
  return revision !== 0;
}

export function comparesContent({ target }: Compare): boolean {
  return target === CompareTarget.VALUE || target === CompareTarget.LEASE;
}

export function footprintOf(command: Command): Footprint {
  const footprint: Footprint = { compares: [], puts: [], deletes: [], ranges: [] };
  const add = ({ request }: RequestOp): void => {
    if (request?.case === 'requestPut') footprint.puts.push(request.value);
    else if (request?.case === 'requestDeleteRange') footprint.deletes.push(request.value);
    else if (request?.case === 'requestRange') footprint.ranges.push(request.value);
    else if (request !== null) {
      const { compare, success, failure } = request.value;
      footprint.compares.push(...compare);
      for (const op of [...success, ...failure]) add(op);
    }
  };
  if (command.case === 'put') footprint.puts.push(command.value);
  if (command.case === 'deleteRange') footprint.deletes.push(command.value);
  if (command.case === 'txn') add({ request: { case: 'requestTxn', value: command.value } });
  return footprint;
}
