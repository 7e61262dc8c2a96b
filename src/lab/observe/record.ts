/**
 * Defines the record of a lab's observations, which is plain JSON. Its times are milliseconds since
 * the probes began.
 */

/**
 * The state of a node's PostgreSQL, as a client sees it. A `replica` streams WAL and a `detached`
 * standby does not. `unknown` means that the probe itself failed.
 */
export type Role = 'primary' | 'replica' | 'detached' | 'down' | 'unresponsive' | 'unknown';

/** A node's new role, which applies until its next `RoleChange`. */
interface RoleChange {
  readonly atMs: number;
  readonly node: string;
  readonly role: Role;
}

export interface Write {
  /** The ID of the written row, which is unique across nodes. */
  readonly id: number;
  /** The node that got the write, or `haproxy` or `libpq` until that client has reached a node. */
  node: string;
  readonly startMs: number;
  /** Null while the write is in flight. */
  endMs: number | null;
  /** `unknown` while the write is in flight, or if its connection broke: it may have committed. */
  outcome: 'acknowledged' | 'failed' | 'unknown';
  error?: string;
}

export const CLIENT_KINDS = ['reconnecting', 'cancelling', 'haproxy', 'libpq'] as const;
export type ClientKind = (typeof CLIENT_KINDS)[number];

export interface FaultSpan {
  readonly action: string;
  readonly text: string;
  /** The names of the affected nodes and etcd members. */
  readonly targets: readonly string[];
  readonly fromMs: number;
  /** Null while the fault is active. */
  toMs: number | null;
}

/** A time in which the lab could not tell whether a node accepted writes. */
export interface BlindSpan {
  /** The unobserved node, or null if all nodes were unobserved. */
  readonly node: string | null;
  readonly reason: string;
  readonly fromMs: number;
  /** Null until the span ends. */
  toMs: number | null;
}

export interface Message {
  readonly atMs: number;
  /**
   * The message's origin: a node's name (Patroni's log), `lab` (an action) or `writes` (a probe).
   */
  readonly source: string;
  readonly text: string;
}

/** Everything that a lab has observed. Each list is in chronological order. */
export interface LabRecord {
  readonly nodes: readonly string[];
  /** The time from which the record is complete. Zero until its size limit drops old entries. */
  completeFromMs: number;
  readonly roles: RoleChange[];
  /** The writes over one persistent connection to each node. */
  readonly writes: Write[];
  /**
   * The writes of each extra kind of client, such as one behind HAProxy. These clients all insert
   * into one table, with IDs from one sequence.
   */
  readonly clients: Partial<Record<ClientKind, Write[]>>;
  readonly faults: FaultSpan[];
  readonly blind: BlindSpan[];
  readonly messages: Message[];
}

/** Limit: the most entries in each list of a record, or about 11 hours of one primary's writes. */
const ENTRIES_MAX = 200_000;

export function emptyRecord(nodes: readonly string[]): LabRecord {
  return {
    nodes,
    completeFromMs: 0,
    roles: [],
    writes: [],
    clients: {},
    faults: [],
    blind: [],
    messages: [],
  };
}

/** A copy of what happened from `originMs` on, with that time as zero. */
export function excerptOf(record: LabRecord, originMs: number): LabRecord {
  const shift = (ms: number): number => Math.max(ms - originMs, 0);
  const writes = (list: readonly Write[]): Write[] =>
    list
      .filter(({ startMs }) => startMs >= originMs)
      .map((one) => ({
        ...one,
        startMs: shift(one.startMs),
        endMs: one.endMs && shift(one.endMs),
      }));
  const spans = <Span extends FaultSpan | BlindSpan>(list: readonly Span[]): Span[] =>
    list
      .filter(({ toMs }) => (toMs ?? Infinity) > originMs)
      .map((one) => ({ ...one, fromMs: shift(one.fromMs), toMs: one.toMs && shift(one.toMs) }));
  const events = <Event extends RoleChange | Message>(list: readonly Event[]): Event[] =>
    list.filter(({ atMs }) => atMs > originMs).map((one) => ({ ...one, atMs: shift(one.atMs) }));
  const { nodes, roles, clients } = record;
  const initial = nodes.flatMap(
    (node) => roles.findLast((one) => one.node === node && one.atMs <= originMs) ?? [],
  );
  return {
    nodes,
    completeFromMs: shift(record.completeFromMs),
    roles: [...initial.map((one) => ({ ...one, atMs: 0 })), ...events(roles)],
    writes: writes(record.writes),
    clients: Object.fromEntries(Object.entries(clients).map(([kind, own]) => [kind, writes(own)])),
    faults: spans(record.faults),
    blind: spans(record.blind),
    messages: events(record.messages),
  };
}

/** Drops the older half of each list that is full. */
export function trim(record: LabRecord): void {
  const { roles, writes, clients, faults, blind, messages } = record;
  for (const list of [roles, writes, ...Object.values(clients), faults, blind, messages]) {
    if (list.length < ENTRIES_MAX) continue;
    list.splice(0, ENTRIES_MAX / 2);
    const [first = { atMs: 0 }] = list;
    const fromMs = 'atMs' in first ? first.atMs : 'fromMs' in first ? first.fromMs : first.startMs;
    record.completeFromMs = Math.max(record.completeFromMs, fromMs);
  }
}

export const seconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;
