/**
 * Older etcd releases check fewer permissions in a transaction: none for a put's `prev_kv` or
 * lease, and none in nested transactions. The log does not show which patch release applied an
 * entry, so we refuse a takeover if replay would reject what etcd may have acknowledged.
 */

import type { StagedRows } from '../../base/ports.ts';
import { finish } from '../../base/steps.ts';
import { type Index, NO_LEASE } from '../../base/types.ts';
import type { RequestOp, TxnRequest } from '../../codec/gen/etcdserverpb.ts';
import type { Entry } from '../../raft/messages.ts';
import { checkTxnAccess } from './auth-apply.ts';
import { decodeCommand } from './entry.ts';
import { openState, type StateOptions } from './open-state.ts';

const BEFORE_3_7 = /^3\.[0-6]\./;
const NO_SECRETS: StateOptions['auth'] = {
  tokens: { assign: () => '', invalidateUsers() {}, enable() {}, disable() {} },
  passwords: { hashNow: () => 'unused' },
};

/**
 * Returns the index of the first entry that an older etcd would authorize and this server would
 * not, or `null`. It applies entries to `rows`, which must not be flushed afterwards.
 */
export async function ambiguousEntry(
  options: Pick<StateOptions, 'config' | 'clock' | 'yieldToLoop'>,
  rows: StagedRows,
  entries: readonly Entry[],
): Promise<Index | null> {
  const last = entries.findLastIndex((entry) => versionDependentTxn(entry) !== null);
  if (last < 0) return null;
  const state = await openState({ ...options, auth: NO_SECRETS, space: () => true }, rows);
  if (!BEFORE_3_7.test(state.clusterVersion)) return null;
  for (const entry of entries.slice(0, last + 1)) {
    const candidate = versionDependentTxn(entry);
    const allows = (txn: TxnRequest) =>
      candidate && checkTxnAccess(txn, candidate.who, state) === null;
    if (candidate && !allows(candidate.txn) && allows(asCheckedByOlderEtcd(candidate.txn)))
      return entry.index;
    finish(state.apply(entry));
    await options.yieldToLoop();
  }
  return null;
}

function versionDependentTxn({ type, data }: Entry) {
  if (type !== 'normal' || data.length === 0) return null;
  const { command, who } = decodeCommand(data);
  if (who.user === '' || command?.case !== 'txn') return null;
  const txn = command.value;
  const isVersionDependent = ({ request: op }: RequestOp): boolean =>
    op?.case === 'requestTxn' ||
    (op?.case === 'requestPut' && (op.value.prevKv || op.value.lease !== NO_LEASE));
  if (![...txn.success, ...txn.failure].some(isVersionDependent)) return null;
  return { txn, who };
}

function asCheckedByOlderEtcd(txn: TxnRequest): TxnRequest {
  const checked = (ops: readonly RequestOp[]): RequestOp[] =>
    ops.flatMap(({ request: op }): RequestOp[] => {
      if (op?.case === 'requestTxn') return [];
      if (op?.case !== 'requestPut') return [{ request: op }];
      return [{ request: { ...op, value: { ...op.value, prevKv: false, lease: NO_LEASE } } }];
    });
  return { ...txn, success: checked(txn.success), failure: checked(txn.failure) };
}
