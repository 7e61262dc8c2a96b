/**
 * A safety check for taking over the data directory of Go's etcd, whose WAL may have entries that
 * its backend lacks and that this server must therefore apply again.
 *
 * Older etcd releases check fewer permissions in a transaction than this server does: none for a
 * put's `prev_kv` or lease, and none in nested transactions. So etcd may have acknowledged a
 * transaction that this server would reject, and its writes would be lost. The log does not show
 * which patch release applied an entry, so the takeover is refused if there is such a transaction.
 */

import type { StagedRows } from '../../base/ports.ts';
import { finish } from '../../base/steps.ts';
import { type Index, NO_LEASE } from '../../base/types.ts';
import type { RequestOp, TxnRequest } from '../../codec/gen/etcdserverpb.ts';
import type { Entry } from '../../raft/messages.ts';
import { checkLeasesOf, checkTxnAccess } from './auth-apply.ts';
import { decodeCommand } from './entry.ts';
import { openState, type StateOptions } from './open-state.ts';

const BEFORE_3_7 = /^3\.[0-6]\./;
const NO_SECRETS: StateOptions['auth'] = {
  tokens: { assign: () => '', invalidateUsers() {}, enable() {}, disable() {} },
  passwords: { hashNow: () => 'unused' },
};

/**
 * Returns the index of the first of `entries` that an older etcd would authorize and this server
 * would not, or `null` if there is none. Permissions can change from entry to entry, so this
 * applies the entries as a trial to `rows`. That changes them only in memory, and the caller must
 * not write `rows` to disk afterwards.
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
      candidate &&
      checkTxnAccess(txn, candidate.who, state) === null &&
      finish(checkLeasesOf({ case: 'txn', value: txn }, candidate.who, state)) === null;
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
