// Made-up records of a Patroni lab, and the results that scenarios would compute from them.
import { must } from '../../src/base/assert.ts';
import { ClusterFiles } from '../../src/lab/check/files/cluster-files.ts';
import { failuresOf } from '../../src/lab/check/trials/failures.ts';
import { checksOf, type Observation } from '../../src/lab/check/trials/findings.ts';
import { judged, type Trial, unfinished } from '../../src/lab/check/trials/trial.ts';
import { namesOf, type Settings } from '../../src/lab/config/options.ts';
import { emptyRecord, type LabRecord, type Role } from '../../src/lab/observe/record.ts';
import type { Effective } from '../../src/lab/observe/settings.ts';
import { type Final, type Unknown, verdictOf } from '../../src/lab/observe/verdict.ts';
import { type Check, type Result, statusOf } from '../../src/lab/scenario/result.ts';
import { parseScenario } from '../../src/lab/scenario/scenario.ts';

export const END_MS = 40_000;

/** In seconds: a node has a role, and as a primary it acknowledges five writes a second. */
export type Phase = readonly [node: string, role: Role, from: number, to?: number];

export const STEADY: readonly Phase[] = [
  ['pg1', 'primary', 0],
  ['pg2', 'replica', 0],
];
/** Ten seconds without a primary. */
export const FAILOVER: readonly Phase[] = [
  ['pg1', 'primary', 0, 10],
  ['pg2', 'replica', 0],
  ['pg1', 'down', 10],
  ['pg2', 'primary', 20],
  ['pg1', 'replica', 30],
];
/** Ten seconds with two. */
export const SPLIT: readonly Phase[] = [
  ['pg1', 'primary', 0, 30],
  ['pg2', 'replica', 0],
  ['pg2', 'primary', 20],
  ['pg1', 'replica', 30],
];

export function recordOf(phases: readonly Phase[]): LabRecord {
  const record = emptyRecord(['pg1', 'pg2']);
  for (const [node, role, from, to = END_MS / 1000] of phases) {
    record.roles.push({ atMs: from * 1000, node, role });
    for (let startMs = from * 1000; role === 'primary' && startMs < to * 1000; startMs += 200) {
      const id = record.writes.length;
      record.writes.push({ id, node, startMs, endMs: startMs + 10, outcome: 'acknowledged' });
    }
  }
  record.writes.sort((a, b) => a.startMs - b.startMs);
  return record;
}

/** `primary` has its own rows, and those of others from the first 20 seconds. */
export function finalOf({ writes }: LabRecord, primary: string): Final {
  const kept = writes.filter(({ node, startMs }) => node === primary || startMs < 20_000);
  return { primary, ids: new Set(kept.map(({ id }) => id)), notRejoined: [] };
}

export function resultOf(record: LabRecord, final: Final | Unknown, expect: string[]): Result {
  const text = JSON.stringify({ steps: ['wait 40s'], expect });
  const verdict = verdictOf(record, [0, END_MS], final);
  const checks = parseScenario({ name: 'made-up.yml', text }).expectations.map(
    ({ line, text, check, limitMs }) => ({ line, text, ...check(verdict, record, limitMs) }),
  );
  return {
    ...{ name: 'made-up', description: '', startedAt: '2025-01-02T03:04:05.678Z' },
    ...{ status: statusOf(checks, null), error: null, durationMs: END_MS, lab: null },
    ...{ checks, steps: [{ line: 1, text: 'wait 40s', atMs: 0 }], verdict, record },
  };
}

export const SETTINGS: Effective = {
  ...{
    ttl: 30,
    loop_wait: 10,
    primary_race_backoff: 0,
    retry_timeout: 10,
    maximum_lag_on_failover: 1_048_576,
  },
  ...{ synchronous_mode: false, synchronous_mode_strict: false, failsafe_mode: false },
  ...{ use_pg_rewind: true, watchdog: 'off', fsync: 'on', full_page_writes: 'on' },
  ...{ synchronous_commit: 'on', synchronous_standby_names: '', wal_keep_size: '128' },
};

export const DEMANDS = { readings: [], walBytes: 0, maxDowntimeMs: null, failsConditional: false };

/** The IDs of the findings on one result. */
export const idsOn = (check: Check | undefined): string[] =>
  (check?.caveats ?? []).map(({ id }) => id);

/** The files of a cluster, named 1.yml, 2.yml and so on. */
export const clusterOf = (...files: Settings[]): ClusterFiles =>
  new ClusterFiles(
    files.map((settings, i) => ({
      path: `${i + 1}.yml`,
      isDynamic: 'ttl' in settings,
      settings,
    })),
  );

/** The result that `check` would compute for this failure. */
export function trialOf(
  name: string,
  phases: readonly Phase[],
  given: Partial<Observation> = {},
): Trial {
  const failures = failuresOf(namesOf({ sites: '2' }), true);
  const failure = must(
    failures.find((one) => one.name === name),
    'a known failure',
  );
  const { record = recordOf(phases) } = given;
  const final = finalOf(record, record.writes.at(-1)?.node ?? '');
  const { verdict = verdictOf(record, [0, END_MS], final) } = given;
  const { settings = SETTINGS, changes = [], resumes = true, strain = null } = given;
  const seen = { record, verdict, resumes };
  const times = { struckMs: 10_000, repairedMs: 30_000 };
  const { demands = DEMANDS } = given;
  const all = { ...times, ...given, ...seen, failure, demands, settings, changes, strain };
  const versions = { patroni: '4', postgres: '15', etcd: 'etcd-node' };
  const lab = { versions, settings, changes: [...changes] };
  const { walBytes } = demands;
  return {
    ...unfinished(failure, '', ''),
    ...seen,
    ...judged(checksOf(all)),
    error: null,
    lab,
    walBytes,
  };
}
