/**
 * The ReadIndex wait and the permission check for every read of keys that bypasses the Raft log.
 */

import type { Identity } from '../../auth/identity.ts';
import { EtcdError } from '../../base/errors.ts';
import type { RangeRequest, RequestOp, TxnRequest } from '../../codec/gen/etcdserverpb.ts';
import type { KeySizesRequest } from '../../codec/gen/extpb.ts';
import { checkTxnAccess } from '../../replica/apply/auth-apply.ts';
import type { Caller } from '../calls/access.ts';
import type { ServiceContext } from './context.ts';

type ReadRequest = RangeRequest | TxnRequest | KeySizesRequest;

/**
 * Runs `read` if the caller may read all keys of `request`. A linearizable request first waits for
 * the read barrier (ReadIndex).
 *
 * Safety: permissions are checked after the barrier, so that they are as recent as the keys.
 */
export function readKeys<T>(
  { replica, access }: ServiceContext,
  request: ReadRequest,
  caller: Caller | undefined,
  read: () => T | Promise<T>,
  onRefusal?: (error: EtcdError) => void,
): T | Promise<T> {
  const check = (who: Identity): EtcdError | null => {
    const refused =
      'compare' in request
        ? checkTxnAccess(request, who, replica.view())
        : access.auth.check(who, 'read', request.key, request.rangeEnd);
    if (refused !== null) onRefusal?.(refused);
    return refused;
  };
  if (isSerializable(request)) return access.guard(caller, check, read);
  // Given a caller, `readBarrier` can imitate how etcd fails reads at a leader change. Omit the
  // caller for a KeySizes request (recognized by `keyRevision`), because etcd has no such method.
  return replica.readBarrier('keyRevision' in request ? undefined : caller).then(
    () => access.guard(caller, check, read),
    (error: unknown) => {
      if (error instanceof EtcdError) onRefusal?.(error);
      throw error;
    },
  );
}

/** As in etcd, a transaction with only comparisons counts as serializable. */
function isSerializable(request: ReadRequest): boolean {
  if (!('compare' in request)) return 'serializable' in request && request.serializable;
  return request.success.every(isSerializableOp) && request.failure.every(isSerializableOp);
}

function isSerializableOp({ request }: RequestOp): boolean {
  return request?.case === 'requestRange' && request.value.serializable;
}
