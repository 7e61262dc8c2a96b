/** Reads the entries before the last snapshot record, from which a backend can be rebuilt. */

import type { Disk } from '../base/ports.ts';
import type { Index, Term } from '../base/types.ts';
import { decodeEntry, decodeHardState } from '../codec/raftpb.ts';
import { decodeWalSnapshot } from '../codec/walpb.ts';
import { DecodeError } from '../codec/wire.ts';
import type { Entry } from '../raft/messages.ts';
import { RecordType, type WalRecord } from './record.ts';
import { listSegments, scanSegment } from './scan.ts';
import { WalCorruptError } from './segment.ts';

/**
 * Passes the entries in (`after`, `upTo`] to `take`. `upTo` is the index of a snapshot record.
 * Returns false if the entries cannot reproduce that snapshot, because segments were purged or
 * damaged, or state came from a restore or a peer. Whatever `take` has built is then invalid.
 */
export async function readHistory(
  disk: Disk,
  dir: string,
  { after, upTo }: { readonly after: Index; readonly upTo: Index },
  take: (entries: readonly Entry[]) => Promise<void>,
): Promise<boolean> {
  if (upTo <= after) return true;
  const history = new History(after, upTo);
  const segments = await listSegments(disk, dir);
  const first = segments.findLastIndex(({ firstIndex }) => firstIndex <= after);
  if (first < 0) return false;
  try {
    for (const { file } of segments.slice(first)) {
      for await (const records of scanSegment(disk, `${dir}/${file}`)) {
        if (!records.every((record) => history.isComplete || history.add(record))) return false;
        await take(history.takeCommitted());
        if (history.isComplete) return true;
      }
    }
  } catch (error) {
    if (!(error instanceof WalCorruptError || error instanceof DecodeError)) throw error;
  }
  return false;
}

class History {
  isComplete = false;
  readonly #after: Index;
  readonly #upTo: Index;
  /** The entries after `#taken`. A later leader may still overwrite the uncommitted ones. */
  readonly #pending: Entry[] = [];
  #taken: Index;
  #commit: Index = 0;
  #crc: number | null = null;
  /** Every change of term, in the order written. */
  readonly #terms: { readonly index: Index; readonly term: Term }[] = [];

  constructor(after: Index, upTo: Index) {
    this.#after = after;
    this.#taken = after;
    this.#upTo = upTo;
  }

  /** Consumes the next record. Returns false if it shows a break in the history. */
  add({ type, crc, data }: WalRecord): boolean {
    if (type === RecordType.CRC) return crc === (this.#crc ?? crc);
    this.#crc = crc;
    if (type === RecordType.ENTRY) return this.#addEntry(decodeEntry(data));
    if (type === RecordType.STATE) this.#commit = decodeHardState(data).commit;
    if (type !== RecordType.SNAPSHOT) return true;
    const { index, term } = decodeWalSnapshot(data);
    if (index <= this.#after) return true;
    // Safety: a snapshot record of term 1 is what a restore from a backup writes. Its log has no
    // gap, but no entry holds the restored keys, so replaying it would produce an empty store.
    if (term === 1 || index > this.#taken + this.#pending.length) return false;
    this.isComplete = index === this.#upTo;
    return this.#terms.findLast((start) => start.index <= index)?.term === term;
  }

  #addEntry(entry: Entry): boolean {
    const { index, term } = entry;
    const position = index - this.#taken - 1;
    if (position < 0 && this.#taken === this.#after) {
      this.#pending.length = 0;
      return true;
    }
    if (position < 0 || position > this.#pending.length) return false;
    this.#pending.length = position;
    this.#pending.push(entry);
    if (this.#terms.at(-1)?.term !== term) this.#terms.push({ index, term });
    return true;
  }

  takeCommitted(): readonly Entry[] {
    const last = this.isComplete ? this.#upTo : Math.min(this.#commit, this.#upTo);
    const entries = this.#pending.splice(0, Math.max(0, last - this.#taken));
    this.#taken += entries.length;
    return entries;
  }
}
