/** What the calls of one round show: its figures, and whether the server kept its promises. */

import type { Figures } from '../row.ts';
import { median } from '../statistics.ts';

/** The client gives up one second after the servers' request timeout. */
export const CALL_MS_MAX = 8000;
/** A member logs after five seconds, and may take two election timeouts to miss its leader. */
const SILENCE_MS_MAX = 8000;

const REQUESTS = ['put', 'read', 'renewal'] as const;
export const KINDS = [...REQUESTS, 'livez', 'metrics'] as const;
export type Kind = (typeof KINDS)[number];

export interface Call {
  readonly member: number;
  readonly kind: Kind;
  /** It was due in the row's window, and not before or after it. */
  readonly isCounted: boolean;
  readonly sentMs: number;
  /** Missing while it is in flight. */
  endMs?: number;
  isOk: boolean;
  error?: string;
  key?: string;
  revision?: number;
}

export interface Span {
  readonly fromMs: number;
  readonly toMs: number;
}

export type Stored = ReadonlyMap<string, { version: number; createRevision: number }>;

const endOf = ({ endMs = Infinity }: Call): number => endMs;
const isRequest = ({ kind }: Call): boolean => kind !== 'livez' && kind !== 'metrics';

/**
 * When the client of `call` has a result. After a failure, that takes the success of a later call
 * of the same kind at the same member, or the end of the window.
 */
function servedMs(call: Call, calls: readonly Call[], windowEndMs: number): number {
  if (call.isOk) return endOf(call);
  const later = calls.filter(
    ({ isOk, member, kind, sentMs }) =>
      isOk && member === call.member && kind === call.kind && sentMs >= call.sentMs,
  );
  return Math.max(endOf(call), Math.min(windowEndMs, ...later.map(endOf)));
}

/** The members in `struck` are timed apart, since their waits would hide those of the others. */
export function figuresOf(
  calls: readonly Call[],
  struck: readonly number[],
  endMs: number,
): Figures {
  const counted = calls.filter(({ isCounted }) => isCounted);
  const figures: Figures = {};
  for (const kind of KINDS) {
    const ofKind = counted.filter((call) => call.kind === kind);
    if (ofKind.length === 0) throw new Error(`no ${kind} was sent`);
    figures[kind] = (100 * ofKind.filter(({ isOk }) => isOk).length) / ofKind.length;
  }
  const longest = (some: readonly Call[]): number =>
    Math.max(...some.map((call) => servedMs(call, calls, endMs) - call.sentMs));
  const requests = counted.filter(isRequest);
  const atStruck = requests.filter(({ member }) => struck.includes(member));
  const elsewhere = requests.filter(({ member }) => !struck.includes(member));
  const usual = elsewhere.length > 0 ? elsewhere : atStruck;
  figures['wait'] = longest(usual);
  if (elsewhere.length > 0 && atStruck.length > 0) figures['struckWait'] = longest(atStruck);
  const puts = usual.filter(({ kind }) => kind === 'put');
  figures['putMs'] = median(puts.map((put) => (put.isOk ? endOf(put) - put.sentMs : CALL_MS_MAX)));
  return figures;
}

/** From `election.fromMs` until `member` has served the requests sent by `election.toMs`. */
export function resumedMs(calls: readonly Call[], member: number, election: Span): number {
  const waiting = calls.filter(
    (call) => isRequest(call) && call.member === member && call.sentMs <= election.toMs,
  );
  return Math.max(...waiting.map((call) => servedMs(call, calls, Infinity))) - election.fromMs;
}

/** The puts that took effect after one that was sent when their client had given up. */
export function lateWrites(calls: readonly Call[], stored: Stored): number {
  const puts = calls.filter(({ kind }) => kind === 'put');
  return puts.filter((put) => {
    const created = stored.get(put.key ?? '')?.createRevision;
    if (put.isOk || !put.isCounted || created === undefined) return false;
    return puts.some(
      ({ sentMs, revision = Infinity }) => sentMs > endOf(put) && revision < created,
    );
  }).length;
}

/** Whether a member served no put for so long that it must log why. It cannot while it is down. */
export function owesReason(
  calls: readonly Call[],
  member: number,
  fault: Span,
  downtimes: readonly Span[],
): boolean {
  const served = calls
    .filter((call) => call.member === member && call.kind === 'put' && call.isOk)
    .map((call) => ({ fromMs: endOf(call), toMs: endOf(call) }));
  const excused = [...served, ...downtimes, { fromMs: fault.toMs, toMs: fault.toMs }];
  let sinceMs = fault.fromMs;
  for (const { fromMs, toMs } of excused.sort((a, b) => a.fromMs - b.fromMs)) {
    if (Math.min(fromMs, fault.toMs) - sinceMs > SILENCE_MS_MAX) return true;
    sinceMs = Math.max(sinceMs, toMs);
  }
  return false;
}

/** Throws if an acknowledged put is missing, a put was applied twice, or a read was stale. */
export function checkHistory(calls: readonly Call[], stored: Stored): void {
  const acknowledged = calls.filter(({ kind, isOk }) => kind === 'put' && isOk);
  for (const { key = '' } of acknowledged) {
    if (!stored.has(key)) throw new Error(`the acknowledged key ${key} is missing`);
  }
  for (const { key = '' } of calls) {
    const version = stored.get(key)?.version ?? 1;
    if (version !== 1) throw new Error(`${key} was put once, and has version ${version}`);
  }
  for (const { kind, member, sentMs, revision = Infinity } of calls) {
    if (kind !== 'read') continue;
    const missed = acknowledged.find(
      (put) => endOf(put) < sentMs && Number(put.revision) > revision,
    );
    if (missed !== undefined) throw new Error(`a read at m${member} missed ${missed.key}`);
  }
}

/** Throws unless there was a fault, and each one had an effect. */
export function checkEffects(effects: Readonly<Record<string, number>>): void {
  if (Object.keys(effects).length === 0) throw new Error('no fault struck');
  for (const [name, count] of Object.entries(effects)) {
    if (!(count > 0)) throw new Error(`the fault had no effect: no ${name}`);
  }
}
