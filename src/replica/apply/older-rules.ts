/**
 * The transactions that etcd before 3.7 applies, although this server refuses them:
 *
 * - Older patch releases check fewer permissions: none for a put's `prev_kv` or lease, and none in
 *   nested transactions.
 * - Members that did not propose a transaction skip its ranges, and so make its writes even if a
 *   range names a compacted or future revision.
 *
 * The log does not show which release applied an entry, so this server keeps to its own rules. It
 * does not propose such a transaction, doubts its keys if one arrives in the log, and does not take
 * over a WAL in which etcd may have acknowledged one.
 */

import type { Identity } from '../../auth/identity.ts';
import { type EtcdError, errors } from '../../base/errors.ts';
import type { StagedRows } from '../../base/ports.ts';
import { finish, type Steps } from '../../base/steps.ts';
import { type Index, NO_LEASE } from '../../base/types.ts';
import { isBefore } from '../../base/version.ts';
import type { RequestOp, TxnRequest } from '../../codec/gen/etcdserverpb.ts';
import type { Entry } from '../../raft/messages.ts';
import { checkLeasesOf, checkTxnAccess } from './auth-apply.ts';
import { decodeCommand } from './entry.ts';
import { footprintOf, readsHistory } from './footprint.ts';
import { openState, type StateOptions } from './open-state.ts';
import type { View } from './state-machine.ts';
import { checkPath } from './txn.ts';

/** Which rules of an older etcd differ for a transaction. */
export type OlderRules = 'permissions' | 'revisions';

const PERMISSION_ERRORS = [errors.permissionDenied, errors.userEmpty, errors.authOldRevision];
const REVISION_ERRORS = [errors.compacted, errors.futureRev];
const NO_SECRETS: StateOptions['auth'] = {
  tokens: { assign: () => '', invalidateUsers() {}, enable() {}, disable() {} },
  passwords: { hashNow: () => 'unused' },
};

/** Whether the cluster may have members that would apply `txn` even if this server refused it. */
export function dependsOnRelease(txn: TxnRequest, { auth, clusterVersion }: View): boolean {
  const depends = (op: RequestOp): boolean =>
    op.request?.case === 'requestTxn' ||
    (op.request?.case === 'requestRange' && readsHistory(op.request.value)) ||
    (auth.enabled && hasUncheckedField(op));
  return (txn.success.some(depends) || txn.failure.some(depends)) && isBefore(clusterVersion, 7);
}

/** Returns the error with which this server would refuse `txn` if it applied it now, or `null`. */
export function* refusalOf(txn: TxnRequest, who: Identity, view: View): Steps<EtcdError | null> {
  return (yield* permissionError(txn, who, view)) ?? (yield* checkPath(txn, view));
}

/**
 * Returns the rules by which an older etcd may have made the writes of a transaction that this
 * member has just refused with `error`, or `null` if every release refuses it.
 */
export function olderRulesFor(entry: Entry, error: EtcdError, view: View): OlderRules | null {
  if (!isBefore(view.clusterVersion, 7)) return null;
  const { command, who } = decodeCommand(entry.data);
  if (command?.case !== 'txn') return null;
  const { puts, deletes } = footprintOf(command);
  if (puts.length + deletes.length === 0) return null;
  if (REVISION_ERRORS.includes(error)) return 'revisions';
  if (!PERMISSION_ERRORS.includes(error)) return null;
  return olderEtcdPermits(command.value, who, view) ? 'permissions' : null;
}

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
  if (!isBefore(state.clusterVersion, 7)) return null;
  for (const entry of entries.slice(0, last + 1)) {
    const candidate = versionDependentTxn(entry);
    if (candidate !== null) {
      const { txn, who } = candidate;
      const isRefused = finish(permissionError(txn, who, state)) !== null;
      if (isRefused && olderEtcdPermits(txn, who, state)) return entry.index;
    }
    finish(state.apply(entry));
    await options.yieldToLoop();
  }
  return null;
}

function versionDependentTxn({ type, data }: Entry) {
  if (type !== 'normal' || data.length === 0) return null;
  const { command, who } = decodeCommand(data);
  if (command?.case !== 'txn') return null;
  const txn = command.value;
  // Every release refuses the put of a caller without a user, but not a nested one.
  const isVersionDependent = (op: RequestOp): boolean =>
    op.request?.case === 'requestTxn' || (who.user !== '' && hasUncheckedField(op));
  return [...txn.success, ...txn.failure].some(isVersionDependent) ? { txn, who } : null;
}

function hasUncheckedField({ request: op }: RequestOp): boolean {
  return op?.case === 'requestPut' && (op.value.prevKv || op.value.lease !== NO_LEASE);
}

function* permissionError(txn: TxnRequest, who: Identity, view: View): Steps<EtcdError | null> {
  const command = { case: 'txn', value: txn } as const;
  return checkTxnAccess(txn, who, view) ?? (yield* checkLeasesOf(command, who, view));
}

function olderEtcdPermits(txn: TxnRequest, who: Identity, view: View): boolean {
  const checked = (ops: readonly RequestOp[]): RequestOp[] =>
    ops.flatMap(({ request: op }): RequestOp[] => {
      if (op?.case === 'requestTxn') return [];
      if (op?.case !== 'requestPut') return [{ request: op }];
      return [{ request: { ...op, value: { ...op.value, prevKv: false, lease: NO_LEASE } } }];
    });
  const asChecked = { ...txn, success: checked(txn.success), failure: checked(txn.failure) };
  return checkTxnAccess(asChecked, who, view) === null;
}
