/**
 * Checks Raft's safety properties (thesis figure 3.2) across all members, for tests and the
 * simulator:
 *
 * - Election safety: a term has at most one leader.
 * - Log matching: an index and a term identify an entry and its predecessor.
 * - Leader completeness: a new leader has every entry committed in earlier terms.
 * - State machine safety: members agree on every committed entry.
 * - Per member: term and commit never decrease, applied <= commit <= last, applied <= durable.
 *
 * Log matching is checked by induction: an entry's predecessor is recorded when the entry is first
 * seen, so a check only visits new entries. Check a member after each of its steps, because the
 * leader completeness check must not miss an election.
 */

import { assert } from '../../src/base/assert.ts';
import type { Index, MemberId, Term } from '../../src/base/types.ts';
import type { Entry } from '../../src/raft/messages.ts';

/** The member state that the checker reads. `Raft` implements it. */
interface MemberView {
  readonly id: MemberId;
  readonly term: Term;
  readonly state: string;
  readonly commit: Index;
  readonly appliedIndex: Index;
  readonly durableIndex: Index;
  readonly firstIndex: Index;
  readonly lastIndex: Index;
  termAt(index: Index): Term | null;
  entryAt(index: Index): Entry | null;
}

interface Committed {
  readonly entry: Entry;
  /** The current term of the first member seen to commit the entry, at that moment. */
  readonly inTerm: Term;
}

interface MemberHistory {
  term: Term;
  commit: Index;
  last: Index;
  readonly entries: Map<Index, Entry>;
}

export class InvariantChecker {
  readonly #leaders = new Map<Term, MemberId>();
  /** Every entry seen so far, by index and term, with the term of its predecessor. */
  readonly #entries = new Map<Index, Map<Term, { entry: Entry; prevTerm: Term | null }>>();
  readonly #committed = new Map<Index, Committed>();
  #committedLast: Index = 0;
  readonly #members = new Map<MemberId, MemberHistory>();

  /** The highest index that any member has known to be committed. */
  get committedLast(): Index {
    return this.#committedLast;
  }

  check(members: readonly MemberView[]): void {
    for (const member of members) this.#checkMember(member);
  }

  /** Resets the history of a restarted member, which has lost its volatile state. */
  restarted(id: MemberId): void {
    this.#members.delete(id);
  }

  #checkMember(member: MemberView): void {
    const seen = this.#historyOf(member.id);
    assert(member.term >= seen.term, 'the term never decreases');
    assert(member.commit >= seen.commit, 'the commit index never decreases');
    assert(member.appliedIndex <= member.commit, 'applied entries are committed');
    assert(member.commit <= member.lastIndex, 'committed entries are in the log');
    assert(member.appliedIndex <= member.durableIndex, 'applied entries are durable');
    assert(member.durableIndex <= member.lastIndex, 'durable entries are in the log');
    this.#checkLog(member, seen);
    // Check the leader before recording its commits: it must have all earlier committed entries.
    if (member.state === 'leader') this.#checkLeader(member);
    this.#checkCommitted(member, seen);
    seen.term = member.term;
    seen.commit = member.commit;
    seen.last = member.lastIndex;
  }

  #historyOf(id: MemberId): MemberHistory {
    const known = this.#members.get(id);
    if (known !== undefined) return known;
    const seen: MemberHistory = { term: 0, commit: 0, last: 0, entries: new Map() };
    this.#members.set(id, seen);
    return seen;
  }

  #checkLog(member: MemberView, seen: MemberHistory): void {
    for (let index = seen.last; index > member.lastIndex; index--) seen.entries.delete(index);
    for (let index = member.lastIndex; index >= member.firstIndex; index--) {
      const entry = member.entryAt(index);
      assert(entry !== null && entry.index === index, 'the log has no holes');
      // A log changes only at its tail, so the entries before a checked one were checked too.
      if (seen.entries.get(index) === entry) return;
      seen.entries.set(index, entry);
      this.#checkEntry(entry, member.termAt(index - 1));
    }
  }

  #checkEntry(entry: Entry, prevTerm: Term | null): void {
    assert(prevTerm === null || prevTerm <= entry.term, 'terms never decrease along a log');
    let atIndex = this.#entries.get(entry.index);
    if (atIndex === undefined) {
      atIndex = new Map();
      this.#entries.set(entry.index, atIndex);
    }
    const known = atIndex.get(entry.term);
    if (known === undefined) {
      atIndex.set(entry.term, { entry, prevTerm });
      return;
    }
    assert(sameEntry(known.entry, entry), 'an index and a term name one entry');
    assert(known.prevTerm === prevTerm, 'an entry has the same predecessor in every log');
  }

  #checkLeader(member: MemberView): void {
    const known = this.#leaders.get(member.term);
    if (known !== undefined) {
      assert(known === member.id, 'a term has one leader');
      return;
    }
    this.#leaders.set(member.term, member.id);
    for (let index = member.firstIndex; index <= this.#committedLast; index++) {
      const committed = this.#committed.get(index);
      // A leader whose votes arrived late may lack entries committed meanwhile in later terms.
      if (committed === undefined || committed.inTerm >= member.term) continue;
      const { term } = committed.entry;
      assert(member.termAt(index) === term, 'a new leader has all committed entries');
    }
  }

  #checkCommitted(member: MemberView, seen: MemberHistory): void {
    const base = member.firstIndex - 1;
    const atBase = this.#committed.get(base);
    if (atBase !== undefined) {
      const { term } = atBase.entry;
      assert(member.termAt(base) === term, 'a log is compacted at a committed entry');
    }
    for (let index = Math.max(seen.commit, base) + 1; index <= member.commit; index++) {
      const entry = member.entryAt(index);
      assert(entry !== null, 'a committed entry is in the log');
      const known = this.#committed.get(index);
      if (known === undefined) this.#committed.set(index, { entry, inTerm: member.term });
      else assert(sameEntry(known.entry, entry), 'members agree on committed entries');
    }
    this.#committedLast = Math.max(this.#committedLast, member.commit);
  }
}

function sameEntry(a: Entry, b: Entry): boolean {
  if (a === b) return true;
  if (a.index !== b.index || a.term !== b.term || a.type !== b.type) return false;
  return a.data === b.data || Buffer.compare(a.data, b.data) === 0;
}
