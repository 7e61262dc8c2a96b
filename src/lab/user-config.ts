/**
 * Merges a user's patroni.yml over the lab's. A production file must not make the lab contact
 * other machines, write outside its directory or run commands, so unknown sections are left out.
 */

import { readFileSync, statSync } from 'node:fs';
import { yaml } from '../config/yaml.ts';
import { labError, valueAt } from './directory.ts';
import type { LabOptions, Settings } from './options.ts';

export interface ConfigChange {
  /** Keys with dots between them. Values are not reported, because they may be secrets. */
  readonly path: string;
  readonly kind: 'replaced' | 'left out' | 'default';
  readonly reason: string;
}

const FILE_BYTES_MAX = 1024 * 1024;
/** As Patroni reads it: `on` and `off` are booleans. */
const YAML = { version: '1.1', merge: true, uniqueKeys: false } as const;

const OWN = 'the lab has its own names, addresses, paths and credentials';
const OUTSIDE = 'addresses, paths and credentials outside the lab';
const COMMAND = 'it may be a command, and those run only with --allow-commands';
const UNKNOWN = 'misspelt, misplaced, or not known to be safe';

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
  [oneOf('', 'namespace consul zookeeper exhibitor kubernetes raft ctl'), ['replaced', OWN]],
  [oneOf('', 'watchdog'), ['left out', 'it would reset this machine, so verdicts assume none']],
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
  [oneOf(PARAMETER, '.*_command archive_library'), 'command'],
  [oneOf(PARAMETER, 'listen_addresses port unix_socket_.* cluster_name'), ['replaced', OWN]],
  [oneOf(PARAMETER, 'password_encryption'), ['replaced', OWN]],
  [oneOf(PARAMETER, 'ssl ssl_.* krb_.* include.* .*[_.](host|conninfo)'), ['left out', OUTSIDE]],
  [oneOf(PARAMETER, 'search_path'), 'keep'],
  [oneOf(PARAMETER, '.*[_.](file|filename|dir|directory|path)'), ['left out', OUTSIDE]],
  [oneOf(PARAMETER, 'log_destination logging_collector'), ['left out', 'the lab keeps the log']],
  [oneOf(PARAMETER, '.*'), 'keep'],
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

/** Patroni's defaults where the lab's file differs. A production file without them has these. */
const DEFAULTS = { ttl: 30, loop_wait: 10, retry_timeout: 10, 'postgresql.use_pg_rewind': false };

/** `keys` from the outside in. */
const nested = (keys: readonly string[], value: unknown): Settings =>
  keys.reduceRight((inner, key) => ({ [key]: inner }), value) as Settings;

const isMapping = (value: unknown): value is Settings =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

export class UserConfig {
  readonly #options: Omit<LabOptions, 'dir'>;
  /** Without what the lab replaces or leaves out. Later ones win. */
  readonly #layers: readonly Settings[];
  readonly #nodeLayers: ReadonlyMap<string, Settings>;
  readonly #changes = new Map<string, ConfigChange>();

  constructor(options: Omit<LabOptions, 'dir'>) {
    const { config, overrides, nodeOverrides = {} } = options;
    this.#options = options;
    const given = [...(config ? [readConfig(config)] : []), ...(overrides ? [overrides] : [])];
    const layers = given.map((settings) => this.#filter(settings, []));
    this.#nodeLayers = new Map(
      Object.entries(nodeOverrides).map(([node, settings]) => [node, this.#filter(settings, [])]),
    );
    for (const [key, value] of Object.entries(config ? DEFAULTS : {})) {
      const path = `bootstrap.dcs.${key}`;
      // A node's own `postgresql` section overrides the dynamic one.
      if (layers.some((layer) => (valueAt(layer, path) ?? valueAt(layer, key)) !== undefined))
        continue;
      layers.unshift(nested(path.split('.'), value));
      this.#note([path], 'default', "not in your file, so Patroni's default applies");
    }
    this.#layers = layers;
  }

  get isEmpty(): boolean {
    return this.#layers.length + this.#nodeLayers.size === 0;
  }

  /** Equal for two configurations that give the same lab. */
  get identity(): string {
    return JSON.stringify([this.#layers, [...this.#nodeLayers]]);
  }

  get changes(): ConfigChange[] {
    return [...this.#changes.values()];
  }

  /** Keeps the comments of the lab's file. */
  mergeOver(text: string, node: string): string {
    const { failsafe, sync } = this.#options;
    const document = yaml().parseDocument(text, YAML);
    const merge = (settings: Settings, path: readonly string[]): void => {
      for (const [key, value] of Object.entries(settings)) {
        const at = [...path, key];
        if (isMapping(value) && yaml().isMap(document.getIn(at))) merge(value, at);
        else document.setIn(at, isMapping(value) ? document.createNode(value) : value);
      }
    };
    for (const layer of [...this.#layers, this.#nodeLayers.get(node) ?? {}]) merge(layer, []);
    for (const [key, state] of Object.entries({
      failsafe_mode: failsafe,
      synchronous_mode: sync,
    })) {
      const path = ['bootstrap', 'dcs', key];
      // `quorum` is a kind of synchronous mode.
      if (state === undefined || (state && document.getIn(path) === 'quorum')) continue;
      document.setIn(path, state);
    }
    return document.toString({ lineWidth: 0, flowCollectionPadding: false });
  }

  #filter(settings: unknown, path: readonly string[]): Settings {
    if (!isMapping(settings)) throw labError(`${path.join('.') || 'overrides'} must be a mapping`);
    const kept: [string, unknown][] = [];
    for (const [key, value] of Object.entries(settings)) {
      const at = [...path, key];
      const fate = this.#fateOf(at, value);
      if (fate === 'keep') kept.push([key, value]);
      else if (fate === 'enter') {
        if (value !== null) kept.push([key, this.#enter(value, at)]);
      } else if (/^archive_command$/i.test(key)) {
        // Without a command, PostgreSQL would keep all WAL.
        kept.push([key, 'true']);
        this.#note(at, 'replaced', COMMAND);
      } else this.#note(at, ...fate);
    }
    return Object.fromEntries(kept);
  }

  /** The options of initdb and pg_basebackup are lists of names and of mappings. */
  #enter(value: unknown, path: readonly string[]): unknown {
    if (!Array.isArray(value) || !/^(initdb|basebackup)$/.test(path.at(-1) ?? '')) {
      return this.#filter(value, path);
    }
    return value.flatMap((item) => {
      const kept = this.#filter(isMapping(item) ? item : { [item]: true }, path);
      if (Object.keys(kept).length === 0) return [];
      return [isMapping(item) ? kept : item];
    });
  }

  #fateOf(path: readonly string[], value: unknown): Exclude<Fate, 'command'> {
    const text = path.join('/');
    if (text === 'tags/replicatefrom' && /^pg\d$/.test(String(value))) return 'keep';
    // Patroni takes any other word for "off".
    const isState = /^(true|false|on|off|yes|no|1|0|quorum|null)$/i.test(String(value));
    if (SWITCH.test(text) && !isState) return ['left out', UNKNOWN];
    // Patroni passes a name on to postgresql.conf or a command line as it is.
    if (!/^[\w.-]+$/.test(path.at(-1) ?? '')) return ['left out', UNKNOWN];
    const [, fate = ['left out', UNKNOWN] as const] = RULES.find(([rule]) => rule.test(text)) ?? [];
    if (fate !== 'command') return fate;
    return this.#options.allowCommands ? 'keep' : ['left out', COMMAND];
  }

  #note(keys: readonly string[], kind: ConfigChange['kind'], reason: string): void {
    const path = keys.join('.');
    this.#changes.set(path, { path, kind, reason });
  }
}

/** Settings that were written for the lab: with a typo, it would test something else. */
export function checkOverrides(overrides: Settings): void {
  const mistake = new UserConfig({ overrides }).changes.find(({ reason }) => reason === UNKNOWN);
  if (mistake !== undefined) throw labError(`${mistake.path}: ${UNKNOWN}`);
}

/** Refuses a `key=value` for the dynamic configuration that a merge would not keep. */
export function checkSetting(setting: string, allowCommands = false): void {
  const at = setting.indexOf('=');
  // The names of parameters can have dots.
  const keys = /^(postgresql)\.(parameters)\.(.+)/.exec(setting.slice(0, at))?.slice(1);
  const path = ['bootstrap', 'dcs', ...(keys ?? setting.slice(0, at).split('.'))];
  const overrides = nested(path, yaml().parse(setting.slice(at + 1), YAML));
  const [change] = new UserConfig({ overrides, allowCommands }).changes;
  if (change !== undefined) throw labError(`cannot set ${setting.slice(0, at)}: ${change.reason}`);
}

function readConfig(path: string): Settings {
  try {
    if (statSync(path).size > FILE_BYTES_MAX) throw new Error('it is larger than 1 MiB');
    const settings: unknown = yaml().parse(readFileSync(path, 'utf8'), YAML);
    if (!isMapping(settings)) throw new Error('expected a mapping of settings');
    if (!['bootstrap', 'postgresql', 'tags'].some((key) => key in settings) || 'ttl' in settings) {
      throw new Error('expected a patroni.yml; dynamic settings go under bootstrap.dcs');
    }
    return settings;
  } catch (error) {
    // The further lines quote the file, which holds passwords.
    throw labError(`cannot read ${path}: ${(error as Error).message.replace(/:?\n.*/s, '')}`);
  }
}

/** One line for each kind and reason. */
export function describeChanges(changes: readonly ConfigChange[]): string {
  const groups = new Map<string, string[]>();
  for (const { path, kind, reason } of changes) {
    const head = `${kind.charAt(0).toUpperCase()}${kind.slice(1)} (${reason})`;
    groups.set(head, [...(groups.get(head) ?? []), path]);
  }
  return [...groups].map(([head, paths]) => `${head}: ${paths.join(', ')}\n`).join('');
}
