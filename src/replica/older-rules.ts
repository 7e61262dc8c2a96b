/**
 * Older releases of etcd check fewer permissions in a transaction: none for `prev_kv` or the lease
 * of a put, and none in nested transactions. Which patch releases do, the log does not say. Entries
 * that such a server has acknowledged, but not yet stored, must not be refused by its successor.
 */

import type { StagedRows } from '../base/ports.ts';
import { finish } from '../base/steps.ts';
import { type Index, NO_LEASE } from '../base/types.ts';
import {
  decodeInternalRaftRequest,
  type RequestOp,
  type TxnRequest,
} from '../codec/gen/etcdserverpb.ts';
import { isV2Request } from '../codec/v2-request.ts';
import { decode } from '../codec/wire.ts';
import type { Entry } from '../raft/messages.ts';
import { checkTxnAccess } from './auth-apply.ts';
import { openState, type StateOptions } from './open-state.ts';

const BEFORE_3_7 = /^3\.[0-6]\./;
const NO_SECRETS: StateOptions['auth'] = {
  tokens: { assign: () => '', invalidateUsers() {}, enable() {}, disable() {} },
  passwords: { hashNow: () => 'unused' },
};

/**
 * The first of the entries behind `rows` whose result depends on who applies it; `null` if there is
 * none. It tries them out, so what is staged in `rows` must not be flushed afterwards.
 */
export async function ambiguousEntry(
  options: Pick<StateOptions, 'config' | 'clock' | 'breathe'>,
  rows: StagedRows,
  entries: readonly Entry[],
): Promise<Index | null> {
  const last = entries.findLastIndex((entry) => doubtfulTxn(entry) !== null);
  if (last < 0) return null;
  const state = await openState({ ...options, auth: NO_SECRETS, space: () => true }, rows);
  if (!BEFORE_3_7.test(state.clusterVersion)) return null;
  for (const entry of entries.slice(0, last + 1)) {
    const doubtful = doubtfulTxn(entry);
    const allows = (txn: TxnRequest) =>
      doubtful && checkTxnAccess(txn, doubtful.who, state) === null;
    if (doubtful && !allows(doubtful.txn) && allows(asOlderSee(doubtful.txn))) return entry.index;
    finish(state.apply(entry));
    await options.breathe();
  }
  return null;
}

function doubtfulTxn({ type, data }: Entry) {
  if (type !== 'normal' || data.length === 0 || isV2Request(data)) return null;
  const { header, request } = decode(decodeInternalRaftRequest, data);
  if (header === null || header.username === '' || request?.case !== 'txn') return null;
  const txn = request.value;
  const isDoubtful = ({ request: op }: RequestOp): boolean =>
    op?.case === 'requestTxn' ||
    (op?.case === 'requestPut' && (op.value.prevKv || op.value.lease !== NO_LEASE));
  if (![...txn.success, ...txn.failure].some(isDoubtful)) return null;
  return { txn, who: { user: header.username, revision: header.authRevision } };
}

function asOlderSee(txn: TxnRequest): TxnRequest {
  const checked = (ops: readonly RequestOp[]): RequestOp[] =>
    ops.flatMap(({ request: op }): RequestOp[] => {
      if (op?.case === 'requestTxn') return [];
      if (op?.case !== 'requestPut') return [{ request: op }];
      return [{ request: { ...op, value: { ...op.value, prevKv: false, lease: NO_LEASE } } }];
    });
  return { ...txn, success: checked(txn.success), failure: checked(txn.failure) };
}
