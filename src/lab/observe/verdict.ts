/** Computes from a record whether writes were available, went to one primary, and survived. */

import { CLIENT_KINDS, type ClientKind, type LabRecord, seconds, type Write } from './record.ts';

/** The pause between a node's writes, which is the resolution of all times here. */
export const WRITE_EVERY_MS = 200;
/** A longer time between two acknowledgements counts as unavailable, even if no write failed. */
export const STALL_MS = 2000;

/** Stands for a value that the lab could not observe, and gives the reason. */
export interface Unknown {
  readonly unknown: string;
}

export const isUnknown = (value: unknown): value is Unknown =>
  typeof value === 'object' && value !== null && 'unknown' in value;

export interface Verdict {
  readonly fromMs: number;
  readonly toMs: number;
  /** The number of writes that were in flight between `fromMs` and `toMs`, by outcome. */
  readonly writes: Readonly<Record<Write['outcome'], number>>;
  /** Total time without a writable node. */
  readonly unavailableMs: number | Unknown;
  /** The longest time without an acknowledgement from any node. */
  readonly longestStallMs: number | Unknown;
  /** The spans in which writes failed or stalled. Listed even if `unavailableMs` is unknown. */
  readonly outages: readonly Span[];
  /** Whether writes succeeded at the end of the window. */
  readonly isWritable: boolean | Unknown;
  /** Time with more than one writable primary. `nodes` is empty if there was none. */
  readonly splitBrain:
    | { readonly ms: number; readonly nodes: readonly string[]; readonly spans: readonly Span[] }
    | Unknown;
  /** The nodes that acknowledged writes, in the order of their first one. */
  readonly writers: readonly string[] | Unknown;
  /** The primary at the end of the window. */
  readonly primary: string | Unknown;
  /** The IDs of acknowledged rows that `primary` lacks, including rows written before `fromMs`. */
  readonly lost: readonly number[] | Unknown;
  /** The number of lost rows that `lost` omits, because an earlier verdict has reported them. */
  readonly lostBefore?: number;
  /** The nodes other than `primary` that do not replicate from it. */
  readonly notRejoined: readonly string[] | Unknown;
  /** A sentence for each node in `notRejoined`, with PostgreSQL's reason if it gave one. */
  readonly rejoinProblems: readonly string[];
  /**
   * A verdict for each extra kind of client, such as one behind HAProxy. The fields above cover
   * only the writes over the lab's persistent connection to each node.
   */
  readonly clients?: Partial<Record<ClientKind, Verdict>>;
}

/** The rows that are known to be lost. */
export const lostIn = (verdict?: Verdict | null): readonly number[] =>
  !verdict || isUnknown(verdict.lost) ? [] : verdict.lost;

/** Describes each kind of client for messages, as in "a client behind HAProxy". */
export const CLIENT_NAMES: Readonly<Record<ClientKind, string>> = {
  reconnecting: 'that opens new connections',
  cancelling: 'that cancels slow commits',
  haproxy: 'behind HAProxy',
  libpq: 'that chooses its host as libpq does',
};

export const clientsOf = ({ clients }: Verdict): [ClientKind, Verdict][] =>
  Object.entries(clients ?? {}) as [ClientKind, Verdict][];

/** The nodes' final state, read after the end of a verdict's window. */
export interface Final {
  readonly primary: string;
  readonly ids: ReadonlySet<number> | Unknown;
  readonly clientIds?: ReadonlySet<number> | Unknown;
  readonly rejoinProblems?: readonly string[];
  readonly notRejoined: readonly string[] | Unknown;
}

type Span = readonly [fromMs: number, toMs: number];
type Ended = Write & { readonly endMs: number };

const isAcknowledged = (write: Write): write is Ended => write.outcome === 'acknowledged';
const hasEnded = (write: Write): write is Ended => write.endMs !== null;
const byEnd = (a: Ended, b: Ended): number => a.endMs - b.endMs;
const overlap = (a: Span, b: Span): boolean => a[0] < b[1] && b[0] < a[1];
const total = (spans: readonly Span[]): number => spans.reduce((ms, [a, b]) => ms + b - a, 0);

export function verdictOf(record: LabRecord, window: Span, final: Final | Unknown): Verdict {
  const clients: Verdict['clients'] = {};
  const theirs = isUnknown(final)
    ? final
    : { ...final, ids: final.clientIds ?? { unknown: 'the rows were not read' } };
  for (const kind of CLIENT_KINDS) {
    const writes = record.clients[kind];
    if (writes !== undefined)
      clients[kind] = verdictOnWrites({ ...record, writes }, window, theirs);
  }
  return { ...verdictOnWrites(record, window, final), clients };
}

function verdictOnWrites(record: LabRecord, window: Span, final: Final | Unknown): Verdict {
  const [fromMs, toMs] = window;
  // Treat a write that finished after the window as still in flight, with an unknown outcome.
  const writes = record.writes
    .filter(({ startMs, endMs }) => startMs <= toMs && (endMs ?? toMs) >= fromMs)
    .map((w): Write => ((w.endMs ?? 0) > toMs ? { ...w, endMs: null, outcome: 'unknown' } : w));
  const count = (outcome: Write['outcome']) => writes.filter((w) => w.outcome === outcome).length;
  const acknowledged = writes.filter(isAcknowledged).sort(byEnd);
  const blind = blindDuring(record, [window]);
  const own = writes.filter((write) => !wasOnlyReportedLate(write, acknowledged, final));
  const splitBrain = splitBrainOf(record.nodes, own, window);
  return {
    fromMs,
    toMs,
    writes: {
      acknowledged: acknowledged.length,
      failed: count('failed'),
      unknown: count('unknown'),
    },
    ...availabilityOf(record, writes, window),
    // An observed split brain counts even if part of the window was not observed.
    splitBrain: splitBrain.nodes.length > 0 ? splitBrain : (blind ?? splitBrain),
    writers: blind ?? [...new Set(acknowledged.map(({ node }) => node))],
    primary: isUnknown(final) ? final : final.primary,
    lost: lostOf(record, window, isUnknown(final) ? final : final.ids),
    notRejoined: isUnknown(final) ? final : final.notRejoined,
    rejoinProblems: isUnknown(final) ? [] : (final.rejoinProblems ?? []),
  };
}

/**
 * Whether a write was replicated before its primary froze, and only acknowledged afterwards. Such a
 * late acknowledgement does not indicate a split brain.
 */
function wasOnlyReportedLate(write: Write, all: readonly Write[], final: Final | Unknown): boolean {
  if (isUnknown(final) || isUnknown(final.ids) || !isAcknowledged(write)) return false;
  if (write.endMs - write.startMs <= STALL_MS || !final.ids.has(write.id)) return false;
  return all.every(({ node, startMs }) => node !== final.primary || startMs > write.startMs);
}

function blindDuring(record: LabRecord, spans: readonly Span[]): Unknown | undefined {
  if (spans.some(([fromMs]) => fromMs < record.completeFromMs)) return TRIMMED;
  const blind = record.blind.find(({ fromMs, toMs }) =>
    spans.some((span) => overlap(span, [fromMs, toMs ?? Infinity])),
  );
  if (blind === undefined) return undefined;
  return { unknown: blind.node === null ? blind.reason : `${blind.node}: ${blind.reason}` };
}

const TRIMMED: Unknown = { unknown: 'the start of this time is no longer in the record' };

function availabilityOf(
  record: LabRecord,
  writes: readonly Write[],
  [fromMs, toMs]: Span,
): Pick<Verdict, 'unavailableMs' | 'longestStallMs' | 'outages' | 'isWritable'> {
  /** The time of each node's last acknowledged write. A failed write removes the node's entry. */
  const accepting = new Map<string, number>();
  const outages: Span[] = [];
  let lastMs = fromMs;
  let longestStallMs = 0;
  let hasFailed = false;
  const endGap = (endMs: number): boolean => {
    const isOutage = hasFailed || endMs - lastMs > STALL_MS;
    if (isOutage) outages.push([lastMs, endMs]);
    longestStallMs = Math.max(longestStallMs, endMs - lastMs);
    lastMs = endMs;
    hasFailed = false;
    return isOutage;
  };
  for (const { node, endMs, outcome } of writes.filter(hasEnded).sort(byEnd)) {
    if (outcome === 'acknowledged') {
      accepting.set(node, endMs);
      endGap(endMs);
      continue;
    }
    // A failed write is not an outage while another primary keeps acknowledging writes.
    accepting.delete(node);
    hasFailed ||= !accepting.values().some((ms) => endMs - ms <= STALL_MS);
  }
  const isDown = endGap(toMs);
  const isTooShort = !isDown && !writes.some(isAcknowledged);
  const unknown = isTooShort ? { unknown: 'too short to observe' } : blindDuring(record, outages);
  return {
    unavailableMs: unknown ?? total(outages),
    longestStallMs: unknown ?? longestStallMs,
    outages: union(outages),
    isWritable:
      (isTooShort ? unknown : blindDuring(record, isDown ? outages.slice(-1) : [])) ?? !isDown,
  };
}

function splitBrainOf(nodes: readonly string[], writes: readonly Write[], [fromMs]: Span) {
  const all = nodes.map((node) => ({ node, ...writableSpans(writes, node) }));
  const both: Span[] = [];
  const involved = new Set<string>();
  for (const a of all) {
    for (const b of all) {
      if (a === b) continue;
      // A stalled write proves its node writable only at the moment of its acknowledgement.
      const late = a.stalls.filter((stall) =>
        [...b.spans, ...b.stalls].some((s) => overlap(s, stall)),
      );
      const spans = [...intersection(a.spans, b.spans), ...late.map(lastMoment)];
      if (spans.length > 0) involved.add(a.node).add(b.node);
      both.push(...spans.map(([from, to]): Span => [Math.max(from, fromMs), to]));
    }
  }
  const spans = union(both);
  return { ms: total(spans), spans, nodes: nodes.filter((node) => involved.has(node)) };
}

const lastMoment = ([, toMs]: Span): Span => [toMs - WRITE_EVERY_MS, toMs];

/**
 * Returns the spans in which `node` was writable: during each acknowledged write, and between
 * consecutive ones. Also returns the spans of writes that stalled.
 */
function writableSpans(writes: readonly Write[], node: string) {
  const own = writes.filter((write) => write.node === node);
  const spans: Span[] = [];
  const stalls: Span[] = [];
  for (const [i, write] of own.entries()) {
    if (!isAcknowledged(write)) continue;
    const span: Span = [write.startMs, write.endMs];
    const isStall = write.endMs - write.startMs > STALL_MS;
    if (isStall) stalls.push(span);
    spans.push(isStall ? lastMoment(span) : span);
    const next = own[i + 1];
    if (next === undefined || !isAcknowledged(next)) continue;
    // A gap longer than `STALL_MS` means that the node was down or a replica in between.
    if (next.startMs - write.endMs <= STALL_MS) spans.push([write.endMs, next.startMs]);
  }
  return { spans: union(spans), stalls };
}

function union(spans: readonly Span[]): Span[] {
  const merged: [number, number][] = [];
  for (const [fromMs, toMs] of spans.toSorted((a, b) => a[0] - b[0])) {
    const last = merged.at(-1);
    if (last !== undefined && fromMs <= last[1]) last[1] = Math.max(last[1], toMs);
    else if (fromMs <= toMs) merged.push([fromMs, toMs]);
  }
  return merged;
}

function intersection(first: readonly Span[], second: readonly Span[]): Span[] {
  return first.flatMap((a) =>
    second
      .filter((b) => overlap(a, b))
      .map((b): Span => [Math.max(a[0], b[0]), Math.min(a[1], b[1])]),
  );
}

function lostOf(record: LabRecord, [fromMs, toMs]: Span, ids: Final['ids']): Verdict['lost'] {
  if (isUnknown(ids)) return ids;
  const acknowledged = record.writes.filter((w) => isAcknowledged(w) && w.endMs <= toMs);
  const lost = acknowledged.map(({ id }) => id).filter((id) => !ids.has(id));
  if (lost.length > 0) return lost;
  if (fromMs < record.completeFromMs) return TRIMMED;
  return acknowledged.length > 0 ? lost : { unknown: 'no write was acknowledged' };
}

/** Describes the verdict, with a line for each aspect, such as availability and durability. */
export function describeVerdict(verdict: Verdict): string {
  const { splitBrain, lost, notRejoined, primary } = verdict;
  const lines = [
    describeAvailability(verdict),
    line('Number of primaries', splitBrain, ({ ms, nodes }) =>
      nodes.length === 0
        ? 'No two nodes were writable at once.'
        : `SPLIT BRAIN: ${nodes.join(' and ')} took writes at the same time for ${seconds(ms)}.`,
    ),
    line('Durability', lost, ({ length }) =>
      length === 0
        ? `No ${verdict.lostBefore ? 'further ' : ''}acknowledged row is missing from ${primary}.`
        : `LOST WRITES: ${primary} lacks ${length} of the acknowledged rows.`,
    ),
    line('Replicas', notRejoined, (nodes) =>
      nodes.length === 0
        ? `All replicas follow ${primary}.`
        : `Not following ${primary}: ${nodes.join(', ')}.`,
    ),
    ...verdict.rejoinProblems.map((problem) => `  ${problem}`),
    ...clientsOf(verdict).map(([kind, own]) => `A client ${CLIENT_NAMES[kind]}: ${briefOf(own)}.`),
  ];
  return `${lines.join('\n')}\n`;
}

/** The verdict on one kind of client, in a few words. */
export function briefOf({ lost, splitBrain, unavailableMs }: Verdict): string {
  const hasTwo = isUnknown(splitBrain) ? 'perhaps' : splitBrain.nodes.length > 0 ? 'had' : 'never';
  return [
    `lost writes ${isUnknown(lost) ? 'unknown' : lost.length}`,
    `${hasTwo} two primaries`,
    `downtime ${isUnknown(unavailableMs) ? 'unknown' : seconds(unavailableMs)}`,
  ].join(', ');
}

function line<T>(subject: string, value: T | Unknown, describe: (value: T) => string): string {
  return isUnknown(value) ? `${subject}: unknown (${value.unknown}).` : describe(value);
}

function describeAvailability(verdict: Verdict): string {
  const { unavailableMs, longestStallMs, writes } = verdict;
  if (isUnknown(unavailableMs)) return summaryOf(verdict);
  const stall = isUnknown(longestStallMs) ? 'unknown' : seconds(longestStallMs);
  const counts = Object.entries(writes).map(([outcome, count]) => `${count} ${outcome}`);
  return `${summaryOf(verdict)} Longest stall: ${stall}. Writes: ${counts.join(', ')}.`;
}

function summaryOf(verdict: Verdict): string {
  const { unavailableMs, isWritable, writes, splitBrain, lost } = verdict;
  return line('Availability', unavailableMs, (ms) => {
    if (isWritable !== true)
      return `Writes have been unavailable for ${seconds(ms)}, and still are.`;
    if (ms > 0) return `Writes were unavailable for ${seconds(ms)}.`;
    // Avoid "stayed available", which sounds like a pass, if another result is bad or unknown.
    const isSafe =
      !isUnknown(splitBrain) && splitBrain.nodes.length === 0 && !isUnknown(lost) && !lost.length;
    if (!isSafe || writes.failed > 0) return 'Some node always took writes.';
    const all = writes.unknown === 0 ? 'all ' : '';
    return `Writes stayed available: ${all}${writes.acknowledged} succeeded.`;
  });
}
