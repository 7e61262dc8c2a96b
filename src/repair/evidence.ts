/**
 * Compares a rebuilt state with what did not come from the rebuild: the digest that the member
 * recorded while it was healthy, and the rows that can still be read in the damaged backend.
 */

import { bucketRange, buckets, metaRows } from '../base/buckets.ts';
import type { Rows } from '../base/ports.ts';
import type { Index, RowKey } from '../base/types.ts';
import { type Part, partOf } from '../base/write-sums.ts';
import { decodeRevisionMark, parseRecordKey } from '../mvcc/record.ts';
import { type GetRow, storedNumber } from '../replica/position.ts';
import type { Rebuilding } from '../replica/replay.ts';
import { digestOf, type StateDigest } from '../replica/state-digest.ts';
import type { DamagedBackend, Remnant, Stretch } from '../storage/damaged-backend.ts';
import { compareWith, type Share, shareOfRow } from '../storage/digests.ts';
import { payloadOf } from '../storage/record.ts';
import { isValueOf } from '../storage/value-reader.ts';

/** One that is being rebuilt, outside any replica. */
type State = Rebuilding['state'];

/** The rebuilt state is wrong, and must not be served. */
export class Mismatch extends Error {}

/** What a rebuilt state was found to agree with. */
export interface Proof {
  readonly evidence: readonly string[];
  /** False if some of the state, or some of the entries behind it, was compared with nothing. */
  readonly isVerified: boolean;
}

/** What survived the damage. */
export interface Witnesses {
  readonly digest: StateDigest | null;
  readonly backend: DamagedBackend | null;
  /** Where the damaged backend stands; `null` if that is lost. */
  readonly position: Position | null;
  readonly pace: () => Promise<void>;
}

interface Position {
  readonly index: Index;
  /** No compaction is under way. */
  readonly isCompacted: boolean;
}

export async function positionOf(backend: DamagedBackend | null): Promise<Position | null> {
  for await (const { rows, isComplete } of backend?.stretches(bucketRange(buckets.meta)) ?? []) {
    if (!isComplete) return null;
    const values = new Map(rows.map(({ key, record }) => [key, payloadOf(record)]));
    const get: GetRow = (key) => values.get(key) ?? null;
    const isCompacted =
      decodeRevisionMark(get(metaRows.scheduledCompactRev)) ===
      decodeRevisionMark(get(metaRows.finishedCompactRev));
    return { index: storedNumber(get, metaRows.consistentIndex), isCompacted };
  }
  return null;
}

/** Follows a replay, and compares at each index that a witness can speak for. */
export class ReplayCheck {
  readonly #witnesses: Witnesses;
  readonly #evidence: string[] = [];
  /** All entries from the start up to here are confirmed. */
  #confirmed: Index;

  /** The state at `start` is not in doubt: it is empty, or was checked otherwise. */
  constructor(witnesses: Witnesses, start: Index) {
    this.#witnesses = witnesses;
    this.#confirmed = start;
  }

  /** How far the replay has to go. */
  get lastIndex(): Index {
    const { digest, position } = this.#witnesses;
    return Math.max(digest?.index ?? 0, position?.index ?? 0);
  }

  /** After each entry and its compaction. Rejects with a `Mismatch`. */
  async applied(state: State): Promise<void> {
    const { digest, backend, position, pace } = this.#witnesses;
    const index = state.appliedIndex;
    if (index === digest?.since) state.rows.writes?.restart(index);
    if (index === digest?.index) this.#compareDigest(state, digest);
    if (backend === null || index !== position?.index) return;
    const { rows, gaps } = await compareStates(backend, position, state, pace);
    const lost = gaps.size === 0 ? '' : `, where some ${[...gaps].join(' and ')} are lost`;
    this.#evidence.push(`${rows} rows of the damaged backend at index ${index}${lost}`);
    // A wrong or missing key would shift the revisions of those that can be read.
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

/** Both stand at the same index. */
async function compareStates(
  backend: DamagedBackend,
  position: Position,
  state: State,
  pace: () => Promise<void>,
): Promise<{ readonly rows: number; readonly gaps: ReadonlySet<Part> }> {
  const { compactRevision } = state.store;
  const gaps = new Set<Part>();
  const others = new RowCursor(state.rows);
  const surplus = (key: RowKey): void => {
    if (partOf(key) === null) return;
    // etcd: older versions delete the tombstone at the compacted revision.
    const record = partOf(key) === 'keys' ? parseRecordKey(key) : null;
    if (record?.tombstone === true && record.main === compactRevision) return;
    throw new Mismatch(`it has ${nameOf(key)}, which the damaged backend does not have`);
  };
  let count = 0;
  try {
    for await (const stretch of backend.stretches()) {
      const part = partIn(stretch);
      if (part !== null && !stretch.isComplete) gaps.add(part);
      for (const key of await others.passTo(stretch.from)) surplus(key);
      for (const row of stretch.rows) {
        if (partOf(row.key) === null || (!stretch.isComplete && part !== 'keys')) continue;
        for (const key of await others.passTo(row.key)) if (stretch.isComplete) surplus(key);
        const value = await others.take(row.key);
        const mayBeGone =
          part === 'keys' &&
          !(stretch.isComplete && position.isCompacted) &&
          parseRecordKey(row.key).main <= compactRevision;
        if (value === null && mayBeGone) continue;
        compareRow(row, value);
        count++;
      }
      for (const key of await others.passTo(stretch.to)) if (stretch.isComplete) surplus(key);
      await pace();
    }
    for (const key of await others.passTo('\xff')) surplus(key);
  } finally {
    await others.close();
  }
  return { rows: count, gaps };
}

function partIn({ from }: Stretch): Part | null {
  return partOf((from.startsWith('v') ? 'vn' : from) as RowKey);
}

/**
 * For a state from a peer, which may stand at another index. A revision of a key is the same on all
 * members for good. Resolves with the number of revisions compared.
 */
export async function compareRevisions(
  { backend, pace }: Witnesses,
  rebuilt: Pick<Rows, 'walk'>,
  { revision, compactRevision }: { readonly revision: number; readonly compactRevision: number },
): Promise<number> {
  const others = new RowCursor(rebuilt, bucketRange(buckets.key));
  let count = 0;
  try {
    for await (const row of backend?.rows(bucketRange(buckets.key)) ?? []) {
      const { main } = parseRecordKey(row.key);
      if (main > revision) break;
      await others.passTo(row.key);
      const value = await others.take(row.key);
      if (value === null && main <= compactRevision) continue;
      compareRow(row, value);
      if (++count % 1000 === 0) await pace();
    }
  } finally {
    await others.close();
  }
  return count;
}

/**
 * Compares a state from a peer with the digests of the ranges in which the damaged backend has lost
 * revisions. False if some could not be compared, for example after a later compaction.
 */
export async function compareLostRevisions(
  { backend, pace }: Witnesses,
  rebuilt: Pick<Rows, 'walk'>,
): Promise<boolean> {
  let isAll = backend?.hasDigests === true;
  for await (const stretch of backend?.stretches(bucketRange(buckets.key)) ?? []) {
    await pace();
    if (stretch.isComplete) continue;
    const shares: Share[] = [];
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

/** A large value is compared by its checksum, so it need not be readable. */
function compareRow({ key, record, pointer }: Remnant, value: Uint8Array | null): void {
  if (value === null) throw new Mismatch(`it lacks ${nameOf(key)}, which the damaged backend has`);
  if (pointer === null ? payloadOf(record).equals(value) : isValueOf(pointer, value)) return;
  throw new Mismatch(`${nameOf(key)} differs from the damaged backend's`);
}

function nameOf(key: RowKey): string {
  const part = partOf(key);
  return part === 'keys' ? `revision ${parseRecordKey(key).main}` : `a record of ${part}`;
}

/** Goes through rows in order. */
class RowCursor {
  readonly #steps: ReturnType<Rows['walk']>;
  #rows: readonly { readonly key: RowKey; readonly value: Uint8Array }[] = [];
  #at = 0;

  constructor(rows: Pick<Rows, 'walk'>, range = { from: '"' as RowKey, to: '\xff' as RowKey }) {
    this.#steps = rows.walk(range);
  }

  /** The keys of the rows that it passes. */
  async passTo(key: string): Promise<readonly RowKey[]> {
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

  /** The value of the next row, if that has this key. */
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
      [this.#rows, this.#at] = [[...step.value], 0];
    }
    return this.#rows[this.#at];
  }

  async close(): Promise<void> {
    await this.#steps.return(undefined);
  }
}
