/**
 * The settings table. Types, command line, environment, configuration file, defaults and help all
 * come from here; nothing else lists the settings.
 */

import {
  boolKind,
  choiceKind,
  choicesKind,
  durationKind,
  featureGatesKind,
  int64Kind,
  intKind,
  noFeatureGates,
  originsKind,
  textKind,
  textListKind,
  textListOrOneKind,
  textListSetKind,
  textSetKind,
  uint32Kind,
  uint64Kind,
  uintKind,
  urlsKind,
  type ValueKind,
} from './kinds.ts';

/** One row. */
interface FlagSpec<V> {
  readonly kind: ValueKind<V>;
  readonly default: V;
  readonly help: string;
  /** Dotted path in a configuration file; null when a file cannot set it. */
  readonly yaml?: string | null;
  /** Only a configuration file can set it. */
  readonly fileOnly?: boolean;
}

interface Extra {
  readonly yaml?: string | null;
  readonly fileOnly?: boolean;
}

function flag<V>(kind: ValueKind<V>, value: V, help: string, extra: Extra = {}): FlagSpec<V> {
  return { kind, default: value, help, ...extra };
}

function text(value: string, help: string, extra: Extra = {}): FlagSpec<string> {
  return flag(textKind, value, help, extra);
}

function bool(value: boolean, help: string, extra: Extra = {}): FlagSpec<boolean> {
  return flag(boolKind, value, help, extra);
}

function int(value: number, help: string): FlagSpec<number> {
  return flag(intKind, value, help);
}

function int64(value: number, help: string): FlagSpec<number> {
  return flag(int64Kind, value, help);
}

function uint(value: number, help: string): FlagSpec<number> {
  return flag(uintKind, value, help);
}

function uint64(value: number, help: string): FlagSpec<number> {
  return flag(uint64Kind, value, help);
}

/** `value` in milliseconds. */
function duration(value: number, help: string, extra: Extra = {}): FlagSpec<number> {
  return flag(durationKind, value, help, extra);
}

function urls(value: readonly string[], help: string): FlagSpec<readonly string[]> {
  return flag(urlsKind, value, help);
}

// Settings of the member itself and of its features.

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;

const memberFlags = {
  name: text('default', 'Name of this member; it must be listed in --initial-cluster.'),
  'data-dir': text('', 'Directory of all data; the name and .etcd when empty.'),
  'wal-dir': text('', 'Separate directory for the write-ahead log.'),
  'snapshot-count': uint64(10_000, 'Applied entries between two raft snapshots on disk.'),
  'heartbeat-interval': uint(100, 'Milliseconds between two heartbeats of the leader.'),
  'election-timeout': uint(1000, 'Milliseconds without a leader until an election starts.'),
  'initial-election-tick-advance': bool(true, 'Shorten the first election timeout after a start.'),
  'listen-peer-urls': urls(['http://localhost:2380'], 'URLs to listen on for other members.'),
  'listen-client-urls': urls(
    ['http://localhost:2379'],
    'URLs to listen on for clients: gRPC, and HTTP unless --listen-client-http-urls is set.',
  ),
  'listen-client-http-urls': urls(
    [],
    'URLs to listen on for clients that speak HTTP only; takes HTTP off --listen-client-urls.',
  ),
  'max-snapshots': uint(5, 'Snapshot files to keep (0 keeps all). Deprecated.'),
  'max-wals': uint(5, 'Write-ahead log files to keep (0 keeps all).'),
  'memory-mlock': bool(false, 'Lock memory into RAM.'),
  'quota-backend-bytes': int64(
    0,
    'Bytes of data at which the member raises an alarm and becomes read-only; 0 means 2 GiB.',
  ),
  'backend-bbolt-freelist-type': text('', 'Kind of free list: array or map.'),
  'backend-batch-interval': duration(0, 'Longest time until applied changes reach the backend.'),
  'backend-batch-limit': int(0, 'Most applied changes until they reach the backend.'),
  'max-txn-ops': uint(128, 'Operations permitted in each list of a transaction.'),
  'max-request-bytes': uint(1_572_864, 'Bytes of the largest request that is accepted.'),
  'max-concurrent-streams': flag(
    uint32Kind,
    4_294_967_295,
    'Streams that one client connection can have open.',
  ),
  'grpc-keepalive-min-time': duration(5 * SECOND, 'Shortest permitted interval of client pings.'),
  'grpc-keepalive-interval': duration(
    2 * HOUR,
    'Idle time until the server pings a client; 0: off.',
  ),
  'grpc-keepalive-timeout': duration(20 * SECOND, 'Wait for the answer to such a ping; 0: off.'),
  'socket-reuse-port': bool(false, 'Set SO_REUSEPORT on listeners.', {
    yaml: 'socket-options.reuse-port',
  }),
  'socket-reuse-address': bool(false, 'Set SO_REUSEADDR on listeners.', {
    yaml: 'socket-options.reuse-address',
  }),
  'enable-v2': bool(false, 'Serve the v2 API under /v2/, as etcd 3.4 does.'),
  'enable-grpc-gateway': bool(true, 'Serve the JSON API under /v3/.'),
  'raft-read-timeout': duration(5 * SECOND, 'Read timeout of connections between members.', {
    yaml: null,
  }),
  'raft-write-timeout': duration(5 * SECOND, 'Write timeout of connections between members.', {
    yaml: null,
  }),
  'feature-gates': flag(
    featureGatesKind,
    noFeatureGates,
    'Comma-separated Gate=true or Gate=false for optional behaviour.',
  ),
};

const featureFlags = {
  'corrupt-check-time': duration(0, 'Time between comparisons of all data among members; 0: off.'),
  'compact-hash-check-time': duration(MINUTE, 'Time between comparisons of compaction hashes.'),
  'compaction-batch-limit': int(0, 'Revisions removed in one step of a compaction; 0 means 1000.'),
  'compaction-sleep-interval': duration(0, 'Pause between these steps; 0 means 10ms.'),
  'watch-progress-notify-interval': duration(
    0,
    'Time between progress notifications of idle watches; 0 means 10m.',
  ),
  'warning-apply-duration': duration(100, 'Warn when applying a request takes longer.'),
  'bootstrap-defrag-threshold-megabytes': uint(
    0,
    'Defragment at the start when at least this much would be freed; 0: never.',
  ),
  'max-learners': int(1, 'Learners that the cluster may have.'),
  'downgrade-check-time': duration(5 * SECOND, 'Time between two checks of a downgrade.'),
  'snapshot-catchup-entries': uint64(5000, 'Log entries kept for slow followers.'),
};

const unsafeFlags = {
  'force-new-cluster': bool(false, 'Start as a one-member cluster with the existing data.'),
  'unsafe-no-fsync': bool(false, 'Do not wait for the disk. Acknowledged writes can be lost.'),
};

/** Known to the parser, not part of the printed list. */
const commandFlags = {
  'config-file': text('', 'YAML or JSON file with the settings.', { yaml: null }),
  version: bool(false, 'Print the version and exit.', { yaml: null }),
};

// Settings of the cluster: bootstrap, discovery, compaction.

const clusterFlags = {
  'initial-advertise-peer-urls': urls(
    ['http://localhost:2380'],
    'URLs of this member that other members use.',
  ),
  'initial-cluster': text(
    'default=http://localhost:2380',
    'Members of a new cluster: name=url, comma-separated.',
  ),
  'initial-cluster-state': flag(
    choiceKind(['new', 'existing']),
    'new',
    'new to start a cluster, existing to join one; ignored after the first start.',
  ),
  'initial-cluster-token': text('etcd-cluster', 'Text that sets this cluster apart from others.'),
  'advertise-client-urls': urls(['http://localhost:2379'], 'URLs of this member for clients.'),
  'discovery-token': text('', 'Token of the cluster at the discovery service.', {
    yaml: 'discovery-config.token',
  }),
  'discovery-endpoints': flag(textListSetKind, [], 'Endpoints of the discovery service.', {
    yaml: 'discovery-config.client.endpoints',
  }),
  'discovery-dial-timeout': duration(2 * SECOND, 'Timeout of connecting to it.', {
    yaml: 'discovery-config.client.dial-timeout',
  }),
  'discovery-request-timeout': duration(5 * SECOND, 'Timeout of one request to it.', {
    yaml: 'discovery-config.client.request-timeout',
  }),
  'discovery-keepalive-time': duration(2 * SECOND, 'Time between pings to it.', {
    yaml: 'discovery-config.client.keepalive-time',
  }),
  'discovery-keepalive-timeout': duration(6 * SECOND, 'Wait for the answer to such a ping.', {
    yaml: 'discovery-config.client.keepalive-timeout',
  }),
  'discovery-insecure-transport': bool(true, 'Connect to it without TLS.', {
    yaml: 'discovery-config.client.secure.insecure-transport',
  }),
  'discovery-insecure-skip-tls-verify': bool(false, 'Do not verify its certificate.', {
    yaml: 'discovery-config.client.secure.insecure-skip-tls-verify',
  }),
  'discovery-cert': text('', 'Client certificate file for it.', {
    yaml: 'discovery-config.client.secure.cert',
  }),
  'discovery-key': text('', 'Key file of that certificate.', {
    yaml: 'discovery-config.client.secure.key',
  }),
  'discovery-cacert': text('', 'File of the authorities that its certificate must come from.', {
    yaml: 'discovery-config.client.secure.cacert',
  }),
  'discovery-server-name': text('', 'Name that its certificate must carry.', {
    yaml: 'discovery-config.client.secure.server-name',
    fileOnly: true,
  }),
  'discovery-user': text('', 'User name, or name:password, at it.', {
    yaml: 'discovery-config.client.auth.username',
  }),
  'discovery-password': text('', 'Password of that user.', {
    yaml: 'discovery-config.client.auth.password',
  }),
  'discovery-fallback': flag(
    choiceKind(['exit', 'proxy']),
    'exit',
    'What to do when discovery fails; only exit is left.',
    { yaml: null },
  ),
  'discovery-srv': text('', 'DNS domain whose SRV records list the members.'),
  'discovery-srv-name': text('', 'Suffix of the service name in these records.'),
  'strict-reconfig-check': bool(true, 'Refuse member changes that would endanger the quorum.'),
  'pre-vote': bool(true, 'Ask for votes before an election disturbs the leader.'),
  'auto-compaction-retention': text(
    '0',
    'History to keep: hours, a duration such as 5m, or revisions; 0 turns compaction off.',
  ),
  'auto-compaction-mode': text('periodic', 'How the retention is read: periodic or revision.'),
  'v2-deprecation': flag(
    choicesKind(['write-only', 'write-only-skip-check', 'write-only-drop-data', 'gone']),
    'write-only',
    'Deprecated; the default is enforced.',
  ),
};

// Settings of what the member shows to the outside: TLS, auth, monitoring, logging, tracing.

const CLIENT = 'client-transport-security';
const PEER = 'peer-transport-security';

const securityFlags = {
  'cert-file': text('', 'Certificate of the client listeners.', { yaml: `${CLIENT}.cert-file` }),
  'key-file': text('', 'Key of that certificate.', { yaml: `${CLIENT}.key-file` }),
  'client-cert-auth': bool(false, 'Demand client certificates and take the user from them.', {
    yaml: `${CLIENT}.client-cert-auth`,
  }),
  'client-cert-file': text('', 'Certificate of the member when it is itself a client.', {
    yaml: `${CLIENT}.client-cert-file`,
  }),
  'client-key-file': text('', 'Key of that certificate.', { yaml: `${CLIENT}.client-key-file` }),
  'client-crl-file': text('', 'Revoked client certificates.', { yaml: null }),
  'client-cert-allowed-hostname': flag(
    textListOrOneKind,
    [],
    'Host names of which a client certificate must carry one.',
    { yaml: `${CLIENT}.allowed-hostname` },
  ),
  'client-cert-allowed-cn': flag(
    textListOrOneKind,
    [],
    'Common names of which a client certificate must carry one.',
    { yaml: `${CLIENT}.allowed-cn`, fileOnly: true },
  ),
  'client-skip-client-san-verification': bool(false, 'Not used on client listeners.', {
    yaml: `${CLIENT}.skip-client-san-verification`,
    fileOnly: true,
  }),
  'trusted-ca-file': text('', 'Authorities of client certificates; setting it demands them.', {
    yaml: `${CLIENT}.trusted-ca-file`,
  }),
  'auto-tls': bool(false, 'Make a certificate for the client listeners.', {
    yaml: `${CLIENT}.auto-tls`,
  }),
  'peer-cert-file': text('', 'Certificate for traffic between members.', {
    yaml: `${PEER}.cert-file`,
  }),
  'peer-key-file': text('', 'Key of that certificate.', { yaml: `${PEER}.key-file` }),
  'peer-client-cert-auth': bool(false, 'Demand certificates of other members.', {
    yaml: `${PEER}.client-cert-auth`,
  }),
  'peer-client-cert-file': text('', 'Separate certificate for connections to other members.', {
    yaml: `${PEER}.client-cert-file`,
  }),
  'peer-client-key-file': text('', 'Key of that certificate.', { yaml: `${PEER}.client-key-file` }),
  'peer-trusted-ca-file': text('', 'Authorities of member certificates; setting it demands them.', {
    yaml: `${PEER}.trusted-ca-file`,
  }),
  'peer-cert-allowed-cn': flag(
    textListOrOneKind,
    [],
    'Common names of which a member certificate must carry one.',
    { yaml: `${PEER}.allowed-cn` },
  ),
  'peer-cert-allowed-hostname': flag(
    textListOrOneKind,
    [],
    'Host names of which a member certificate must carry one.',
    { yaml: `${PEER}.allowed-hostname` },
  ),
  'peer-auto-tls': bool(false, 'Make a certificate for traffic between members.', {
    yaml: `${PEER}.auto-tls`,
  }),
  'self-signed-cert-validity': uint(1, 'Years for which made certificates are valid.'),
  'peer-crl-file': text('', 'Revoked member certificates.', { yaml: null }),
  'peer-skip-client-san-verification': bool(
    false,
    'Do not compare the addresses in a member certificate with where it connects from.',
    { yaml: `${PEER}.skip-client-san-verification` },
  ),
  'cipher-suites': flag(textListKind, [], "TLS 1.2 cipher suites, by Go's names."),
  cors: flag(originsKind, ['*'], 'Origins that browsers may call from; * allows all.'),
  'host-whitelist': flag(
    textSetKind,
    ['*'],
    'Host names that plain HTTP requests may name; * allows all.',
  ),
  'tls-min-version': text('TLS1.2', 'Lowest TLS version: TLS1.2 or TLS1.3.'),
  'tls-max-version': text('', 'Highest TLS version: TLS1.2 or TLS1.3.'),
};

const authFlags = {
  'auth-token': text('simple', 'Kind of auth tokens: simple, or jwt with its options.'),
  'bcrypt-cost': uint(10, 'Cost of hashing a password, from 4 to 31.'),
  'auth-token-ttl': uint(300, 'Seconds that a simple token lives.'),
};

const monitoringFlags = {
  'enable-pprof': bool(false, 'Serve profiles under /debug/pprof/.'),
  metrics: text('basic', 'basic, or extensive with histograms of every gRPC method.'),
  'listen-metrics-urls': urls([], 'Additional URLs to listen on for metrics and health.'),
};

const loggingFlags = {
  logger: text('zap', 'Only zap.'),
  'log-outputs': flag(
    textListSetKind,
    ['default'],
    'default, stderr, stdout, systemd/journal or files, comma-separated.',
  ),
  'log-level': text('info', 'debug, info, warn, error, panic or fatal.'),
  'log-format': text('json', 'json or console.'),
  'enable-log-rotation': bool(false, 'Rotate the log file that --log-outputs names.'),
  'log-rotation-config-json': text(
    '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}',
    'Rotation: maxsize in MB, maxage in days, maxbackups, localtime, compress.',
  ),
  'warning-unary-request-duration': duration(300, 'Warn when a request takes longer.'),
};

const tracingFlags = {
  'enable-distributed-tracing': bool(false, 'Export traces.'),
  'distributed-tracing-address': text('localhost:4317', 'Address of the trace collector.'),
  'distributed-tracing-service-name': text('etcd', 'Service name in traces.'),
  'distributed-tracing-instance-id': text('', 'Name of this instance in traces.'),
  'distributed-tracing-sampling-rate': int(0, 'Traces exported of a million.'),
};

// Settings that etcd does not have. Each one is off unless it is asked for.

export const extensionFlags = {
  'ext-scrub-interval': duration(
    0,
    'Time between background checks of all data on disk; 0 means 1h, negative disables them.',
  ),
  'ext-space-warning-percent': uint(
    0,
    'Warn when the database has reached this part of its quota, in percent; 0: never.',
  ),
  'ext-space-alarm-clear-percent': uint(
    0,
    'Clear the NOSPACE alarm of this member, defragmenting if need be, once the data in use is ' +
      'below this part of the quota, in percent; 0: never.',
  ),
  'ext-audit-log-path': text(
    '',
    'File that gets a JSON line for every request of a client: who, from where, what, which ' +
      'keys, and the outcome.',
  ),
  'ext-user-requests-per-second': uint(
    0,
    'Requests per second of each user, and of each address without one, beyond which they are ' +
      'refused; 0: any number.',
  ),
  'ext-open-member-list': bool(
    false,
    'List the members to callers of the JSON API who have no valid token, as etcd did before ' +
      '3.6.10. Patroni before 4.0.10 needs it where authentication is on.',
  ),
  'ext-ui': bool(
    false,
    'Serve a page about the cluster and its keys under /ui/. It shows what the JSON API allows.',
  ),
};

/** The clear level leaves room, so that the next writes do not raise the alarm again. */
const CLEAR_PERCENT_MAX = 95;

/** What is wrong with them; `null`: nothing. */
export function extensionError(config: {
  readonly extSpaceWarningPercent: number;
  readonly extSpaceAlarmClearPercent: number;
  readonly extUi: boolean;
  readonly enableGrpcGateway: boolean;
}): string | null {
  if (config.extUi && !config.enableGrpcGateway) return '--ext-ui needs --enable-grpc-gateway';
  const { extSpaceWarningPercent: warning, extSpaceAlarmClearPercent: clear } = config;
  if (warning > 100) return `--ext-space-warning-percent must be <=100 (set to ${warning})`;
  if (clear <= CLEAR_PERCENT_MAX) return null;
  return `--ext-space-alarm-clear-percent must be <=${CLEAR_PERCENT_MAX} (set to ${clear})`;
}

export const flags = {
  ...memberFlags,
  ...clusterFlags,
  ...securityFlags,
  ...authFlags,
  ...monitoringFlags,
  ...loggingFlags,
  ...tracingFlags,
  ...featureFlags,
  ...unsafeFlags,
  ...extensionFlags,
  ...commandFlags,
};

export type FlagName = keyof typeof flags;
/** Lexical order: the order in which etcd visits its flags. */
export const flagNames = (Object.keys(flags) as FlagName[]).sort();

type SpecValue<S> = S extends FlagSpec<infer V> ? V : never;
type Camel<S extends string> = S extends `${infer A}-${infer B}`
  ? `${A}${Capitalize<Camel<B>>}`
  : S;

/** The settings, named as the flags in camelCase. Durations are milliseconds. */
export type Settings = {
  readonly [N in FlagName as Camel<N>]: SpecValue<(typeof flags)[N]>;
};
type SettingName = keyof Settings;
/** Settings that are being read. */
export type Draft = { -readonly [N in SettingName]: Settings[N] };

const settingNames = Object.fromEntries(
  flagNames.map((name) => [
    name,
    name.replace(/-([a-z0-9])/g, (_, letter: string) => letter.toUpperCase()),
  ]),
) as Readonly<Record<FlagName, SettingName>>;

/** `listen-peer-urls` as `listenPeerUrls`. */
export function settingName(name: FlagName): SettingName {
  return settingNames[name];
}

export function isFlagName(name: string): name is FlagName {
  return Object.hasOwn(flags, name);
}

/** The row of a setting, its value type forgotten; `readFlag` and `readYaml` keep both together. */
export function specOf(name: FlagName): FlagSpec<unknown> {
  return flags[name] as unknown as FlagSpec<unknown>;
}

const defaults = Object.fromEntries(
  flagNames.map((name) => [settingName(name), specOf(name).default]),
) as Draft;

export function defaultDraft(): Draft {
  return { ...defaults };
}

/** Sets one setting from text. Throws `ValueError`. */
export function readFlag(draft: Draft, name: FlagName, value: string): void {
  const values = draft as Record<string, unknown>;
  const key = settingName(name);
  values[key] = specOf(name).kind.parse(value, values[key]);
}

/** Sets one setting from a file; false when the value's type does not fit. Throws `ValueError`. */
export function readYaml(draft: Draft, name: FlagName, value: unknown): boolean {
  const values = draft as Record<string, unknown>;
  const key = settingName(name);
  const read = specOf(name).kind.fromYaml(value, values[key]);
  if (read === undefined) return false;
  values[key] = read;
  return true;
}

interface FlagGroup {
  readonly title: string;
  readonly names: readonly FlagName[];
}

function group(title: string, rows: object): FlagGroup {
  const names = Object.keys(rows) as FlagName[];
  return { title, names: names.filter((name) => specOf(name).fileOnly !== true) };
}

/** The groups of the printed list, in etcd's order. */
export const flagGroups: readonly FlagGroup[] = [
  group('Member', memberFlags),
  group('Clustering', clusterFlags),
  group('Security', securityFlags),
  group('Auth', authFlags),
  group('Profiling and Monitoring', monitoringFlags),
  group('Logging', loggingFlags),
  group('Distributed tracing', tracingFlags),
  group('Features', featureFlags),
  group('Unsafe feature', unsafeFlags),
  group('Extensions that etcd does not have', extensionFlags),
];

// Settings that are taken and have no effect here, for reasons that docs/compat.md gives. Whoever
// sets one is told so.

export const inertFlags: ReadonlySet<FlagName> = new Set<FlagName>([
  'backend-batch-interval',
  'backend-batch-limit',
  'backend-bbolt-freelist-type',
  'enable-pprof',
  'max-snapshots',
  'memory-mlock',
  'raft-read-timeout',
  'raft-write-timeout',
  'socket-reuse-port',
]);

/** Those that were given another value than their default. */
export function inertSettings(config: Settings): readonly FlagName[] {
  return flagNames.filter(
    (name) => inertFlags.has(name) && config[settingName(name)] !== specOf(name).default,
  );
}
