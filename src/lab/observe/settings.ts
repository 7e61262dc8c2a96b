/** Reads back the settings that Patroni and PostgreSQL use, and compares them with the files. */

import { isOlder } from '../../base/patroni-version.ts';
import { type Lab, quiet, until } from '../cluster/lab.ts';
import { dynamicConfigOf, leaderOf } from '../cluster/nodes.ts';
import type { ConfigChange } from '../config/differences.ts';
import { configOf, mappingAt, valueAt } from '../config/directory.ts';
import {
  isNewerThanKnown,
  isOn,
  synchronousModeOf,
  tooNewIn,
  watchdogModeOf,
} from '../config/features.ts';

/** The settings that decide most verdicts, as the primary uses them. */
export type Effective = Awaited<ReturnType<typeof readEffective>>;

/** Waits for a primary, which can be unresponsive for a moment on a busy machine. */
async function awaitLeader(lab: Lab): Promise<string> {
  let leader = '';
  const obstacle = (): null => {
    leader = leaderOf(lab);
    return null;
  };
  await until(lab, quiet, 'a primary', obstacle);
  return leader;
}

export async function readEffective(lab: Lab) {
  const leader = await awaitLeader(lab);
  const dynamic = dynamicConfigOf(lab);
  const file = configOf(lab, leader);
  const rows = await lab.probes.query<{ name: string; setting: string }>(
    leader,
    'select name, setting from pg_settings',
  );
  const parameter = (wanted: string) => rows.find(({ name }) => name === wanted)?.setting ?? '';
  const mode = synchronousModeOf(dynamic['synchronous_mode'], lab.versions.patroni);
  const rewind = 'postgresql.use_pg_rewind';
  // The fallbacks are Patroni's defaults.
  return {
    ttl: Number(dynamic.ttl ?? 30),
    loop_wait: Number(dynamic.loop_wait ?? 10),
    retry_timeout: Number(dynamic['retry_timeout'] ?? 10),
    primary_race_backoff: Number(dynamic['primary_race_backoff']) || 0,
    synchronous_mode: mode,
    failsafe_mode: isOn(dynamic['failsafe_mode']),
    synchronous_mode_strict: mode !== false && isOn(dynamic['synchronous_mode_strict']),
    maximum_lag_on_failover: Number(dynamic['maximum_lag_on_failover'] ?? 1_048_576),
    use_pg_rewind: isOn(valueAt(file, rewind) ?? valueAt(dynamic, rewind)),
    watchdog: lab.watchdogs.isArmed(leader) ? watchdogModeOf(file.watchdog?.mode) : 'off',
    synchronous_commit: parameter('synchronous_commit'),
    synchronous_standby_names: parameter('synchronous_standby_names'),
    fsync: parameter('fsync'),
    full_page_writes: parameter('full_page_writes'),
    /** PostgreSQL reports wal_keep_size in MB. */
    wal_keep_size: parameter('wal_keep_size'),
  };
}

type Ignored = readonly [path: string, reason: string];

/**
 * Returns the settings that Patroni or PostgreSQL ignores. Valid only for a new lab, whose dynamic
 * configuration still equals `bootstrap.dcs`.
 */
export async function readIgnored(lab: Lab): Promise<ConfigChange[]> {
  const effective = await readEffective(lab);
  const leader = await awaitLeader(lab);
  const found: Ignored[] = [];
  for (const node of lab.nodes) {
    const file = configOf(lab, node);
    let rows: Parameter[] = [];
    // Retry the query, because Patroni restarts a new standby to copy a logical slot.
    await until(lab, quiet, `the settings of ${node}`, async () => {
      rows = await lab.probes.query<Parameter>(node, PARAMETERS);
      return null;
    });
    found.push(...ignoredByPatroni(file, effective, lab.versions.patroni, lab.nodes.length));
    found.push(...ignoredByPostgres(file, rows));
    // recovery_conf applies only to standbys, and shows in pg_settings only since PostgreSQL 12.
    if (node === leader || isOlder(lab.versions.postgres, '12')) continue;
    found.push(...ignoredByPostgres(file, rows, 'recovery_conf'));
  }
  const { watchdog = { mode: 'off' } } = configOf(lab, leader);
  if (watchdogModeOf(watchdog.mode) !== effective.watchdog) {
    found.push(['watchdog', 'Patroni did not arm it']);
  }
  return [...new Map(found)].map(([path, reason]) => ({ path, kind: 'ignored', reason }));
}

export const KNOWN_TAGS =
  /^((clone|replicate)from|no(failover|loadbalance|sync|stream)|(failover|sync)_priority)$/;

export function* ignoredByPatroni(
  file: unknown,
  effective: Effective,
  version: string,
  nodes: number,
): Generator<Ignored> {
  const dcs = mappingAt(file, 'bootstrap.dcs');
  yield* tooNewIn(file, version);
  if (isOn(dcs['synchronous_mode_strict']) && !effective.synchronous_mode_strict) {
    yield ['bootstrap.dcs.synchronous_mode_strict', 'synchronous_mode is off'];
  }
  if (Number(dcs['synchronous_node_count']) >= nodes) {
    yield ['bootstrap.dcs.synchronous_node_count', `this lab has only ${nodes} nodes`];
  }
  for (const key of ['ttl', 'loop_wait', 'retry_timeout'] as const) {
    if (Number(dcs[key] ?? effective[key]) === effective[key]) continue;
    yield [`bootstrap.dcs.${key}`, `Patroni uses ${effective[key]}`];
  }
  if (isNewerThanKnown(version)) return;
  if (valueAt(file, 'postgresql.use_slots') !== undefined) {
    yield ['postgresql.use_slots', 'Patroni reads it only from the dynamic configuration'];
  }
  for (const tag of Object.keys(mappingAt(file, 'tags'))) {
    if (!KNOWN_TAGS.test(tag)) yield [`tags.${tag}`, 'Patroni only displays this tag'];
  }
}

interface Parameter {
  readonly name: string;
  /** The current value. Null for a string parameter, which may be a secret. */
  readonly shown: string | null;
  /** The last value in PostgreSQL's configuration files, exactly as it is written there. */
  readonly written: string | null;
}

const PARAMETERS = `select distinct on (1) lower(s.name) as name, f.setting as written,
    case when vartype <> 'string' then current_setting(s.name) end as shown
  from pg_settings s left join pg_file_settings f on lower(f.name) = lower(s.name)
  order by 1, f.seqno desc`;

export function* ignoredByPostgres(
  file: unknown,
  rows: readonly Parameter[],
  part = 'parameters',
): Generator<Ignored> {
  const plain = (value: unknown): string =>
    String(value)
      .toLowerCase()
      .replace(/^hot_standby$/, 'replica')
      .replace(/^(true|yes)$/, 'on')
      .replace(/^(false|no)$/, 'off');
  const isSame = (a: unknown, b: string | null): boolean =>
    b !== null && (plain(a) === plain(b) || Number(a) === Number(b));
  for (const section of [`bootstrap.dcs.postgresql.${part}`, `postgresql.${part}`]) {
    for (const [key, value] of Object.entries(mappingAt(file, section))) {
      const row = rows.find(({ name }) => name === key.toLowerCase());
      if (row === undefined && key === 'wal_keep_segments') {
        const size = rows.find(({ name }) => name === 'wal_keep_size')?.shown;
        yield [`${section}.${key}`, `PostgreSQL runs with wal_keep_size ${size} instead`];
      } else if (row === undefined) {
        yield [`${section}.${key}`, 'this PostgreSQL and its libraries have no such parameter'];
      } else if (!isSame(value, row.written) && !isSame(value, row.shown)) {
        yield [`${section}.${key}`, `PostgreSQL runs with ${row.shown ?? 'another value'}`];
      }
    }
  }
}
