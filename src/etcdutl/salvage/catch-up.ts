/**
 * Applies the last entries of the WAL to a state that may have holes. An entry is applied only if
 * its result cannot depend on what is lost. Otherwise all that it could have changed is uncertain.
 */

import { ROOT } from '../../auth/auth-store.ts';
import { finish } from '../../base/steps.ts';
import {
  EMPTY_BYTES,
  EMPTY_KEY,
  hexId,
  type Key,
  type LeaseId,
  NO_LEASE,
} from '../../base/types.ts';
import {
  AlarmType,
  type Compare,
  type DeleteRangeRequest,
  decodeInternalRaftRequest,
  type PutRequest,
  type RequestOp,
} from '../../codec/gen/etcdserverpb.ts';
import { decodeV2Request, isV2Request } from '../../codec/v2-request.ts';
import { decode } from '../../codec/wire.ts';
import { keyBounds } from '../../mvcc/key-range.ts';
import type { Entry } from '../../raft/messages.ts';
import { checkCommand } from '../../replica/auth-apply.ts';
import { type Command, commandOf } from '../../replica/entry.ts';
import { type Rebuilding, replay } from '../../replica/replay.ts';
import type { Kind, Losses } from './losses.ts';
import { noteV2 } from './lost-rows.ts';

/** What a request reads and may write, in whichever branch of a transaction. */
interface Footprint {
  readonly compares: Compare[];
  readonly puts: PutRequest[];
  readonly deletes: DeleteRangeRequest[];
  readsHistory: boolean;
}

const CHANGES_AUTH = /^auth(?!enticate|Status|.*(Get|List)$)/;
/** Commands whose result does not depend on any key, user or alarm. */
const OF_CLUSTER: Partial<Record<Command['case'], Kind>> = {
  clusterMemberAttrSet: 'member',
  clusterVersionSet: 'version',
  downgradeInfoSet: 'version',
};
const DEPENDS_ON_LOSS = 'a write in the WAL depends on data that is lost';

export class CatchUp {
  /** How many entries may have used a revision that this state has not. */
  missedRevisions = 0;
  readonly #target: Rebuilding;
  readonly #losses: Losses;
  /** Keys with the right value, whose version or revisions may differ from the member's. */
  readonly #renumbered = new Set<Key>();
  /** It is not known which requests an alarm or a permission would refuse. */
  #isBlind: boolean;

  /** `isRevisionKnown`: the state is at the revision that the member had. */
  constructor(target: Rebuilding, losses: Losses, isRevisionKnown: boolean) {
    this.#target = target;
    this.#losses = losses;
    const lacksUsers = losses.has('user') || losses.has('role');
    this.#isBlind =
      losses.has('alarm') || losses.has('auth') || (lacksUsers && target.state.auth.enabled);
    if (!isRevisionKnown) this.missedRevisions++;
  }

  async apply(entry: Entry): Promise<void> {
    const request = this.#requestOf(entry);
    if (request === null) return replay(this.#target, [entry]);
    const { command, who } = request;
    const footprint = footprintOf(command);
    if (!this.#isCertain(command, footprint, who.user)) {
      this.skip(entry, DEPENDS_ON_LOSS);
      return replay(this.#target, [{ ...entry, data: EMPTY_BYTES }]);
    }
    const { state } = this.#target;
    const { store } = state;
    const { revision } = store;
    const unknown = new Set(
      footprint.puts.map(({ key }) => key).filter((key) => !this.#knows(key)),
    );
    const covered = footprint.deletes.flatMap((range) => this.#lostIn(range));
    const isAllowed = !checkCommand(command, who, state) && !state.alarms.has(AlarmType.CORRUPT);
    const deletesAll = command.case === 'deleteRange' && isAllowed;
    const deletable = covered.filter((key) => deletesAll || store.get(key) !== null);
    // Whether it deletes anything decides whether it uses a revision.
    const mayDiffer =
      command.case === 'leaseRevoke'
        ? this.#lacksKeys
        : covered.length > 0 || (footprint.deletes.length > 0 && this.#lacksUnnamedKeys);
    await replay(this.#target, [entry]);
    if (mayDiffer) this.missedRevisions++;
    for (const key of deletable) if (store.get(key) === null) this.#losses.keys.delete(key);
    for (const { key } of footprint.puts) {
      if ((store.get(key)?.modRevision ?? 0) <= revision) continue;
      if (unknown.has(key) || this.missedRevisions > 0) this.#renumbered.add(key);
      this.#losses.keys.delete(key);
    }
  }

  /** Lists what an entry that is not applied could have changed. */
  skip(entry: Entry, reason: string): void {
    const losses = this.#losses;
    const doubt = (kind: Kind, what: string): void =>
      losses.add(kind, `${what} at index ${entry.index}`, reason, 'uncertain');
    if (entry.type !== 'normal') return doubt('member', 'change');
    const command = this.#requestOf(entry)?.command;
    if (command === undefined) return;
    const { store, lessor } = this.#target.state;
    const { puts, deletes } = footprintOf(command);
    const keys = puts.map(({ key }) => key);
    for (const { key, rangeEnd } of deletes) {
      finish(store.visitRange(key, rangeEnd, (found) => keys.push(found.key) > 0));
    }
    if (command.case === 'leaseGrant' || command.case === 'leaseRevoke') {
      const { id } = command.value;
      if (command.case === 'leaseRevoke')
        for (const key of lessor.get(id)?.keys ?? []) keys.push(key);
      losses.doubtfulLeases.add(id);
      losses.add('lease', hexId(id), reason, 'uncertain');
    } else if (command.case === 'alarm' || CHANGES_AUTH.test(command.case)) {
      doubt(command.case === 'alarm' ? 'alarm' : 'auth', command.case);
      this.#isBlind = true;
    } else if (command.case === 'leaseCheckpoint') {
      for (const { id } of command.value.checkpoints)
        losses.add('lease', hexId(id), reason, 'uncertain');
    } else {
      const kind = command.case === 'compaction' ? 'compaction' : OF_CLUSTER[command.case];
      if (kind !== undefined) doubt(kind, command.case);
    }
    for (const key of keys) losses.doubtKey(key, reason);
    if (keys.length + deletes.length === 0) return;
    losses.isHistoryBroken = true;
    this.missedRevisions++;
  }

  /** `null` for entries that change no v3 data. v2 writes are listed as lost. */
  #requestOf({ type, data }: Entry) {
    if (type !== 'normal' || data.length === 0) return null;
    if (isV2Request(data)) {
      const request = decodeV2Request(data);
      const command = commandOf(request);
      if (command !== null) return { command, who: { user: '', revision: 0 } };
      const { method, path } = request;
      const row = `vn${Buffer.from(path).toString('latin1')}`;
      if (method === 'PUT' || method === 'POST') noteV2(row, this.#losses);
      return null;
    }
    const { header, request: command } = decode(decodeInternalRaftRequest, data);
    const who = { user: header?.username ?? '', revision: header?.authRevision ?? 0 };
    return command === null ? null : { command, who };
  }

  #isCertain(command: Command, { compares, puts, readsHistory }: Footprint, user: string): boolean {
    const { auth, lessor } = this.#target.state;
    const losses = this.#losses;
    if (command.case in OF_CLUSTER) return true;
    if (this.#isBlind || (readsHistory && losses.isHistoryBroken)) return false;
    if (CHANGES_AUTH.test(command.case)) return !losses.has('user') && !losses.has('role');
    // Using a lease takes permission for all keys that are attached to it.
    const isPermitted = !auth.enabled || auth.hasRole(user, ROOT) || !this.#lacksKeys;
    if (command.case === 'leaseRevoke') return isPermitted;
    const knowsLease = (id: LeaseId): boolean =>
      isPermitted && !losses.doubtfulLeases.has(id) && (lessor.has(id) || !losses.has('lease'));
    return (
      compares.every((compare) => this.#canCompare(compare)) &&
      puts.every(({ key, lease, ignoreValue, ignoreLease }) => {
        if ((ignoreValue || ignoreLease) && !this.#knows(key)) return false;
        return lease === NO_LEASE || knowsLease(lease);
      })
    );
  }

  #canCompare({ key, rangeEnd, targetUnion }: Compare): boolean {
    if (rangeEnd !== EMPTY_KEY) return !this.#lacksKeys && this.#renumbered.size === 0;
    const isOfContent = targetUnion?.case === 'value' || targetUnion?.case === 'lease';
    return this.#knows(key) && (isOfContent || !this.#renumbered.has(key));
  }

  #knows(key: Key): boolean {
    if (this.#losses.keys.has(key)) return false;
    return !this.#lacksUnnamedKeys || this.#target.state.store.get(key) !== null;
  }

  get #lacksUnnamedKeys(): boolean {
    return this.#losses.has('key') || this.#losses.guessedKeys.size > 0;
  }

  get #lacksKeys(): boolean {
    return this.#losses.keys.size > 0 || this.#lacksUnnamedKeys;
  }

  #lostIn({ key, rangeEnd }: DeleteRangeRequest): readonly Key[] {
    const { keys } = this.#losses;
    if (rangeEnd === EMPTY_KEY) return keys.has(key) ? [key] : [];
    const { from, to } = keyBounds(key, rangeEnd);
    return [...keys.keys()].filter((lost) => lost >= from && (to === null || lost < to));
  }
}

function footprintOf(command: Command): Footprint {
  const footprint: Footprint = { compares: [], puts: [], deletes: [], readsHistory: false };
  const add = ({ request }: RequestOp): void => {
    if (request?.case === 'requestPut') footprint.puts.push(request.value);
    if (request?.case === 'requestDeleteRange') footprint.deletes.push(request.value);
    if (request?.case === 'requestRange' && request.value.revision > 0)
      footprint.readsHistory = true;
    if (request?.case !== 'requestTxn') return;
    const { compare, success, failure } = request.value;
    footprint.compares.push(...compare);
    for (const op of [...success, ...failure]) add(op);
  };
  if (command.case === 'put') footprint.puts.push(command.value);
  if (command.case === 'deleteRange') footprint.deletes.push(command.value);
  if (command.case === 'txn') add({ request: { case: 'requestTxn', value: command.value } });
  return footprint;
}
