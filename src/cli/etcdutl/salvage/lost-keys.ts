/**
 * Finds the keys that are lost or uncertain because of damaged records.
 *
 * A record is stored under its revision, and the name of its key is inside. So a lost record may be
 * a newer value, or the deletion, of any key whose last readable record is older. Such keys are
 * uncertain, unless one of these rules that out:
 *
 * - The record is at or below a finished compaction, which leaves one record of each key.
 * - The index checkpoint has the last revision of each key.
 * - The damaged bytes still name a key, and its previous record confirms them.
 */

import { bucketRange, buckets } from '../../../base/buckets.ts';
import { readU64BE } from '../../../base/bytes.ts';
import { EMPTY_KEY, type Key, type Revision } from '../../../base/types.ts';
import { decodeKeyState } from '../../../codec/key-value.ts';
import { isLive, type KeyEntry, type KeyState, mainAt } from '../../../mvcc/key-index.ts';
import { firstRowOf, recordRowKey } from '../../../mvcc/record.ts';
import type { KvStore } from '../../../mvcc/store.ts';
import type { Tree } from '../../../mvcc/tree.ts';
import type { Damage, DamagedRow } from './backend-remains.ts';
import { covers, overlap, type Span } from './damaged-table.ts';
import { DELETED, type Losses } from './losses.ts';

interface KeyEvidence {
  readonly damage: Damage;
  /** `tree` and `store` are built from the readable records only. */
  readonly tree: Tree;
  readonly store: Pick<KvStore, 'get'>;
  /** Compaction has finished up to `finished`, and has deleted nothing above `scheduled`. */
  readonly finished: Revision;
  readonly scheduled: Revision;
  readonly checkpoint: { readonly tree: Tree; readonly revision: Revision } | null;
}

const { from, to } = bucketRange(buckets.key);
export const KEY_RECORDS: Span = { first: from, last: `${from}\xff` };
const UNREADABLE = 'its value is damaged';

export function findLostKeys(evidence: KeyEvidence, losses: Losses): void {
  const { damage, tree, finished, scheduled, checkpoint } = evidence;
  const gaps = damage.gaps.flatMap((gap) => overlap(gap, KEY_RECORDS) ?? []);
  const damaged = damage.rows.filter(({ key }) => key >= from && key < to);
  if (gaps.length + damaged.length === 0) return;
  losses.isHistoryBroken = true;
  if (checkpoint !== null) compareWithCheckpoint(tree, checkpoint, losses);
  const unexplained = checkpoint === null ? '' : firstRowOf(checkpoint.revision + 1);
  const names = new Names(evidence, losses);
  const unnamed = damaged.filter((row) => row.key >= unexplained && !names.add(row));
  names.doubtSiblings();
  const open = gaps.filter(({ last }) => last >= unexplained);
  const spans = [...open, ...unnamed.map(({ key }) => ({ first: key, last: key }))];
  for (const span of spans) losses.add('key', null, `the records ${revisionsOf(span)} are damaged`);

  const horizon =
    spans
      .map(({ last }) => last)
      .sort()
      .at(-1) ?? '';
  const supersedes = horizon >= firstRowOf(finished + 1);
  forEach(tree, (entry) => {
    if (!isLive(entry)) return;
    const row = recordRowKey(entry.modRevision, entry.modSub);
    if (supersedes && row < horizon) {
      losses.doubtKey(entry.key, 'a later record that is damaged may have changed it');
    } else if (entry.modRevision <= scheduled && open.some((gap) => covers(gap, row))) {
      losses.doubtKey(entry.key, 'it may have been deleted and compacted');
    }
  });
}

export function forEach(tree: Tree, visit: (entry: KeyEntry) => void): void {
  tree.scan(EMPTY_KEY, null, (entry) => {
    visit(entry);
    return true;
  });
}

/** Returns the revision encoded in a row key, or `null` if the key does not encode one. */
export function revisionOf(key: string): Revision | null {
  return key.length >= 18 && key.length <= 19 && key[9] === '_' ? readU64BE(key, 1) : null;
}

function revisionsOf({ first, last }: Span): string {
  const low = revisionOf(first) ?? 1;
  const high = revisionOf(last);
  if (high === null) return `from revision ${low} on`;
  return low === high ? `of revision ${low}` : `of revisions ${low} to ${high}`;
}

function compareWithCheckpoint(
  tree: Tree,
  checkpoint: NonNullable<KeyEvidence['checkpoint']>,
  losses: Losses,
): void {
  const rowOf = ({ modRevision, modSub }: KeyEntry): string => recordRowKey(modRevision, modSub);
  forEach(checkpoint.tree, (entry) => {
    const readable = tree.get(entry.key);
    if (readable !== null && rowOf(readable) >= rowOf(entry)) return;
    if (isLive(entry)) losses.loseKey(entry.key, UNREADABLE);
    else if (readable !== null && isLive(readable)) losses.keys.set(entry.key, DELETED);
  });
  forEach(tree, (entry) => {
    const isCovered = isLive(entry) && entry.modRevision <= checkpoint.revision;
    if (isCovered && checkpoint.tree.get(entry.key) === null) losses.keys.set(entry.key, DELETED);
  });
}

/** Works out from a damaged record's bytes which key it belongs to. */
class Names {
  readonly #evidence: KeyEvidence;
  readonly #losses: Losses;
  /** The last damaged record of each key. */
  readonly #last = new Map<Key, KeyState>();
  /**
   * Maps the create revision and version of a value that a damaged record overwrote to the revision
   * of that damaged record.
   */
  readonly #overwritten = new Map<string, Revision>();

  constructor(evidence: KeyEvidence, losses: Losses) {
    this.#evidence = evidence;
    this.#losses = losses;
  }

  /** Attributes a damaged record to its key, or returns false. Call it in revision order. */
  add({ key: row, bytes }: DamagedRow): boolean {
    const { store, finished } = this.#evidence;
    const claim = decoded(bytes);
    if (claim === null || claim.key === '' || claim.modRevision !== revisionOf(row)) return false;
    const { key, createRevision, modRevision, version } = claim;
    const read = store.get(key, Math.max(modRevision, finished));
    const named = this.#last.get(key);
    const before = (named?.modRevision ?? 0) > (read?.modRevision ?? 0) ? named : read;
    const isUpdate = before?.createRevision === createRevision && before.version + 1 === version;
    const isCreation = version === 1 && createRevision === modRevision;
    const isFirst = read === null && (isCreation || modRevision <= finished);
    if (!isUpdate && !isFirst) return false;
    const next = this.#nextRevision(key, modRevision);
    const successor = next === null ? null : store.get(key, next);
    if (!isUpdate && successor !== null && successor.createRevision !== createRevision)
      return false;
    this.#last.set(key, claim);
    if (isUpdate) this.#overwritten.set(`${createRevision} ${version - 1}`, modRevision);
    if (next !== null) return true;
    if (!isUpdate) this.#losses.guessedKeys.add(key);
    this.#losses.loseKey(key, isUpdate ? UNREADABLE : `${UNREADABLE}, and its name may be too`);
    return true;
  }

  #nextRevision(key: Key, after: Revision): Revision | null {
    const entry = this.#evidence.tree.get(key);
    if (entry === null || entry.modRevision <= after) return null;
    for (let at = 0; ; at++) if (mainAt(entry, at) > after) return mainAt(entry, at);
  }

  /**
   * Marks other keys that a damaged record could belong to as uncertain. A record is matched by
   * create revision and version, which keys that were created together can share.
   */
  doubtSiblings(): void {
    if (this.#overwritten.size === 0) return;
    forEach(this.#evidence.tree, ({ key, createRevision, modRevision, version }) => {
      if (modRevision < (this.#overwritten.get(`${createRevision} ${version}`) ?? 0)) {
        this.#losses.doubtKey(key, 'a damaged record may be its next version');
      }
    });
  }
}

function decoded(bytes: Buffer | null): KeyState | null {
  try {
    return bytes === null ? null : decodeKeyState(bytes);
  } catch {
    return null;
  }
}
