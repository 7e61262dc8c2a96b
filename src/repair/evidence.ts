/**
 * Checks a rebuilt state against independent evidence: the digest that the member recorded while it
 * was healthy, and the rows that are still readable in the damaged backend.
 */

import { bucketRange, buckets, metaRows } from '../base/buckets.ts';
import { closing } from '../base/closing.ts';
import type { Rows } from '../base/ports.ts';
import type { Index, RowKey } from '../base/types.ts';
import { type Part, partOf } from '../base/write-sums.ts';
import { decodeCompactRevision, parseRecordKey } from '../mvcc/record.ts';
import { type GetRow, storedNumber } from '../replica/apply/position.ts';
import type { Rebuilding } from '../replica/apply/replay.ts';
import { digestOf, type StateDigest } from '../replica/apply/state-digest.ts';
import type { DamagedBackend, DigestRange, IntactRow } from '../storage/damaged-backend.ts';
import { compareWith, type RowSums, shareOfRow } from '../storage/digests.ts';
import { payloadOf } from '../storage/record.ts';
import { isValueOf } from '../storage/value-reader.ts';

/** A state machine that is being rebuilt, outside any replica. */
type State = Rebuilding['state'];

/** The rebuilt state is wrong, and must not be served. */
export class Mismatch extends Error {}

/** The evidence that a rebuilt state was checked against. */
export interface Proof {
  readonly evidence: readonly string[];
  /** False if part of the state, or some of the replayed entries, could not be checked. */
  readonly isVerified: boolean;
}

/** The surviving data that a rebuilt state can be checked against. */
export interface EvidenceSources {
  readonly digest: StateDigest | null;
  readonly backend: DamagedBackend | null;
  /** The damaged backend's applied index and compaction status; `null` if unreadable. */
  readonly position: Position | null;
  readonly pace: () => Promise<void>;
}

interface Position {
  readonly index: Index;
  /** Whether the last scheduled compaction had finished. */
  readonly isCompacted: boolean;
}

export async function positionOf(backend: DamagedBackend | null): Promise<Position | null> {
  for await (const { rows, isComplete } of backend?.digestRanges(bucketRange(buckets.meta)) ?? []) {
    if (!isComplete) return null;
    const values = new Map(rows.map(({ key, record }) => [key, payloadOf(record)]));
    const get: GetRow = (key) => values.get(key) ?? null;
    const isCompacted =
      decodeCompactRevision(get(metaRows.scheduledCompactRev)) ===
      decodeCompactRevision(get(metaRows.finishedCompactRev));
    return { index: storedNumber(get, metaRows.consistentIndex), isCompacted };
  }
  return null;
}

/**
 * Verifies a state that is being rebuilt by replaying the WAL. The state is compared with the
 * recorded digest and with the damaged backend when the replay reaches the applied index of each.
 */
export class ReplayCheck {
  readonly #witnesses: EvidenceSources;
  readonly #evidence: string[] = [];
  /** The index up to which the replayed entries are verified. */
  #confirmed: Index;

  /** The state at index `start` is trusted: it is empty, or was checked elsewhere. */
  constructor(witnesses: EvidenceSources, start: Index) {
    this.#witnesses = witnesses;
    this.#confirmed = start;
  }

  /** The highest applied index for which there is evidence. The replay must run up to it. */
  get lastIndex(): Index {
    const { digest, position } = this.#witnesses;
    return Math.max(digest?.index ?? 0, position?.index ?? 0);
  }

  /**
   * Compares `state` with any evidence for its applied index, and rejects with a `Mismatch` if they
   * differ. Call it after each replayed entry, and after any compaction that the entry starts.
   */
  async applied(state: State): Promise<void> {
    const { digest, backend, position, pace } = this.#witnesses;
    const index = state.appliedIndex;
    if (index === digest?.since) state.rows.writes?.restart(index);
    if (index === digest?.index) this.#compareDigest(state, digest);
    if (backend === null || index !== position?.index) return;
    const { rows, gaps } = await compareStates(backend, position, state, pace);
    const lost = gaps.size === 0 ? '' : `, where some ${[...gaps].join(' and ')} are lost`;
    this.#evidence.push(`${rows} rows of the damaged backend at index ${index}${lost}`);
    // The replay counts as verified even if the damaged backend lost rows of bucket `key`: a wrong
    // or missing write in the replay would shift the revisions of the rows that were compared.
    if ([...gaps].every((part) => part === 'keys')) this.#confirmed = index;
  }

  #compareDigest(state: State, recorded: StateDigest): void {
    const { writes } = state.rows;
    if (writes === null) return;
    const rebuilt = digestOf(state, writes);
    const name = `the digest recorded at index ${recorded.index}`;
    for (const [what, expected] of Object.entries(recorded.totals)) {
      const found = rebuilt.totals[what] ?? expected;
      if (found !== expected)
        throw new Mismatch(`its ${what} is ${found}, but ${expected} in ${name}`);
    }
    if (rebuilt.since !== recorded.since) return void this.#evidence.push(`the totals in ${name}`);
    for (const [part, sum] of Object.entries(recorded.sums)) {
      if (rebuilt.sums[part as Part] !== sum) throw new Mismatch(`its ${part} differ from ${name}`);
    }
    const isWhole = recorded.since <= this.#confirmed;
    this.#evidence.push(isWhole ? name : `${name}, with only totals up to ${recorded.since}`);
    if (isWhole) this.#confirmed = recorded.index;
  }

  proofOf({ appliedIndex }: State): Proof {
    const isVerified = this.#confirmed === appliedIndex && appliedIndex > 0;
    return { evidence: this.#evidence, isVerified };
  }
}

/** Compares the rows of the damaged backend and the rebuilt state at the same applied index. */
async function compareStates(
  backend: DamagedBackend,
  position: Position,
  state: State,
  pace: () => Promise<void>,
): Promise<{ readonly rows: number; readonly gaps: ReadonlySet<Part> }> {
  const { compactRevision } = state.store;
  const gaps = new Set<Part>();
  await using others = closing(new RowCursor(state.rows));
  const surplus = (key: RowKey): void => {
    if (partOf(key) === null) return;
    // The damaged backend may rightly lack a tombstone at the compacted revision, because older
    // etcd versions delete it during the compaction.
    const record = partOf(key) === 'keys' ? parseRecordKey(key) : null;
    if (record?.tombstone === true && record.main === compactRevision) return;
    throw new Mismatch(`it has ${nameOf(key)}, which the damaged backend does not have`);
  };
  let count = 0;
  for await (const stretch of backend.digestRanges()) {
    const part = partIn(stretch);
    if (part !== null && !stretch.isComplete) gaps.add(part);
    for (const key of await others.skipTo(stretch.from)) surplus(key);
    for (const row of stretch.rows) {
      if (partOf(row.key) === null || (!stretch.isComplete && part !== 'keys')) continue;
      for (const key of await others.skipTo(row.key)) if (stretch.isComplete) surplus(key);
      const value = await others.take(row.key);
      const mayBeGone =
        part === 'keys' &&
        !(stretch.isComplete && position.isCompacted) &&
        parseRecordKey(row.key).main <= compactRevision;
      if (value === null && mayBeGone) continue;
      compareRow(row, value);
      count++;
    }
    for (const key of await others.skipTo(stretch.to)) if (stretch.isComplete) surplus(key);
    await pace();
  }
  for (const key of await others.skipTo('\xff')) surplus(key);
  return { rows: count, gaps };
}

function partIn({ from }: DigestRange): Part | null {
  return partOf((from.startsWith('v') ? 'vn' : from) as RowKey);
}

/**
 * Compares a peer's snapshot with the damaged backend's readable revisions, and returns how many it
 * compared. The snapshot and the backend may have different applied indexes, because a revision is
 * immutable and the same on every member.
 */
export async function compareRevisions(
  { backend, pace }: EvidenceSources,
  rebuilt: Pick<Rows, 'walk'>,
  { revision, compactRevision }: { readonly revision: number; readonly compactRevision: number },
): Promise<number> {
  await using others = closing(new RowCursor(rebuilt, bucketRange(buckets.key)));
  let count = 0;
  for await (const row of backend?.rows(bucketRange(buckets.key)) ?? []) {
    const { main } = parseRecordKey(row.key);
    if (main > revision) break;
    await others.skipTo(row.key);
    const value = await others.take(row.key);
    if (value === null && main <= compactRevision) continue;
    compareRow(row, value);
    if (++count % 1000 === 0) await pace();
  }
  return count;
}

/**
 * Checks a peer's snapshot against the damaged backend's digests, for each range that has lost
 * revisions. Returns false if a range could not be checked, for example after a later compaction.
 */
export async function compareLostRevisions(
  { backend, pace }: EvidenceSources,
  rebuilt: Pick<Rows, 'walk'>,
): Promise<boolean> {
  let isAll = backend?.hasDigests === true;
  for await (const stretch of backend?.digestRanges(bucketRange(buckets.key)) ?? []) {
    await pace();
    if (stretch.isComplete) continue;
    const shares: RowSums[] = [];
    for await (const rows of rebuilt.walk({
      from: stretch.from as RowKey,
      to: stretch.to as RowKey,
    })) {
      for (const row of rows) shares.push(shareOfRow(row));
      if (shares.length > stretch.digest.count) break;
    }
    const match = compareWith(stretch.digest, shares);
    if (match === 'other values') {
      const last = nameOf(stretch.digest.last as RowKey);
      throw new Mismatch(`a value up to ${last} differs from the damaged backend's digest`);
    }
    isAll &&= match === 'same';
  }
  return isAll;
}

/**
 * Throws a `Mismatch` if the rebuilt `value` differs from the damaged backend's row. A large value
 * is compared by the checksum in its pointer, so its value file need not be readable.
 */
function compareRow({ key, record, pointer }: IntactRow, value: Uint8Array | null): void {
  if (value === null) throw new Mismatch(`it lacks ${nameOf(key)}, which the damaged backend has`);
  if (pointer === null ? payloadOf(record).equals(value) : isValueOf(pointer, value)) return;
  throw new Mismatch(`${nameOf(key)} differs from the damaged backend's`);
}

function nameOf(key: RowKey): string {
  const part = partOf(key);
  return part === 'keys' ? `revision ${parseRecordKey(key).main}` : `a record of ${part}`;
}

/** Iterates over rows in key order. */
class RowCursor {
  readonly #steps: ReturnType<Rows['walk']>;
  #rows: readonly { readonly key: RowKey; readonly value: Uint8Array }[] = [];
  #at = 0;

  constructor(rows: Pick<Rows, 'walk'>, range = { from: '"' as RowKey, to: '\xff' as RowKey }) {
    this.#steps = rows.walk(range);
  }

  /** Advances to the first row at or after `key`. Returns the keys of the skipped rows. */
  async skipTo(key: string): Promise<readonly RowKey[]> {
    const passed: RowKey[] = [];
    for (
      let row = await this.#peek();
      row !== undefined && row.key < key;
      row = await this.#peek()
    ) {
      passed.push(row.key);
      this.#at++;
    }
    return passed;
  }

  /** Consumes the next row and returns its value if it has this key; otherwise returns `null`. */
  async take(key: RowKey): Promise<Uint8Array | null> {
    const row = await this.#peek();
    if (row?.key !== key) return null;
    this.#at++;
    return row.value;
  }

  async #peek() {
    while (this.#at === this.#rows.length) {
      const step = await this.#steps.next();
      if (step.done === true) return undefined;
      this.#rows = [...step.value];
      this.#at = 0;
    }
    return this.#rows[this.#at];
  }

  async close(): Promise<void> {
    await this.#steps.return(undefined);
  }
}
