/** Turns what the lab observed during one failure into the checks of its result. */

import type { ConfigChange } from '../../config/differences.ts';
import type { Topic } from '../../config/settings-table.ts';
import { WATCHDOG_RESET } from '../../faults/faults.ts';
import { CLIENT_KINDS, type LabRecord, seconds, type Write } from '../../observe/record.ts';
import type { Effective } from '../../observe/settings.ts';
import {
  CLIENT_NAMES,
  isUnknown,
  lostIn,
  STALL_MS,
  type Unknown,
  type Verdict,
} from '../../observe/verdict.ts';
import { EXPECTATIONS, type Finding } from '../../scenario/expectations.ts';
import { notesOn } from '../../scenario/notes.ts';
import type { Caveat, Check } from '../../scenario/result.ts';
import {
  type Decisions,
  effectOf,
  fails,
  onlyIf,
  openOf,
  type Reading,
  withId,
} from '../classes.ts';
import { bearsOn } from '../files/reading.ts';
import { type Evidence, SOCKET_ERROR } from './evidence.ts';
import type { Failure } from './failures.ts';
import { MB } from './wal.ts';

/** The requirements that a run must meet besides surviving its failure, from flags and files. */
export interface Demands extends Decisions {
  readonly readings: readonly Reading[];
  /** The names of the logical slots. */
  readonly slots: readonly string[];
  readonly walBytes: number;
  readonly maxDowntimeMs: number | null;
  /** Before the failure, look for errors that the healthy cluster keeps logging. */
  readonly watchesHealthy?: boolean;
}

export interface Observation {
  readonly failure: Pick<Failure, 'name' | 'course' | 'mayStop'>;
  /** The run's requirements. Here `walBytes` is the amount of WAL that was actually written. */
  readonly demands: Omit<Demands, 'slots'>;
  readonly settings: Effective;
  readonly changes: readonly ConfigChange[];
  readonly record: LabRecord;
  readonly verdict: Verdict;
  /** `struckMs` is when the failure took effect, and `repairedMs` when the lab began to undo it. */
  readonly struckMs: number;
  readonly repairedMs: number;
  /** Whether writes succeeded at the time of the repair. */
  readonly resumes: boolean;
  /** Whether there was a primary at the time of the repair, even one whose commits were blocked. */
  readonly hasPrimary?: boolean;
  /** Whether the lab could not write its extra WAL during the failure, for lack of a primary. */
  readonly skippedWal?: boolean;
  /** Whether a slot kept the extra WAL, although the lab waited for its release. */
  readonly keptWal?: boolean;
  /** A message if the machine was too busy for the run's timings to be trusted, or else null. */
  readonly strain: string | null;
  /** A node's error about WAL that no longer exists. */
  readonly missingWal?: string | undefined;
  /** Whether the logical slots delivered every row. Undefined if there are no logical slots. */
  readonly consumed?: Finding | undefined;
  readonly evidence?: Evidence;
  /** Whether no node renewed the leader key after etcd had returned. */
  readonly lacksDcs?: boolean | undefined;
}

type Conditional = Finding & Pick<Check, 'caveats'>;

const WITHOUT_DCS: Finding = {
  status: 'failed',
  observed: 'no Patroni renewed the leader key after etcd had returned',
};

/**
 * The clients that can fail a check. No setting protects a cancelled commit, so the cancelling
 * client is only reported.
 */
export const COUNTED = CLIENT_KINDS.filter((kind) => kind !== 'cancelling');

/** Adds to a note on the cancelling client why the results do not show what it saw. */
const withUncounted = (note: string): string =>
  note.includes(CLIENT_NAMES.cancelling)
    ? `${note} (the table does not count this client, because no setting protects a cancelled commit)`
    : note;

export const countedIn = (verdict: Verdict): Verdict[] => [
  verdict,
  ...COUNTED.flatMap((kind) => verdict.clients?.[kind] ?? []),
];

/** Returns the longest downtime that any counted client saw. */
export function downtimeOf(verdict: Verdict): number | Unknown {
  const all = countedIn(verdict).map(({ unavailableMs }) => unavailableMs);
  return all.find(isUnknown) ?? Math.max(...all.map(Number));
}

/** Whether the run itself failed the check `wanted`, regardless of static findings in the files. */
export const failedInLab = ({ checks }: { checks: readonly Check[] }, wanted: string): boolean =>
  checks.some(({ text, status, labStatus = status }) => text === wanted && labStatus === 'failed');

/** Whether a second node has been a primary. */
export const wasReplaced = (record: LabRecord | null): boolean =>
  new Set(record?.roles.filter(({ role }) => role === 'primary').map(({ node }) => node)).size > 1;

/** Returns a clause that names the nodes which their watchdog has reset, if there are any. */
export function resetsIn(record: LabRecord | null): string[] {
  const resets = record?.faults.filter(({ action }) => action === WATCHDOG_RESET) ?? [];
  const nodes = resets.map(({ targets: [node] }) => node);
  return nodes.length === 0 ? [] : [`the watchdog reset ${nodes.join(' and ')}`];
}

export function checksOf(observation: Observation): Check[] {
  const { settings, changes, record, verdict, strain, failure, demands, consumed } = observation;
  const doubt = strain ?? whyTooGentle(observation);
  const checkOf = (text: string, topic: Topic | null, finding: Finding): Check => {
    // A lost row or a second primary counts even on a busy machine. Other results depend on timing.
    const isFact = finding.status === 'failed' && /durability|primaries/.test(topic ?? '');
    const excuse = observation.evidence?.excuses?.find((one) => bearsOn(one, failure, text));
    const excused = finding.status === 'failed' && excuse && `${finding.observed}; ${excuse.text}`;
    const why = (!isFact && doubt) || excused;
    const result: Finding = why ? { status: 'unknown', observed: why } : finding;
    // Skip per-client notes on availability: the table already shows the longest downtime.
    const clients = topic === 'availability' ? null : verdict;
    const notes =
      topic === null ? [] : notesOn(topic, settings, changes, clients).map(withUncounted);
    notes.push(...notesOnRun(topic, observation));
    return withReadings({ line: 0, text, ...result, notes }, observation);
  };
  const verdicts = countedIn(verdict);
  const expected = (name: string, explain = (finding: Finding) => finding): Check[] =>
    EXPECTATIONS.filter(({ use }) => use === name).map(({ check, topic }) =>
      checkOf(name, topic, explain(worstOf(verdicts.map((own) => check(own, record, 0))))),
    );
  const mustStop = settings.synchronous_mode_strict && failure.name === 'standby-loss';
  const resumption = failure.mayStop ? 'writes-resume-after-repair' : 'writes-resume';
  const hasBudget = demands.maxDowntimeMs !== null && !mustStop && !failure.mayStop;
  return [
    ...expected('no-lost-writes', (finding) => withAllClients(finding, verdict)),
    ...expected('one-primary'),
    mustStop
      ? checkOf('writes-stop', 'availability', writesStop(observation))
      : checkOf(
          resumption,
          'availability',
          worstOf(verdicts.map((own) => writesResume(observation, own))),
        ),
    ...expected('replicas-rejoin', (finding) => explainRejoin(finding, observation)),
    ...(consumed === undefined ? [] : [checkOf('no-missed-changes', null, consumed)]),
    ...(hasBudget ? [checkOf('max-downtime', null, withinBudget(observation))] : []),
    ...(observation.lacksDcs ? [checkOf('dcs-returns', null, WITHOUT_DCS)] : []),
    ...(observation.evidence?.notStarted ?? []).map((program): Check => {
      const observed = `Patroni could not start the callback or command ${program}`;
      const check = { line: 0, text: 'commands-start', status: 'failed', observed } as const;
      if (!observation.evidence?.isConfined) return check;
      const text = `your nodes can start ${program}: Patroni could not start it in the sandbox`;
      const caveats = [onlyIf('commands-start', {}, text)];
      return withReadings({ ...check, status: 'passed', caveats }, observation);
    }),
  ];
}

/** Applies the findings in the user's files, and the check's own caveats, to its status. */
function withReadings(check: Check, { failure, demands, record }: Observation): Check {
  // With a short primary_start_timeout, Patroni fails over instead of restarting PostgreSQL.
  const hasFailedOver = failure.name === 'postgres-crash' && wasReplaced(record);
  const actual = hasFailedOver ? ({ ...failure, course: 'failover' } as const) : failure;
  const bearing = demands.readings.filter((reading) => bearsOn(reading, actual, check.text));
  // The files and each running node can show the same fault.
  const own = new Map(bearing.map((one) => [one.text, one])).values();
  const open = openOf([...(check.caveats ?? []), ...own], demands);
  const faults = open.filter(({ status }) => status === 'failed');
  // Conditions are attached only to a check that passes.
  const unmet = check.status === 'passed' && faults.length === 0 ? open : [];
  const caveats = [...faults, ...unmet].map(({ id, status, text }) => ({ id, status, text }));
  const result = { ...check, conditions: unmet.map(({ text }) => text), caveats };
  const decisive = caveats.filter((one) => effectOf(one, demands) !== 'passed');
  if (decisive.length === 0) return result;
  return {
    ...result,
    status: decisive.some((one) => effectOf(one, demands) === 'failed') ? 'failed' : 'unknown',
    observed: [...decisive.map(withId), `In the lab: ${check.observed}`].join(' '),
    labStatus: check.status,
    labObserved: check.observed,
  };
}

function* notesOnRun(topic: Topic | null, observation: Observation): Generator<string> {
  const { failure, record, resumes, demands, settings, repairedMs } = observation;
  const hasLostPrimary = failure.course === 'failover';
  const roles = record.roles.filter(({ atMs }) => atMs < repairedMs);
  if (topic === 'durability' && hasLostPrimary && !resumes && !wasReplaced({ ...record, roles })) {
    yield `in ${failure.name}, the rows were counted after the old primary had come back with its disk`;
  }
  if (topic === 'primaries') yield* resetsIn(record).map((text) => `in ${failure.name}, ${text}`);
  if (topic === 'rejoin' && demands.walBytes > 0) {
    const kept =
      settings.wal_keep_size === '' ? '' : `, with wal_keep_size ${settings.wal_keep_size} MB`;
    const when = hasLostPrimary ? 'before the fault and as much during it' : 'during the fault';
    yield `in ${failure.name}, the rejoin followed ${demands.walBytes / MB} MB of WAL ${when}${kept}`;
  }
}

/**
 * Replaces the finding's "N of M" lost rows with the totals of all clients that can fail a check,
 * so that the numbers match the report's table and timeline.
 */
function withAllClients(finding: Finding, verdict: Verdict): Finding {
  const all = countedIn(verdict);
  const total = all.reduce((sum, { writes }) => sum + writes.acknowledged, 0);
  const counts = `${all.flatMap(lostIn).length} of ${total}`;
  return { ...finding, observed: finding.observed.replace(/^\d+ of \d+/, counts) };
}

/** If pg_rewind failed on a socket file, appends the responsible setting to its error message. */
const withSetting = (error: string): string =>
  SOCKET_ERROR.test(error)
    ? `${error}, because unix_socket_directories puts a socket into the data directory`
    : error;

const keepsTooLittleWal = ({ demands, settings }: Observation): boolean =>
  demands.walBytes > 0 && Number(settings.wal_keep_size) * MB <= demands.walBytes;

/** Whether the old primary may have kept its WAL only because a reset prevented a checkpoint. */
function mayHaveRacedReset(observation: Observation): boolean {
  const { failure, record } = observation;
  return (
    failure.course === 'failover' && keepsTooLittleWal(observation) && resetsIn(record).length > 0
  );
}

function* caveatsOnRejoin(observation: Observation): Generator<Caveat> {
  if (observation.evidence?.rebuilt.length) {
    yield fails(
      'rebuild',
      {},
      'A node rejoined only by deleting its data and copying the database.',
    );
  }
  if (observation.skippedWal) {
    const text = 'a node also rejoins after it has missed WAL: there was no primary to write it';
    yield onlyIf('no-wal', {}, text);
  }
  if (observation.keptWal && keepsTooLittleWal(observation)) {
    const text = 'a node also rejoins once the slots have released its WAL, as they never did here';
    yield onlyIf('kept-wal', {}, text);
  }
  if (mayHaveRacedReset(observation)) {
    const text =
      "The old primary rejoined only because the watchdog's reset came before its shutdown " +
      'checkpoint, which removes the WAL that pg_rewind needs. Raise wal_keep_size above --wal.';
    yield fails('watchdog-race', {}, text);
  }
}

function explainRejoin(finding: Finding, observation: Observation): Conditional {
  const { missingWal, demands, verdict, evidence } = observation;
  if (finding.status === 'passed') {
    const rebuilds = (evidence?.rebuilt ?? []).map(
      ({ node, cause }) =>
        `Patroni deleted the data directory of ${node} and copied the whole database${cause ? `, after "${cause}"` : ''}`,
    );
    const observed = rebuilds.map(withSetting).join('. ') || finding.observed;
    return { ...finding, observed, caveats: [...caveatsOnRejoin(observation)] };
  }
  if (finding.status !== 'failed') return finding;
  const nodes = [verdict.notRejoined].flat().join(' and ');
  const cause = missingWal
    ? `: after ${demands.walBytes / MB} MB of WAL, what it needed had been removed ("${missingWal}")`
    : (evidence?.rewindError?.replace(/^/, ': ') ?? '');
  return {
    ...finding,
    observed: `${nodes} did not rejoin${withSetting(cause)}; ${finding.observed}`,
  };
}

function worstOf(findings: readonly Finding[]): Finding {
  const rank = ({ status }: Finding): number => ['passed', 'unknown', 'failed'].indexOf(status);
  return findings.reduce((worst, one) => (rank(one) > rank(worst) ? one : worst));
}

/** Returns why the run proves nothing, if the old primary kept writing and was never replaced. */
function whyTooGentle({ failure, record, resumes }: Observation): string | null {
  if (failure.course !== 'failover' || !resumes || wasReplaced(record)) return null;
  return 'no standby was promoted while the lab watched, so a failover was not tested';
}

function writesResume(observation: Observation, verdict: Verdict): Finding {
  const { resumes, struckMs, repairedMs, failure, record } = observation;
  const stop = `no writes until the repair, ${seconds(repairedMs - struckMs)} later`;
  if (!resumes && failure.mayStop === undefined) {
    const isLast = ({ outcome, startMs }: Write): boolean =>
      outcome === 'acknowledged' &&
      startMs > repairedMs - 2 * STALL_MS &&
      startMs < repairedMs - STALL_MS;
    const isOnlyLibpq = record.writes.some(isLast) && record.clients.libpq?.some(isLast) === false;
    const stuck = `the old primary stayed read-write, so a client ${CLIENT_NAMES.libpq} had ${stop}`;
    return { status: 'failed', observed: isOnlyLibpq ? stuck : `there were ${stop}` };
  }
  if (verdict.isWritable === true) {
    const observed = resumes ? 'writes needed no repair' : `there were ${stop}. ${failure.mayStop}`;
    return { status: 'passed', observed };
  }
  if (verdict.isWritable !== false)
    return { status: 'unknown', observed: verdict.isWritable.unknown };
  return { status: 'failed', observed: 'writes stopped after the repair' };
}

/**
 * Checks the downtime against `--max-downtime`. The downtime depends on when in Patroni's cycle the
 * failure hits, so another run could take longer. A crash of the primary therefore counts as at
 * least `ttl`, and a downtime near the budget proves nothing.
 */
function withinBudget(observation: Observation): Conditional {
  const { verdict, resumes, settings, failure } = observation;
  const budgetMs = observation.demands.maxDowntimeMs ?? Infinity;
  const budget = `the budget of ${seconds(budgetMs)}`;
  if (!resumes) return { status: 'failed', observed: `that exceeds ${budget}` };
  const ms = downtimeOf(verdict);
  if (isUnknown(ms)) return { status: 'unknown', observed: ms.unknown };
  const ttlMs = settings.ttl * 1000;
  const loopMs = settings.loop_wait * 1000;
  const downtime = `the downtime of ${seconds(ms)}`;
  if (ms > budgetMs) return { status: 'failed', observed: `${downtime} exceeds ${budget}` };
  if (failure.name === 'node-crash' && ttlMs > budgetMs) {
    return {
      status: 'failed',
      observed: `the leader key can last ${seconds(ttlMs)}, which exceeds ${budget}`,
    };
  }
  const lucky = `every run stays within ${budget}: at another point in Patroni's loop, the downtime is up to loop_wait longer`;
  const caveats = ms > 0 && ms + loopMs > budgetMs ? [onlyIf('timing', {}, lucky)] : [];
  return { status: 'passed', observed: `${downtime} is within ${budget}`, caveats };
}

/** Checks that strict synchronous mode acknowledged no commit while there was no standby. */
function writesStop({ record, struckMs, repairedMs, hasPrimary }: Observation): Finding {
  const { length } = record.writes.filter(
    ({ outcome, startMs, endMs }) =>
      outcome === 'acknowledged' && startMs > struckMs && (endMs ?? Infinity) < repairedMs,
  );
  if (length === 0 && hasPrimary === false) {
    return { status: 'unknown', observed: 'there was no primary, so strict mode was not tested' };
  }
  const observed = `${length} commits were acknowledged without a standby, in strict mode`;
  return { status: length === 0 ? 'passed' : 'failed', observed };
}
