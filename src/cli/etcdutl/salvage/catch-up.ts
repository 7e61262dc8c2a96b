/**
 * Applies the last entries of the WAL to a state that may have lost rows. An entry is applied only
 * if its result cannot depend on lost data. Otherwise, all that it could change is marked
 * uncertain.
 */

import { ROOT } from '../../../auth/auth-store.ts';
import { finish } from '../../../base/steps.ts';
import {
  EMPTY_BYTES,
  EMPTY_KEY,
  hexId,
  type Key,
  type LeaseId,
  NO_LEASE,
} from '../../../base/types.ts';
import type { Compare, DeleteRangeRequest } from '../../../codec/gen/etcdserverpb.ts';
import { keyBounds } from '../../../mvcc/key-range.ts';
import type { Entry } from '../../../raft/messages.ts';
import { type Command, decodeCommand, storesV2Data } from '../../../replica/apply/entry.ts';
import {
  CHANGES,
  comparesContent,
  type Footprint,
  footprintOf,
  keepsPrevious,
  readsHistory,
} from '../../../replica/apply/footprint.ts';
import { type Rebuilding, replay } from '../../../replica/apply/replay.ts';
import type { Kind, Losses } from './losses.ts';
import { noteV2 } from './lost-rows.ts';

const DEPENDS_ON_LOSS = 'a write in the WAL depends on data that is lost';

export class CatchUp {
  /**
   * The number of entries that may have created a revision on the original member but created none
   * in this replay.
   */
  missedRevisions = 0;
  readonly #target: Rebuilding;
  readonly #losses: Losses;
  /** Keys with the right value, whose version or revisions may differ from the member's. */
  readonly #renumbered = new Set<Key>();
  /**
   * Whether alarm or auth data is uncertain, so the replay cannot tell which requests the member
   * refused.
   */
  #isBlind: boolean;

  /** `isRevisionKnown` is false if `target` may be behind the damaged backend's true revision. */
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
    const deletesAll = command.case === 'deleteRange' && state.refusal(command, who) === null;
    const deletable = covered.filter((key) => deletesAll || store.get(key) !== null);
    // A delete creates a revision only if it finds a key. If the member deleted a key that is now
    // lost, this replay may find nothing and fall one revision behind.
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

  /** Marks everything that a skipped entry could have changed as uncertain. */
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
    } else if (command.case === 'leaseCheckpoint') {
      for (const { id } of command.value.checkpoints)
        losses.add('lease', hexId(id), reason, 'uncertain');
    } else {
      const kind = CHANGES[command.case];
      if (kind !== null && kind !== 'key') doubt(kind, command.case);
      if (kind === 'alarm' || kind === 'auth') this.#isBlind = true;
    }
    for (const key of keys) losses.doubtKey(key, reason);
    if (keys.length + deletes.length === 0) return;
    losses.isHistoryBroken = true;
    this.missedRevisions++;
  }

  /** Decodes an entry's v3 request, or returns `null` if it has none. Lists a v2 write as lost. */
  #requestOf({ type, data }: Entry) {
    if (type !== 'normal' || data.length === 0) return null;
    const { command, who, v2 } = decodeCommand(data);
    if (v2 !== null && storesV2Data(v2))
      noteV2(`vn${Buffer.from(v2.path).toString('latin1')}`, this.#losses);
    return command === null ? null : { command, who };
  }

  #isCertain(command: Command, { compares, puts, ranges }: Footprint, user: string): boolean {
    const { auth, lessor } = this.#target.state;
    const losses = this.#losses;
    const kind = CHANGES[command.case];
    // Member and version changes depend on no key, user or alarm.
    if (kind === 'member' || kind === 'version') return true;
    if (this.#isBlind || (ranges.some(readsHistory) && losses.isHistoryBroken)) return false;
    if (kind === 'auth') return !losses.has('user') && !losses.has('role');
    // Using a lease needs permission for all its keys, which cannot be checked if keys are lost.
    const isPermitted = !auth.enabled || auth.hasRole(user, ROOT) || !this.#lacksKeys;
    if (command.case === 'leaseRevoke') return isPermitted;
    const knowsLease = (id: LeaseId): boolean =>
      isPermitted && !losses.doubtfulLeases.has(id) && (lessor.has(id) || !losses.has('lease'));
    return (
      compares.every((compare) => this.#canCompare(compare)) &&
      puts.every((put) => {
        if (keepsPrevious(put) && !this.#knows(put.key)) return false;
        return put.lease === NO_LEASE || knowsLease(put.lease);
      })
    );
  }

  #canCompare(compare: Compare): boolean {
    const { key, rangeEnd } = compare;
    if (rangeEnd !== EMPTY_KEY) return !this.#lacksKeys && this.#renumbered.size === 0;
    return this.#knows(key) && (comparesContent(compare) || !this.#renumbered.has(key));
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
