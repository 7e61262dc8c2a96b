/**
 * Recognizes a setting that restricts access among those that are not read: the flags and
 * variables beside a configuration file, and the misspelled, misplaced or repeated ones. etcd
 * ignores them all. A member refuses to start, unless the restriction is in effect anyway. The
 * same holds for backups and the audit log, whose absence shows only when they are needed, and
 * for the settings without which a member that has no data would start an empty cluster of its own.
 */

import { DISTANCE_MAX, distance } from '../base/spelling.ts';
import { ValueError } from '../base/value-error.ts';
import {
  defaultDraft,
  type FlagName,
  flagNames,
  readFlag,
  readYaml,
  type Settings,
  settingName,
  specOf,
} from './flags.ts';
import { listedPeers } from './start.ts';

export interface Ignored {
  /** A flag, a variable, or the dotted path of a key in the configuration file. */
  readonly name: string;
  /** The text of a flag or variable, or a YAML value. */
  readonly value: unknown;
  /** Returns the start of the error message, which says why the setting is not read. */
  readonly problem: () => string;
}

interface Restriction {
  readonly client: FlagName;
  /** The setting for the peer port, unless `client` applies to both. */
  readonly peer?: FlagName;
  /** Other names in blocks, in old releases and in habit. */
  readonly aliases?: readonly string[];
  /** What the setting does, unless it restricts access. */
  readonly effect?: string;
  /** Whether a member with these settings is safe without the ignored `value`. */
  readonly isNeedless?: (config: Settings, value: unknown) => boolean;
  /** Set if the setting matters only to a member without data. */
  readonly isForFirstStart?: true;
}

const DEFAULTS = defaultDraft();

const hasNoBackups = ({ extBackupDir }: Settings): boolean => extBackupDir === '';

/** Whether a setting that is in effect tells a member without data who its peers are. */
function knowsPeers(config: Settings): boolean {
  const { initialCluster, extJoin, extJoinMayFound } = config;
  return initialCluster !== DEFAULTS.initialCluster || (extJoin.length > 0 && !extJoinMayFound);
}

const NAMES_CLUSTER = { effect: "names this member's cluster", isForFirstStart: true } as const;

const RESTRICTIONS: readonly Restriction[] = [
  { client: 'client-cert-auth', peer: 'peer-client-cert-auth', aliases: ['cert-auth'] },
  {
    client: 'trusted-ca-file',
    peer: 'peer-trusted-ca-file',
    aliases: ['ca-file', 'trusted-ca', 'client-ca-file', 'client-trusted-ca-file'],
  },
  { client: 'client-crl-file', peer: 'peer-crl-file', aliases: ['crl-file'] },
  {
    client: 'client-cert-allowed-cn',
    peer: 'peer-cert-allowed-cn',
    aliases: ['allowed-cn', 'cert-allowed-cn'],
  },
  {
    client: 'client-cert-allowed-hostname',
    peer: 'peer-cert-allowed-hostname',
    aliases: ['allowed-hostname', 'cert-allowed-hostname'],
  },
  { client: 'cipher-suites' },
  { client: 'tls-min-version' },
  { client: 'host-whitelist' },
  { client: 'cors' },
  { client: 'ext-backup-dir', effect: 'turns on backups' },
  { client: 'ext-audit-log-path', aliases: ['ext-audit-log'], effect: 'turns on the audit log' },
  { client: 'ext-backup-interval', effect: 'schedules backups', isNeedless: hasNoBackups },
  {
    client: 'ext-backup-retention',
    effect: 'decides which backups are deleted',
    isNeedless: hasNoBackups,
  },
  {
    client: 'data-dir',
    effect: "says where this member's data is",
    isForFirstStart: true,
    isNeedless: ({ dataDir, name }, value) => dataDir !== '' || value === `${name}.etcd`,
  },
  {
    ...NAMES_CLUSTER,
    client: 'initial-cluster',
    isNeedless: (config, value) =>
      knowsPeers(config) ||
      (typeof value === 'string' && listedPeers({ ...config, initialCluster: value }).length === 0),
  },
  { ...NAMES_CLUSTER, client: 'discovery-srv', isNeedless: knowsPeers },
  { ...NAMES_CLUSTER, client: 'discovery-endpoints', isNeedless: knowsPeers },
  { ...NAMES_CLUSTER, client: 'ext-join', isNeedless: ({ extJoin }) => extJoin.length > 0 },
];

/**
 * Returns the error for the first restriction in `ignored` that `config` lacks, or null. `hasData`
 * is called only if the result depends on it.
 */
export function ignoredRestrictionError(
  ignored: readonly Ignored[],
  config: Settings,
  file: string | null,
  hasData: () => boolean,
): string | null {
  for (const { name, value, problem } of ignored) {
    const meant = restrictionOf(name);
    if (meant === undefined || isHarmless(meant, value, config)) continue;
    const restriction = RESTRICTIONS.find(({ client }) => client === meant);
    const { effect = 'restricts access', isNeedless, isForFirstStart } = restriction ?? {};
    if (isNeedless?.(config, value) || (isForFirstStart && hasData())) continue;
    const { yaml, fileOnly } = specOf(meant);
    const place =
      file === null && !fileOnly
        ? `--${meant} or its variable`
        : `${yaml ?? meant} in ${file ?? 'a configuration file'}`;
    return `${problem()}, but it ${effect}: set it only as ${place}, or remove it`;
  }
  return null;
}

/** Reduces a name to what survives a change of style, such as `ETCD_PEER_CRL_FILE` to `crlfile`. */
function lettersOf(name: string): string {
  return name
    .toLowerCase()
    .replace(/[^a-z0-9]/g, '')
    .replace(/^(etcd)?(experimental)?(peer)?/, '');
}

/** Short names must match more closely, or unrelated ones would be taken for them. */
const LETTERS_PER_TYPO = 5;

function restrictionOf(path: string): FlagName | undefined {
  const segments = path.split('.');
  const typed = lettersOf(segments.at(-1) ?? '');
  const distanceTo = (names: readonly string[]): number =>
    Math.min(
      ...names
        .map(lettersOf)
        .filter((name) => Math.abs(name.length - typed.length) <= DISTANCE_MAX)
        .map((name) => distance(typed, name)),
    );
  // The other flags compete, because `client-cert-file` is only two edits from `client-crl-file`.
  const typosMax = Math.min(DISTANCE_MAX, typed.length / LETTERS_PER_TYPO, distanceTo(flagNames));
  const found = RESTRICTIONS.find(
    ({ client, aliases = [] }) => distanceTo([client, ...aliases]) <= typosMax,
  );
  const isForPeers = /peer/i.test(segments.slice(-2).join());
  return (isForPeers ? found?.peer : undefined) ?? found?.client;
}

/** Whether a value for the setting `name` restricts nothing that `config` allows. */
function isHarmless(name: FlagName, value: unknown, config: Settings): boolean {
  // A CA file requires certificates by itself.
  if (name === 'client-cert-auth' && config.trustedCaFile !== '') return true;
  if (name === 'peer-client-cert-auth' && config.peerTrustedCaFile !== '') return true;
  if (value === null || value === '' || value === '*') return true;
  const wanted = defaultDraft();
  try {
    if (typeof value === 'string') readFlag(wanted, name, value);
    else if (!readYaml(wanted, name, value)) return false;
  } catch (error) {
    if (error instanceof ValueError) return false;
    throw error;
  }
  const textIn = (settings: Settings): string => [settings[settingName(name)]].flat().sort().join();
  return [config, DEFAULTS].some((settings) => textIn(settings) === textIn(wanted));
}
