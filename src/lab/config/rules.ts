/** Decides which settings of a user's patroni.yml the lab keeps, replaces or leaves out. */

const OWN = 'the lab has its own names, addresses, paths and credentials';
const OUTSIDE = 'addresses, paths and credentials outside the lab';
export const COMMAND = 'it may be a command, and those run only with --allow-commands';
export const UNKNOWN = 'misspelt, misplaced, or not known to be safe';

type Fate = 'keep' | 'enter' | 'command' | readonly [kind: 'replaced' | 'left out', reason: string];

const oneOf = (prefix: string, names: string): RegExp =>
  new RegExp(`^${prefix}(${names.split(' ').join('|')})$`, 'i');

const PG = '(bootstrap/dcs/)?postgresql/';
const PARAMETER = `${PG}(parameters|recovery_conf)/`;
const SWITCHES = 'synchronous_mode synchronous_mode_strict failsafe_mode check_timeline pause';
const SWITCH = oneOf('bootstrap/dcs/', SWITCHES);
/** Patroni's other dynamic settings. It ignores unknown ones without a warning. */
const DYNAMIC = [
  'ttl loop_wait retry_timeout maximum_lag_on_(failover|syncnode) max_timelines_history',
  '(primary|master)_(start|stop)_timeout synchronous_node_count',
  '(permanent_|permanent_replication_|ignore_)?slots member_slots_ttl',
].join(' ');

/** The first rule that matches a path decides. Slashes separate its keys, which can have dots. */
const RULES: readonly (readonly [RegExp, Fate])[] = [
  [oneOf('', 'scope name etcd3? restapi/(listen|connect_address)'), ['replaced', OWN]],
  [oneOf('', 'namespace ctl'), ['replaced', OWN]],
  [oneOf('', 'consul zookeeper exhibitor kubernetes raft'), ['replaced', "the lab's DCS is etcd"]],
  [/^watchdog$/, 'enter'],
  [/^watchdog\/(mode|safety_margin)$/, 'keep'],
  [/^watchdog\/(device|driver)$/, ['replaced', 'the lab never opens a real watchdog']],
  [oneOf('', 'log'), ['left out', 'the timeline reads the default log']],
  [oneOf('', 'citus bootstrap/dcs/standby_cluster'), ['left out', 'it needs other clusters']],
  [oneOf('', 'tags/replicatefrom'), ['left out', OUTSIDE]],
  [oneOf('', 'restapi tags bootstrap bootstrap/dcs (bootstrap/dcs/)?postgresql'), 'enter'],
  [oneOf('restapi/', 'request_queue_size thread_pool_size server_tokens'), 'keep'],
  [/^restapi\//, ['left out', 'the lab serves REST on loopback, without TLS or passwords']],
  [oneOf('', 'tags/.* thread_pool_size thread_stack_size'), 'keep'],

  [oneOf(PG, 'listen connect_address data_dir bin_dir pgpass authentication'), ['replaced', OWN]],
  [oneOf(`(bootstrap/|${PG})`, 'pg_hba'), ['replaced', OWN]],
  [oneOf(PG, 'config_dir custom_conf proxy_address pg_ident database'), ['left out', OUTSIDE]],
  [oneOf(PG, 'use_unix_socket.* bin_name pg_h(ba|osts)_.* pg_ident_.*'), ['left out', OUTSIDE]],
  [oneOf(PG, 'parameters recovery_conf basebackup'), 'enter'],
  [oneOf(PG, 'use_slots use_pg_rewind remove_data_directory_on_.* pg_ctl_timeout'), 'keep'],
  [oneOf(`${PG}basebackup/`, 'max-rate checkpoint verbose progress no-sync'), 'keep'],
  [oneOf(`${PG}basebackup/`, '.*'), ['left out', UNKNOWN]],
  [oneOf(PARAMETER, '.*[_.](command|cmd|script|program) archive_library jit_provider'), 'command'],
  [oneOf(PARAMETER, 'listen_addresses port unix_socket_.* cluster_name'), ['replaced', OWN]],
  [oneOf(PARAMETER, 'password_encryption'), ['replaced', OWN]],
  [oneOf(PARAMETER, 'ssl ssl_.* krb_.* include.* .*[_.](host|conninfo)'), ['left out', OUTSIDE]],
  [oneOf(PARAMETER, '.*[_.](hosts|hostname|address|url|uri|endpoint|dsn)'), ['left out', OUTSIDE]],
  [oneOf(PARAMETER, 'search_path'), 'keep'],
  [oneOf(PARAMETER, '.*[_.](file|filename|dir|directory|path)'), ['left out', OUTSIDE]],
  [oneOf(PARAMETER, 'log_destination logging_collector'), ['left out', 'the lab keeps the log']],
  [oneOf(PARAMETER, '.*'), 'keep'],
  [oneOf(PG, 'watchdog tags'), ['left out', 'Patroni reads it only at the top level of the file']],
  // Callbacks, hooks, and methods of creating replicas, whose sections can have any name.
  [new RegExp(`^${PG}`), 'command'],

  [oneOf('bootstrap/', 'initdb'), 'enter'],
  [
    oneOf('bootstrap/initdb/', 'waldir xlogdir pgdata pwfile username set auth.*'),
    ['left out', OUTSIDE],
  ],
  [oneOf('bootstrap/', 'initdb/.*'), 'keep'],
  [new RegExp(oneOf('bootstrap/dcs/', `${SWITCHES} ${DYNAMIC}`), ''), 'keep'],
  [/^bootstrap\/dcs\//, ['left out', UNKNOWN]],
  [oneOf('bootstrap/', 'users'), ['left out', OUTSIDE]],
  [/^bootstrap\//, 'command'],
];

export function fateOf(
  path: readonly string[],
  value: unknown,
  allowCommands = false,
): Exclude<Fate, 'command'> {
  const text = path.join('/');
  if (text === 'tags/replicatefrom' && /^pg\d$/.test(String(value))) return 'keep';
  // Patroni takes any other word for "off".
  const isState = /^(true|false|on|off|yes|no|1|0|quorum|null)$/i.test(String(value));
  if (SWITCH.test(text) && !isState) return ['left out', UNKNOWN];
  // Patroni passes a name on to postgresql.conf or a command line as it is.
  if (!/^[\w.-]+$/.test(path.at(-1) ?? '')) return ['left out', UNKNOWN];
  const [, fate = ['left out', UNKNOWN] as const] = RULES.find(([rule]) => rule.test(text)) ?? [];
  if (fate !== 'command') return fate;
  return allowCommands ? 'keep' : ['left out', COMMAND];
}

const FILE = ['left out', 'it names a file or database that the sandbox lacks'] as const;
const LOG = ['left out', 'the lab keeps the log'] as const;

/** A sandbox runs everything else as it is. */
const SANDBOX_RULES: typeof RULES = [
  [oneOf('', 'consul zookeeper exhibitor kubernetes raft'), ['replaced', "the lab's DCS is etcd"]],
  [oneOf('etcd3?/', 'srv discovery_srv srv_domain'), ['replaced', 'the sandbox has no DNS']],
  [oneOf('', 'citus bootstrap/dcs/standby_cluster'), ['left out', 'it needs other clusters']],
  [oneOf('', 'log'), LOG],
  [oneOf(PARAMETER, 'log_destination logging_collector lc_messages'), LOG],
  [
    oneOf(PG, 'custom_conf config_base_name bin_name database authentication/.*/sslcrl(dir)?'),
    FILE,
  ],
  [oneOf(PARAMETER, 'include.* (hba|ident)_file ssl_(crl_.*|dh_params_file) data_directory'), FILE],
  [oneOf(PG, 'callbacks pre_promote before_stop create_replica_methods?'), 'command'],
  [oneOf('bootstrap/', 'method post_bootstrap post_init'), 'command'],
  [oneOf(PARAMETER, '.*[_.](command|cmd|script|program) archive_library jit_provider'), 'command'],
  [oneOf('', 'etcd3? bootstrap(/dcs|/initdb)? (bootstrap/dcs/)?postgresql'), 'enter'],
  [oneOf(PG, 'parameters recovery_conf authentication(/[^/]*)?'), 'enter'],
];

export function fateInSandbox(
  path: readonly string[],
  value: unknown,
  allowCommands = false,
): Exclude<Fate, 'command'> {
  const text = path.join('/');
  const [, fate = 'keep'] = SANDBOX_RULES.find(([rule]) => rule.test(text)) ?? [];
  if (fate === 'enter' && typeof value !== 'object') return 'keep';
  if (fate !== 'command') return fate;
  const isBuiltIn = /methods?$/.test(text) && /^(initdb|basebackup)$/.test(String(value));
  return allowCommands || isBuiltIn ? 'keep' : ['left out', COMMAND];
}
