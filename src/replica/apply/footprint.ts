/**
 * Describes which parts of the state a command reads and changes, which is called its *footprint*.
 * The state machine uses this, and so does `etcdutl salvage`, which must decide without applying an
 * entry whether it depends on lost data. A new command, or a new field of a put, a delete or a
 * compare, does not compile until it is listed here, so that it cannot be overlooked.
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

/**
 * The part of the state that each command can change, or `null` if the command changes no stored
 * data. `leaseRevoke` is listed under `lease`, but also deletes the lease's keys.
 */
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

/**
 * The type `T` if `Fields` lists all its fields, and `never` otherwise. When a request message
 * gains a field, this file therefore stops compiling until the field is listed, which is a reminder
 * to check whether it changes what the request reads or writes.
 */
type Only<T, Fields extends keyof T> = keyof T extends Fields ? T : never;
type Put = Only<PutRequest, 'key' | 'value' | 'lease' | 'prevKv' | 'ignoreValue' | 'ignoreLease'>;

/**
 * The compares, puts, deletes and ranges that a command contains. For a transaction, these are the
 * ones in both branches and in all nested transactions, whether or not they will run.
 */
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

/**
 * Whether a range inside a transaction names a revision, so that it can fail with "required
 * revision has been compacted". As in etcd, that includes a negative revision, which outside a
 * transaction would mean the current one.
 */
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
