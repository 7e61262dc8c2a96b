/**
 * The in-memory Raft log, which corresponds to `raftLog`, `unstable` and `MemoryStorage` in
 * etcd-io/raft. It is an array of entries, with these indexes into it:
 * - `base`: the last entry that was compacted away. The array starts after it.
 * - `applying`: the last entry that was handed to the caller to be applied.
 * - `applied`: the last entry that the caller has reported as applied.
 * - `durable`: the index up to which the WAL is known to match this log. Overwriting an entry
 *   lowers it. As an exception, `restore` sets it to a snapshot's index before the snapshot is
 *   written.
 *
 * At most one WAL write (`Persist`) is in flight. If an entry is overwritten while it is being
 * written, the completion of that write does not mark its index as durable, because the WAL has the
 * old entry there.
 *
 * Invariants: indexes are consecutive, terms never decrease, committed entries are never
 * overwritten, and `commit` never decreases. Unless a received snapshot is still being installed,
 * base <= applied <= applying <= min(commit, durable) <= last.
 */

import { assert } from '../base/assert.ts';
import { CopyPool } from '../base/copy-pool.ts';
import type { Index, Term } from '../base/types.ts';
import type { Entry, Snapshot } from './messages.ts';

/** Bytes that an entry's type, term, index and length take on the wire, rounded up. */
const ENTRY_OVERHEAD_BYTES = 24;

export function entryBytes(entry: Entry): number {
  return entry.data.length + ENTRY_OVERHEAD_BYTES;
}

interface Position {
  readonly index: Index;
  /** 0 if the term is unknown, or at index 0. */
  readonly term: Term;
}

export class RaftLog {
  /** Holds the data that came from a peer or the WAL. A local proposer pools its own. */
  readonly pool = new CopyPool();
  #baseIndex: Index;
  #baseTerm: Term;
  #entries: Entry[];
  #bytes: number;
  #commit: Index;
  #applying: Index;
  #applied: Index;
  #durable: Index;
  /**
   * The index that becomes durable when the WAL write in flight completes. It is lowered if a
   * leader overwrites some of the entries in that write meanwhile.
   */
  #persistingTo: Index;
  /** A snapshot that replaced the log and is not durable yet. */
  #snapshot: Snapshot | null = null;
  #persistingSnapshot: Snapshot | null = null;

  constructor(restored: {
    readonly base: Position;
    readonly entries: readonly Entry[];
    readonly commit: Index;
    readonly applied: Index;
  }) {
    this.#baseIndex = restored.base.index;
    this.#baseTerm = restored.base.term;
    this.#entries = restored.entries.map((entry) => this.#kept(entry));
    assertConsecutive(this.#entries, this.#baseIndex);
    this.#bytes = bytesOf(this.#entries);
    assert(restored.applied >= this.#baseIndex, 'what is compacted has been applied');
    assert(restored.applied <= this.last, 'what is applied is in the log');
    assert(restored.commit <= this.last, 'what is committed is in the log');
    // A new commit index is not written to the WAL at once, so after a crash the stored value may
    // be lower than the applied index. Every applied entry was committed, so take the higher one.
    this.#commit = Math.max(restored.commit, restored.applied);
    this.#applied = restored.applied;
    this.#applying = restored.applied;
    this.#durable = this.last;
    this.#persistingTo = this.last;
  }

  get first(): Index {
    return this.#baseIndex + 1;
  }

  get last(): Index {
    return this.#baseIndex + this.#entries.length;
  }

  /** The estimated total size of the entries: their data, plus a fixed overhead for each. */
  get bytes(): number {
    return this.#bytes;
  }

  get lastTerm(): Term {
    return this.#entries.at(-1)?.term ?? this.#baseTerm;
  }

  get commit(): Index {
    return this.#commit;
  }

  get applied(): Index {
    return this.#applied;
  }

  get durable(): Index {
    return this.#durable;
  }

  get snapshotPending(): boolean {
    return this.#snapshot !== null;
  }

  /**
   * Returns the term of the entry at `index`, or `null` if that entry is compacted or beyond the
   * end of the log. As an exception, the term of the last compacted entry is still known.
   */
  termAt(index: Index): Term | null {
    if (index === this.#baseIndex) return this.#baseTerm;
    return this.#entries[index - this.#baseIndex - 1]?.term ?? null;
  }

  entryAt(index: Index): Entry | null {
    return this.#entries[index - this.#baseIndex - 1] ?? null;
  }

  matches(index: Index, term: Term): boolean {
    return this.termAt(index) === term;
  }

  /** Whether a log ending at (index, term) is at least as up to date as ours (thesis 3.6.1). */
  isUpToDate(index: Index, term: Term): boolean {
    return term > this.lastTerm || (term === this.lastTerm && index >= this.last);
  }

  append(entry: Entry): void {
    assert(entry.index === this.last + 1, 'a leader appends at the end of its log');
    assert(entry.term >= this.lastTerm, 'terms do not fall along the log');
    this.#entries.push(entry);
    this.#bytes += entryBytes(entry);
  }

  /**
   * Appends the leader's entries after (prevIndex, prevTerm). Returns the last index now known to
   * match the leader's log, or `null` if the logs differ at `prevIndex`. The log is truncated only
   * at a conflict, because the message may be stale and the log may have grown since.
   */
  maybeAppend(prevIndex: Index, prevTerm: Term, entries: readonly Entry[]): Index | null {
    if (!this.matches(prevIndex, prevTerm)) return null;
    assertConsecutive(entries, prevIndex);
    let known = 0;
    for (const entry of entries) {
      if (!this.matches(entry.index, entry.term)) break;
      known++;
    }
    if (known < entries.length) this.#replaceTail(prevIndex + known + 1, entries, known);
    return prevIndex + entries.length;
  }

  #replaceTail(from: Index, entries: readonly Entry[], skip: number): void {
    assert(from > this.#commit, 'nothing committed is overwritten');
    this.#bytes -= bytesOf(this.#entries.splice(from - this.#baseIndex - 1));
    for (const entry of entries.slice(skip)) {
      this.#entries.push(this.#kept(entry));
      this.#bytes += entryBytes(entry);
    }
    this.#durable = Math.min(this.#durable, from - 1);
    this.#persistingTo = Math.min(this.#persistingTo, from - 1);
  }

  #kept({ type, term, index, data }: Entry): Entry {
    return { type, term, index, data: this.pool.keep(data) };
  }

  /**
   * Finds where this log may match another log whose entry at `index` has `term`. Returns the last
   * position at or below `index` whose term is at most `term`. Entries with a higher term cannot
   * match, because terms never decrease along the other log. If the search reaches an index whose
   * term is unknown, as after a compaction, it returns that index with term 0.
   */
  findConflictByTerm(index: Index, term: Term): Position {
    for (let at = index; at > 0; at--) {
      const own = this.termAt(at);
      if (own === null) return { index: at, term: 0 };
      if (own <= term) return { index: at, term: own };
    }
    return { index: 0, term: 0 };
  }

  /**
   * Returns the entries from index `from` on, up to a total size of `bytesMax`. The first entry is
   * returned even if it alone exceeds that size.
   */
  entriesFrom(from: Index, bytesMax: number): readonly Entry[] {
    return this.#slice(from, this.last, bytesMax);
  }

  #slice(from: Index, through: Index, bytesMax: number): readonly Entry[] {
    const start = from - this.#baseIndex - 1;
    const end = through - this.#baseIndex;
    assert(start >= 0, 'the entries asked for are not compacted');
    let bytes = 0;
    for (let at = start; at < end; at++) {
      const entry = this.#entries[at];
      if (entry === undefined) return this.#entries.slice(start, at);
      bytes += entryBytes(entry);
      if (bytes > bytesMax && at > start) return this.#entries.slice(start, at);
    }
    return start < end ? this.#entries.slice(start, end) : [];
  }

  commitTo(index: Index): void {
    if (index <= this.#commit) return;
    assert(index <= this.last, 'a commit beyond the log: it was truncated, damaged or lost');
    this.#commit = index;
  }

  /** Commits up to `index` only if that entry is from the leader's `term` (thesis 3.6.2). */
  maybeCommit(index: Index, term: Term): boolean {
    if (index <= this.#commit || !this.matches(index, term)) return false;
    this.commitTo(index);
    return true;
  }

  /** Replaces the whole log with a snapshot, which counts as applied once it is durable. */
  restore(snapshot: Snapshot): void {
    const { index, term } = snapshot.metadata;
    assert(index > this.#commit, 'a snapshot brings the log forward');
    this.#baseIndex = index;
    this.#baseTerm = term;
    this.#entries = [];
    this.#bytes = 0;
    this.#commit = index;
    this.#durable = index;
    this.#persistingTo = index;
    this.#snapshot = snapshot;
  }

  get hasUnpersisted(): boolean {
    return this.#snapshot !== null || this.last > this.#durable;
  }

  /**
   * Returns the snapshot and entries that are not durable yet, and records that they are now being
   * written. Must not be called while an earlier WAL write is in flight.
   */
  takeUnstable(): { readonly snapshot: Snapshot | null; readonly entries: readonly Entry[] } {
    const entries = this.#entries.slice(this.#durable - this.#baseIndex);
    this.#persistingTo = this.last;
    this.#persistingSnapshot = this.#snapshot;
    return { snapshot: this.#snapshot, entries };
  }

  /**
   * Records that the WAL write in flight has completed: its entries are now durable, and its
   * snapshot, if it had one, counts as applied.
   */
  persisted(): void {
    this.#durable = Math.max(this.#durable, this.#persistingTo);
    const snapshot = this.#persistingSnapshot;
    this.#persistingSnapshot = null;
    if (snapshot === null) return;
    if (this.#snapshot === snapshot) this.#snapshot = null;
    this.#applied = Math.max(this.#applied, snapshot.metadata.index);
    this.#applying = Math.max(this.#applying, this.#applied);
  }

  get hasApplicable(): boolean {
    // The next batch is handed out only when the previous one is fully applied. This bounds the
    // memory in use, and keeps the active configuration in step with `applied`, because the caller
    // applies conf changes as it works through a batch.
    return (
      this.#snapshot === null &&
      this.#applying === this.#applied &&
      this.#applying < Math.min(this.#commit, this.#durable)
    );
  }

  takeCommitted(bytesMax: number): readonly Entry[] {
    if (!this.hasApplicable) return [];
    const through = Math.min(this.#commit, this.#durable);
    const entries = this.#slice(this.#applying + 1, through, bytesMax);
    this.#applying += entries.length;
    return entries;
  }

  appliedTo(index: Index): void {
    if (index <= this.#applied) return;
    assert(index <= this.#applying, 'only what was handed out is applied');
    this.#applied = index;
  }

  /** Whether a conf change is committed but not applied: the configuration is about to change. */
  get hasUnappliedConfChange(): boolean {
    for (let index = this.#applied + 1; index <= this.#commit; index++) {
      if (this.entryAt(index)?.type !== 'normal') return true;
    }
    return false;
  }

  /** Discards entries up to and including `index`, which must be applied and durable. */
  compact(index: Index): void {
    if (index <= this.#baseIndex) return;
    assert(index <= Math.min(this.#applied, this.#durable), 'only what is applied is compacted');
    this.#baseTerm = this.termAt(index) ?? 0;
    this.#bytes -= bytesOf(this.#entries.splice(0, index - this.#baseIndex));
    this.#baseIndex = index;
  }

  /**
   * Compacts the log to at most `entriesMax` applied entries, and further while it exceeds
   * `bytesMax`. Unapplied entries are always kept.
   */
  trim(entriesMax: number, bytesMax: number): void {
    const last = Math.min(this.#applied, this.#durable);
    let bytes = this.#bytes;
    let through = this.#baseIndex;
    for (const entry of this.#entries) {
      if (entry.index > last || (entry.index > last - entriesMax && bytes <= bytesMax)) break;
      bytes -= entryBytes(entry);
      through = entry.index;
    }
    this.compact(through);
  }
}

function bytesOf(entries: readonly Entry[]): number {
  let bytes = 0;
  for (const entry of entries) bytes += entryBytes(entry);
  return bytes;
}

function assertConsecutive(entries: readonly Entry[], before: Index): void {
  let index = before;
  for (const entry of entries) {
    index++;
    assert(entry.index === index, 'log entries have dense indexes');
  }
}
