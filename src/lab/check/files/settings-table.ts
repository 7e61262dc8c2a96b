/**
 * How `check` treats each of Patroni's settings: those of its schema, and those that it reads
 * without validating them. test/patroni/settings.md shows this table.
 */

import type { Settings } from '../../config/options.ts';
import { isMapping } from '../../config/user-config.ts';

export type Treatment = 'run' | 'read, not run' | 'irrelevant to failover';

/** `keys` are separated by spaces. One that ends with `*` stands for a whole section. */
type Row = readonly [section: string, keys: string, treatment: Treatment, reason: string];

const [RUN, READ, IRRELEVANT] = ['run', 'read, not run', 'irrelevant to failover'] as const;
const DCS = 'bootstrap.dcs';
const LOGIN_TLS =
  'sslmode sslcert sslkey sslpassword sslrootcert sslcrl sslcrldir sslnegotiation gssencmode channel_binding';

/** The rows for `postgresql` and `etcd3` also cover `bootstrap.dcs.postgresql` and `etcd`. */
// biome-ignore format: one row on each line
export const SETTINGS_TABLE: readonly Row[] = [
  ['', 'name scope namespace', READ, 'They form the keys in the DCS. Nodes need different names and the same scope and namespace.'],
  ['', 'thread_pool_size thread_stack_size', RUN, 'Patroni asks the other nodes from this pool of threads.'],
  ['', 'consul.* exhibitor.* kubernetes.* raft.* zookeeper.*', READ, "Each DCS has its own code and timing for the leader key, and the lab runs only etcd's."],
  ['', 'citus.*', READ, "A worker's failover also updates the coordinator, which the lab lacks."],
  ['etcd3', 'host hosts port url proxy srv srv_suffix use_proxies', READ, 'Patroni needs one of these addresses to start, and a quorum behind them to keep or elect a leader.'],
  ['etcd3', 'protocol username password cacert cert key', READ, 'Patroni connects and authenticates again when a member fails.'],
  ['log', 'type level traceback_level format dateformat static_fields.* max_queue_size dir file_num file_size mode loggers.* deduplicate_heartbeat_logs', IRRELEVANT, 'A thread of its own writes the log, and a full queue drops messages instead of waiting.'],
  ['restapi', 'listen connect_address', READ, 'Nodes call this address in a leader race, before a switchover and in failsafe mode.'],
  ['restapi', 'authentication.username authentication.password auth allowlist allowlist_include_members', READ, "They guard a switchover and the leader's failsafe requests, which `allowlist_include_members` does not admit."],
  ['restapi', 'certfile keyfile keyfile_password cafile ciphers verify_client', READ, 'A node whose TLS handshake fails counts as unreachable.'],
  ['restapi', 'request_queue_size thread_pool_size server_tokens', RUN, 'They shape the server that the other nodes call.'],
  ['restapi', 'http_extra_headers.* https_extra_headers.*', IRRELEVANT, 'Patroni adds them to responses and never reads them.'],
  ['ctl', 'insecure cacert certfile keyfile keyfile_password authentication.username authentication.password auth', READ, 'Patroni itself uses them, not only `patronictl`, to call the other nodes.'],
  ['bootstrap', 'initdb', RUN, '`pg_rewind` needs data checksums or `wal_log_hints`.'],
  ['bootstrap', 'pg_hba', READ, "Without `postgresql.pg_hba`, these rules follow those of `initdb`, which admit only the node's own machine."],
  ['bootstrap', 'method post_bootstrap post_init users.*', IRRELEVANT, 'Patroni uses them once, to create the cluster.'],
  [DCS, 'ttl loop_wait retry_timeout failsafe_mode pause', RUN, 'They decide when a primary steps down and when a standby takes over.'],
  [DCS, 'synchronous_mode synchronous_mode_strict synchronous_node_count maximum_lag_on_syncnode', RUN, 'They decide which standbys a commit waits for.'],
  [DCS, 'maximum_lag_on_failover check_timeline max_timelines_history', RUN, 'The first two exclude standbys from a leader race, and the last shortens the history that a promotion writes.'],
  [DCS, 'primary_start_timeout primary_stop_timeout master_start_timeout master_stop_timeout', RUN, 'They limit how long Patroni waits for PostgreSQL before it allows a failover.'],
  [DCS, 'slots.* permanent_slots.* permanent_replication_slots.* ignore_slots member_slots_ttl', RUN, 'Slots keep WAL for absent nodes and for consumers. The database and plugin of a logical slot are read, not run.'],
  [DCS, 'standby_cluster.*', READ, 'The leader of a standby cluster follows another cluster and accepts no writes.'],
  ['postgresql', 'listen connect_address', READ, 'Standbys and `pg_rewind` connect to the address that the leader publishes.'],
  ['postgresql', 'pg_hba pg_ident config_dir database', READ, 'They decide whether a new primary admits the standbys and `pg_rewind`.'],
  ['postgresql.authentication.ROLE', `username password ${LOGIN_TLS}`, READ, 'A node uses its own credentials to replicate from, and rewind to, any other.'],
  ['postgresql', 'parameters.* recovery_conf.*', RUN, 'Commands, TLS, files, and what only a power cut shows are read, not run.'],
  ['postgresql', 'custom_conf config_base_name', READ, 'PostgreSQL reads further parameters from this file.'],
  ['postgresql', 'use_pg_rewind use_slots remove_data_directory_on_rewind_failure remove_data_directory_on_diverged_timelines basebackup.* pg_ctl_timeout', RUN, 'They decide whether and how a former primary rejoins.'],
  ['postgresql', 'callbacks.* pre_promote before_stop create_replica_methods create_replica_method', READ, 'A failing `pre_promote` prevents a promotion, and the others move clients, delay a stop or rebuild a node. `--allow-commands` runs them.'],
  ['postgresql', 'bin_name.pg_rewind bin_name.pg_basebackup', READ, 'Only a node that rejoins runs these programs.'],
  ['postgresql', 'data_dir bin_dir pgpass bin_name.pg_ctl bin_name.initdb bin_name.pg_controldata bin_name.postgres bin_name.pg_isready use_unix_socket', IRRELEVANT, 'Patroni needs them to create or run any node, so a mistake shows before a failover.'],
  ['postgresql', 'use_unix_socket_repl', READ, 'Patroni reads the timeline of its own node over a replication connection.'],
  ['postgresql', 'krbsrvname', READ, 'Standbys use it to authenticate with Kerberos.'],
  ['postgresql', 'proxy_address', IRRELEVANT, 'Patroni only publishes it, for service discovery.'],
  ['watchdog', 'mode safety_margin', RUN, 'They decide whether and when a primary with a hung Patroni is reset.'],
  ['watchdog', 'device driver', READ, 'The lab emulates a device. With `mode: required`, a node without one never leads.'],
  ['tags', 'nofailover failover_priority nosync sync_priority nostream clonefrom noloadbalance', RUN, 'They decide which nodes are promoted, synchronous, cloned or offered to clients.'],
  ['tags', 'replicatefrom', RUN, 'The standby follows another standby. This needs a file for each node, and is otherwise read, not run.'],
];

const PATHS = SETTINGS_TABLE.flatMap(([section, keys, treatment]) =>
  keys.split(' ').map((key) => ({ path: section === '' ? key : `${section}.${key}`, treatment })),
);

const canonical = (path: string): string =>
  path
    .replace(/^bootstrap\.dcs\.(?=postgresql\b)/, '')
    .replace(/^etcd(?=\.|$)/, 'etcd3')
    .replace(/(?<=^postgresql\.authentication\.)(superuser|replication|rewind)\b/, 'ROLE');

/** Undefined for a setting that the table lacks, and for a section whose keys it lists. */
export function treatmentOf(given: string): Treatment | undefined {
  const wanted = canonical(given);
  return PATHS.find(
    ({ path }) =>
      path === wanted || (path.endsWith('.*') && `${wanted}.`.startsWith(path.slice(0, -1))),
  )?.treatment;
}

export const isDynamicKey = (key: string): boolean => treatmentOf(`${DCS}.${key}`) !== undefined;

/** Words that are also common as labels, or as parameters of PostgreSQL. */
const AMBIGUOUS =
  /^(name|type|level|format|dir|hosts?|port|url|key|database|method|auth|username|password)$/;

/** The path at which Patroni reads a setting or section, if it has only one. */
export function placeOf(key: string): string | undefined {
  if (key === 'pg_hba') return 'postgresql.pg_hba';
  if (/^(use_slots|parameters)$/.test(key)) return `${DCS}.postgresql.${key}`;
  const places = PATHS.map(({ path }) => path.split('.'))
    .filter((keys) => keys.includes(key) && !keys.includes('ROLE') && !keys.includes('bin_name'))
    .map((keys) => keys.slice(0, keys.indexOf(key) + 1).join('.'));
  return new Set(places).size === 1 && !AMBIGUOUS.test(key) ? places[0] : undefined;
}

/** The paths in a file that the table lacks. */
export function* unknownIn(settings: Settings, prefix = ''): Generator<string> {
  // Users name these themselves: tags, and methods of creating a cluster or a replica.
  const methods = ['method', 'create_replica_methods', 'create_replica_method'];
  const named = methods.flatMap((key) => settings[key] ?? []);
  for (const [key, value] of Object.entries(settings)) {
    const path = prefix + key;
    const isMethod = named.includes(key) || (isMapping(value) && 'command' in value);
    if (value === null || path === 'tags' || isMethod || treatmentOf(path)) continue;
    const isSection = PATHS.some((known) => known.path.startsWith(`${canonical(path)}.`));
    if (isSection && isMapping(value)) yield* unknownIn(value, `${path}.`);
    else yield path;
  }
}
