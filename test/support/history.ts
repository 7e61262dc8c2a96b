/**
 * Checks that a history of client operations is linearizable, and that watches missed no event.
 *
 * Every response header has a revision, which gives the operation's place in the serial order. So
 * the checker does not search for an order. It replays the log on a model (`model.ts`), compares
 * each response with the state at its revision, and checks that revisions respect real time.
 *
 * The log is the list of all events, such as a watch from revision 1 returns. Every put must write
 * a unique value, which identifies the request if its response is lost. Times come from one
 * monotonic clock, in any unit. An operation that starts exactly when another ends is concurrent
 * with it.
 */

import {
  type Answer,
  applyEvent,
  type Effect,
  type Event,
  type Request,
  run,
  type State,
} from './model.ts';

export type Outcome =
  /** `revision` is from the response header. Fields that `answer` omits are not checked. */
  | { readonly case: 'ok'; readonly revision: number; readonly answer: Answer }
  /** The request was rejected, so it must have no effect. */
  | { readonly case: 'failed' }
  /** The request may take effect once, at any time after its start, or never. */
  | { readonly case: 'unknown' };

export interface Operation {
  readonly client: string;
  readonly request: Request;
  readonly start: number;
  /** When the call returned, or `null` if it is treated as still in flight. */
  readonly end: number | null;
  readonly outcome: Outcome;
  /** Marks a read that may be stale. Its content is checked, but not its real-time order. */
  readonly serializable?: boolean;
}

/** The events that one watcher received, including those after it reconnected. */
export interface WatchRecord {
  readonly client: string;
  readonly key: string;
  /** The exclusive end of the range. Omitted for a single key. */
  readonly rangeEnd?: string;
  readonly startRevision: number;
  readonly events: readonly Event[];
  /** The watcher must have received every event in its range up to this revision. */
  readonly through: number;
}

export interface History {
  readonly operations: readonly Operation[];
  readonly watches?: readonly WatchRecord[];
  /** Every event of the store, in revision order. */
  readonly log: readonly Event[];
  /** The first revision in the log. Defaults to 2, the first write of a new cluster. */
  readonly firstRevision?: number;
  /** Whether only the recorded clients write this key. Changes to other keys need no request. */
  readonly isOurs?: (key: string) => boolean;
}

export type Rule =
  /** The log's revisions are consecutive. */
  | 'consecutive'
  /** An acknowledged write is in the log at its revision, which it shares with no other write. */
  | 'acknowledged'
  /** A rejected write is not in the log. */
  | 'refused'
  /** No put is applied twice. */
  | 'once'
  /** Every change in the log comes from a request, or from a lease's expiry or revocation. */
  | 'requested'
  /** An operation that starts after another has returned is ordered after it. */
  | 'real-time'
  /** A response matches the state at its revision. */
  | 'answer'
  /** A watcher receives every event in its range exactly once, in order. */
  | 'watch';

export interface Violation {
  readonly rule: Rule;
  readonly message: string;
}

const FIRST_CHANGE = 2;

export function checkHistory(history: History): readonly Violation[] {
  const checker = new HistoryChecker(history);
  checker.check();
  return checker.violations;
}

interface Acknowledged {
  readonly operation: Operation;
  readonly revision: number;
  readonly answer: Answer;
}

class HistoryChecker {
  readonly violations: Violation[] = [];
  readonly #history: History;
  readonly #isOurs: (key: string) => boolean;
  /** The events of each revision, indexed by `revision - #first`. */
  readonly #log: readonly (readonly Event[])[];
  readonly #first: number;
  /** For each delete that `#match` has assigned to a revision, all candidates for that revision. */
  readonly #candidatesOf = new Map<Operation, readonly Operation[]>();
  readonly #acknowledged: readonly Acknowledged[];
  /** The time by which each revision is known to have been committed. Indexed like `#log`. */
  readonly #committedBy: readonly number[];

  constructor(history: History) {
    this.#history = history;
    this.#isOurs = history.isOurs ?? (() => true);
    this.#first = history.firstRevision ?? FIRST_CHANGE;
    this.#log = this.#byRevision(history.log);
    this.#acknowledged = history.operations.flatMap((operation) => {
      const { outcome } = operation;
      if (outcome.case !== 'ok') return [];
      return [{ operation, revision: outcome.revision, answer: outcome.answer }];
    });
    this.#committedBy = this.#commitTimes();
  }

  check(): void {
    const writers = this.#findByValue();
    this.#checkRealTime();
    this.#replay(writers);
    for (const watch of this.#history.watches ?? []) this.#checkWatch(watch);
  }

  get #last(): number {
    return this.#first + this.#log.length - 1;
  }

  #report(rule: Rule, message: string): void {
    this.violations.push({ rule, message });
  }

  #byRevision(events: readonly Event[]): Event[][] {
    const log: Event[][] = [];
    let last = this.#first - 1;
    for (const event of events) {
      if (event.revision === last && log.length > 0) {
        log.at(-1)?.push(event);
        continue;
      }
      if (event.revision !== last + 1) {
        this.#report('consecutive', `revision ${event.revision} follows ${last}`);
        // Fill the gap with empty revisions, so that the rest of the log is still checked.
        while (last + 1 < event.revision) {
          log.push([]);
          last++;
        }
        if (event.revision <= last) continue;
      }
      log.push([event]);
      last = event.revision;
    }
    return log;
  }

  #eventsAt(revision: number): readonly Event[] {
    return this.#log[revision - this.#first] ?? [];
  }

  /** A response proves that its revision and all earlier ones were committed when it arrived. */
  #commitTimes(): number[] {
    const known: number[] = new Array(this.#log.length).fill(Number.POSITIVE_INFINITY);
    for (const { operation, revision } of this.#acknowledged) {
      const at = revision - this.#first;
      const end = operation.end ?? Number.POSITIVE_INFINITY;
      if (at >= 0 && at < known.length) known[at] = Math.min(known[at] ?? end, end);
    }
    let earliest = Number.POSITIVE_INFINITY;
    for (let at = known.length - 1; at >= 0; at--) {
      earliest = Math.min(earliest, known[at] ?? earliest);
      known[at] = earliest;
    }
    return known;
  }

  #startedBeforeCommit(operation: Operation, revision: number): boolean {
    return (
      operation.start <= (this.#committedBy[revision - this.#first] ?? Number.POSITIVE_INFINITY)
    );
  }

  /**
   * Finds, by their values, the writes with an unknown outcome that were applied, and returns them
   * by revision. Also reports values that were written twice, or by a rejected request.
   */
  #findByValue(): Map<number, Operation> {
    const revisionOf = new Map<string, number>();
    for (const event of this.#history.log) {
      if (event.type !== 'put' || !this.#isOurs(event.key)) continue;
      const before = revisionOf.get(event.value);
      if (before !== undefined) {
        this.#report('once', `${event.value} was written at ${before} and at ${event.revision}`);
      } else revisionOf.set(event.value, event.revision);
    }
    const writers = new Map<number, Operation>();
    for (const operation of this.#history.operations) {
      const { outcome } = operation;
      if (outcome.case === 'ok') continue;
      for (const value of valuesOf(operation.request)) {
        const revision = revisionOf.get(value);
        if (revision === undefined) continue;
        if (outcome.case === 'unknown') writers.set(revision, operation);
        else
          this.#report(
            'refused',
            `${describe(operation)} was rejected, but applied at ${revision}`,
          );
      }
    }
    return writers;
  }

  #checkRealTime(): void {
    const { operations } = this.#history;
    const byEnd = this.#acknowledged
      .filter(({ operation }) => operation.end !== null && operation.serializable !== true)
      .sort((a, b) => (a.operation.end ?? 0) - (b.operation.end ?? 0));
    const byStart = [...this.#acknowledged].sort((a, b) => a.operation.start - b.operation.start);
    let at = 0;
    let newest: Acknowledged | null = null;
    for (const later of byStart) {
      for (let next = byEnd[at]; next !== undefined; next = byEnd[++at]) {
        if ((next.operation.end ?? 0) >= later.operation.start) break;
        if (newest === null || next.revision > newest.revision) newest = next;
      }
      if (newest === null || later.operation.serializable === true) continue;
      if (later.revision < newest.revision) {
        const seen = `${describe(newest.operation)} had already returned revision ${newest.revision}`;
        this.#report('real-time', `${describe(later.operation)} at ${later.revision}, but ${seen}`);
      }
    }
    for (const { operation, revision } of this.#acknowledged) {
      const { end, start } = operation;
      if (end !== null && end < start) {
        this.#report('real-time', `${describe(operation)} at ${revision} ends before it begins`);
      }
    }
    this.#checkWithinLog(operations);
  }

  #checkWithinLog(operations: readonly Operation[]): void {
    for (const operation of operations) {
      const { outcome } = operation;
      if (outcome.case !== 'ok' || outcome.revision <= this.#last) continue;
      // The revision before the first change is that of the empty store.
      if (outcome.revision === this.#first - 1) continue;
      const rule = valuesOf(operation.request).length > 0 ? 'acknowledged' : 'answer';
      this.#report(
        rule,
        `${describe(operation)} at ${outcome.revision}, but the log ends at ${this.#last}`,
      );
    }
  }

  /** Replays the log on the model. Finds the writer of each revision, and checks its responses. */
  #replay(writers: ReadonlyMap<number, Operation>): void {
    const answered = new Map<number, Acknowledged[]>();
    for (const item of this.#acknowledged) {
      const list = answered.get(item.revision);
      if (list === undefined) answered.set(item.revision, [item]);
      else list.push(item);
    }
    // A delete has no value to identify it, so these are matched to revisions by their effect.
    const unknownDeletes = this.#history.operations.filter(
      ({ request, outcome }) => outcome.case === 'unknown' && deletesOnly(request),
    );
    const state: State = new Map();
    for (const item of answered.get(this.#first - 1) ?? []) this.#checkAnswer(item, state);
    for (let revision = this.#first; revision <= this.#last; revision++) {
      const events = this.#eventsAt(revision);
      const rest: Acknowledged[] = [];
      let writer: Operation | null = null;
      for (const item of answered.get(revision) ?? []) {
        if (!isWriter(item, state, events)) rest.push(item);
        else if (writer === null) writer = item.operation;
        else {
          const both = `${describe(writer)} and ${describe(item.operation)}`;
          this.#report('acknowledged', `${both} both wrote revision ${revision}`);
        }
      }
      if (writer === null)
        this.#checkUnacknowledged(revision, state, writers.get(revision), unknownDeletes);
      else this.#checkWriter(writer, revision);
      const writes = rest.map(({ operation }) => run(operation.request, state, revision));
      for (const event of events) applyEvent(state, event);
      rest.forEach((item, i) => {
        this.#checkAnswer(item, state, writes[i]);
      });
    }
  }

  #checkWriter(writer: Operation, revision: number): void {
    if (this.#startedBeforeCommit(writer, revision)) return;
    this.#report('real-time', `${describe(writer)} at ${revision}, which predates the request`);
  }

  /**
   * Checks a revision that no acknowledged write produced. It must come from the write whose value
   * it has (`byValue`), from a delete with an unknown outcome, or from the revocation of a lease.
   */
  #checkUnacknowledged(
    revision: number,
    state: State,
    byValue: Operation | undefined,
    unknownDeletes: readonly Operation[],
  ): void {
    const events = this.#eventsAt(revision);
    if (events.length === 0 || !events.some(({ key }) => this.#isOurs(key))) return;
    if (byValue !== undefined) {
      if (sameEvents(run(byValue.request, state, revision).events, events)) {
        this.#checkWriter(byValue, revision);
      } else {
        this.#report(
          'requested',
          `${describe(byValue)} at ${revision} does not produce ${describeEvents(events)}`,
        );
      }
      return;
    }
    const candidates = unknownDeletes.filter(
      (operation) =>
        this.#startedBeforeCommit(operation, revision) &&
        sameEvents(run(operation.request, state, revision).events, events),
    );
    // Try the lease first: it uses up no delete, which another revision may need.
    if (!isLeaseRevocation(state, events) && !this.#match(candidates)) {
      this.#report('requested', `no request explains ${describeEvents(events)} at ${revision}`);
    }
  }

  /**
   * Assigns one of `candidates` to the current revision, and returns whether that is possible. A
   * delete can explain only one revision, so this is bipartite matching by augmenting paths: an
   * assigned delete is available if its revision can be given another candidate.
   */
  #match(candidates: readonly Operation[], visited = new Set<Operation>()): boolean {
    for (const operation of candidates) {
      if (visited.has(operation)) continue;
      visited.add(operation);
      const others = this.#candidatesOf.get(operation);
      if (others !== undefined && !this.#match(others, visited)) continue;
      this.#candidatesOf.set(operation, candidates);
      return true;
    }
    return false;
  }

  /**
   * Checks an operation that did not produce its revision. On `state`, the state at that revision,
   * it must change nothing and give the recorded response. `write` is its effect on the previous
   * state, and only decides which rule is reported.
   */
  #checkAnswer(item: Acknowledged, state: State, write?: Effect): void {
    const { operation, revision, answer } = item;
    const found = run(operation.request, state, revision);
    const wrong = mismatch(answer, found.answer);
    if (found.events.length === 0 && wrong === null) return;
    const isChange = (write ?? found).events.length > 0;
    const tookWrongBranch =
      answer.succeeded !== undefined && answer.succeeded !== write?.answer.succeeded;
    if (isChange && !tookWrongBranch) {
      this.#report('acknowledged', `${describe(operation)} is not in the log at ${revision}`);
    } else {
      const detail = wrong ?? 'the transaction took the wrong branch';
      this.#report('answer', `${describe(operation)} at ${revision}: ${detail}`);
    }
  }

  #checkWatch({ client, key, rangeEnd, startRevision, events, through }: WatchRecord): void {
    let at = 0;
    for (const event of this.#history.log) {
      if (event.revision < startRevision || !within(event.key, key, rangeEnd)) continue;
      const seen = events[at];
      if (seen === undefined) {
        if (event.revision > through) break;
        this.#report('watch', `${client} did not see ${describeEvents([event])}`);
        return;
      }
      if (!sameEvents([seen], [event]) || seen.revision !== event.revision) {
        const wanted = describeEvents([event]);
        this.#report('watch', `${client} saw ${describeEvents([seen])} instead of ${wanted}`);
        return;
      }
      at++;
    }
    const more = events[at];
    if (more !== undefined) {
      this.#report('watch', `${client} saw ${describeEvents([more])}, which is not in the log`);
    }
  }
}

/** Whether the operation, run on the state `before`, gives both `events` and its own response. */
function isWriter(
  { operation, revision, answer }: Acknowledged,
  before: State,
  events: readonly Event[],
): boolean {
  if (operation.request.kind === 'get' || events.length === 0) return false;
  const found = run(operation.request, before, revision);
  return sameEvents(found.events, events) && mismatch(answer, found.answer) === null;
}

/** Whether the events delete exactly the keys of one lease, as its expiry or revocation does. */
function isLeaseRevocation(state: State, events: readonly Event[]): boolean {
  const lease = state.get(events[0]?.key ?? '')?.lease ?? 0n;
  if (lease === 0n) return false;
  const isAttached = (event: Event): boolean =>
    event.type === 'delete' && state.get(event.key)?.lease === lease;
  let attached = 0;
  for (const kv of state.values()) if (kv.lease === lease) attached++;
  return events.every(isAttached) && attached === events.length;
}

function sameEvents(a: readonly Event[], b: readonly Event[]): boolean {
  if (a.length !== b.length) return false;
  return a.every((event, i) => {
    const other = b[i];
    if (other === undefined || other.type !== event.type || other.key !== event.key) return false;
    if (event.type === 'delete' || other.type === 'delete') return true;
    return event.value === other.value && (event.lease ?? 0n) === (other.lease ?? 0n);
  });
}

/** Describes the first difference, or returns `null`. Fields that `answer` omits are ignored. */
function mismatch(answer: Answer, expected: Answer): string | null {
  const { succeeded, deleted, kvs, steps } = answer;
  if (succeeded !== undefined && succeeded !== expected.succeeded) return `succeeded=${succeeded}`;
  if (deleted !== undefined && deleted !== expected.deleted) {
    return `deleted ${deleted} instead of ${expected.deleted}`;
  }
  if (kvs !== undefined) {
    const wanted = expected.kvs ?? [];
    const same =
      kvs.length === wanted.length &&
      kvs.every((kv, i) => {
        const other = wanted[i];
        if (other === undefined || kv.key !== other.key || kv.value !== other.value) return false;
        return kv.modRevision === undefined || kv.modRevision === other.modRevision;
      });
    const list = (pairs: typeof kvs): string => pairs.map((kv) => `${kv.key}=${kv.value}`).join();
    if (!same) return `returned [${list(kvs)}] instead of [${list(wanted)}]`;
  }
  for (const [i, step] of (steps ?? []).entries()) {
    const wanted = expected.steps?.[i];
    if (wanted === undefined) return 'more responses than the branch has operations';
    const wrong = mismatch(step, wanted);
    if (wrong !== null) return wrong;
  }
  return null;
}

function within(key: string, from: string, rangeEnd: string | undefined): boolean {
  return rangeEnd === undefined ? key === from : from <= key && key < rangeEnd;
}

function valuesOf(request: Request): readonly string[] {
  if (request.kind === 'put') return [request.value];
  if (request.kind !== 'txn') return [];
  return [...request.success, ...request.failure].flatMap(valuesOf);
}

function deletesOnly(request: Request): boolean {
  return request.kind !== 'get' && valuesOf(request).length === 0;
}

function describe({ client, request, start, end }: Operation): string {
  const key = request.kind === 'txn' ? '' : ` ${request.key}`;
  const value = valuesOf(request).map((text) => ` ${text}`);
  return `${client}'s ${request.kind}${key}${value.join('')} (${start} to ${end ?? 'unknown'})`;
}

function describeEvents(events: readonly Event[]): string {
  return events
    .map((event) => {
      const value = event.type === 'put' ? `=${event.value}` : '';
      return `${event.type} ${event.key}${value} at ${event.revision}`;
    })
    .join(', ');
}
