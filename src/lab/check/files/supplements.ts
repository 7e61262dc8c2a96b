/** Reads a node's inputs besides patroni.yml: variables, PostgreSQL's files and host names. */

import { isIPv4 } from 'node:net';
import { labError, mappingAt, valueAt } from '../../config/directory.ts';
import { isOn } from '../../config/features.ts';
import type { Settings } from '../../config/options.ts';
import { ROLES } from '../../config/roles.ts';
import { nested, patched, readText, withValue } from '../../config/user-config.ts';
import { type Parameters, readPostgresqlConf } from './postgresql-conf.ts';

type Variables = Readonly<Record<string, string>>;

/** The nodes' extra inputs. Each list is empty, or has one shared entry, or one entry per node. */
export interface Supplements {
  readonly variables: readonly Variables[];
  readonly hba: readonly (readonly string[])[];
  readonly conf: readonly Parameters[];
  readonly hosts: ReadonlyMap<string, string>;
  /**
   * The environment of this process. Its Patroni variables apply only to settings whose value in
   * the file is a placeholder, such as `${NAME}`.
   */
  readonly inherited: Readonly<NodeJS.ProcessEnv>;
}

export const NO_SUPPLEMENTS: Supplements = {
  variables: [],
  hba: [],
  conf: [],
  hosts: new Map(),
  inherited: {},
};

/**
 * Maps variable names, without PATRONI_, to settings. From Patroni's "Environment Configuration
 * Settings".
 */
const PATHS: readonly (readonly [RegExp, string])[] = [
  [/^(name|namespace|scope|site|thread_(pool|stack)_size)$/, '$1'],
  [/^(restapi|ctl)_(username|password)$/, '$1.authentication.$2'],
  [/^(superuser|replication|rewind)_(\w+)$/, 'postgresql.authentication.$1.$2'],
  [/^postgresql_(listen|(connect|proxy)_address|(config|data|bin)_dir|pgpass)$/, 'postgresql.$1'],
  [/^postgresql_bin_(\w+)$/, 'postgresql.bin_name.$1'],
  [/^(restapi|ctl|etcd3?|citus)_(?!\w+_headers$)(\w+)$/, '$1.$2'],
  [/^(consul|exhibitor|kubernetes|raft|zookeeper)_(\w+)$/, '$1.$2'],
  [/^log_?(\w+)$/, 'log.$1'],
];

/** The settings that a lab can supply if they have a placeholder. */
const SUPPLIED = [
  'name',
  'site',
  ...['restapi', 'postgresql'].flatMap((one) => [`${one}.listen`, `${one}.connect_address`]),
  ...['superuser', 'replication', 'rewind'].map(
    (one) => `postgresql.authentication.${one}.username`,
  ),
  ...['etcd', 'etcd3'].flatMap((one) =>
    ['proxy', 'url', 'hosts', 'host'].map((key) => `${one}.${key}`),
  ),
  ...['postgresql', 'bootstrap', 'bootstrap.dcs.postgresql'].map((one) => `${one}.pg_hba`),
  ...['postgresql', 'bootstrap.dcs.postgresql'].flatMap((one) =>
    ROLES.map((role) => `${one}.pg_hba_${role}`),
  ),
  'restapi.allowlist',
];

/** Whether `value` is a template such as `${NAME}` or `{{ name }}`. Patroni expands neither. */
export const isPlaceholder = (value: unknown): boolean =>
  typeof value === 'string' && /\$\{\w.*\}|\{\{.*\}\}|^\$[A-Z][A-Z_]+(:\d+)?$/.test(value);

function pathOf(variable: string): string | undefined {
  const name = /^PATRONI_([A-Z\d_]+)$/.exec(variable)?.[1]?.toLowerCase() ?? '';
  const [pattern, path = ''] = PATHS.find(([one]) => one.test(name)) ?? [];
  return pattern && name.replace(pattern, path);
}

/** Returns the variable that sets `path`, if there is one. */
export function variableOf(path: string): string | undefined {
  const name = path.replace('postgresql.authentication.', '').replaceAll('.', '_').toUpperCase();
  return pathOf(`PATRONI_${name}`) === path ? `PATRONI_${name}` : undefined;
}

function parsed(path: string, text: string): unknown {
  if (/\.(hosts|allowlist)$/.test(path)) return text.replace(/^\[|\]$/g, '').match(/[^\s'",]+/g);
  if (
    /\.(insecure|use_proxies|allowlist_include_members|verify|verify_hostname|hostname_checks_common_name)$/.test(
      path,
    )
  )
    return isOn(text);
  return /(\.port|_size)$/.test(path) ? Number(text) : text;
}

const linesOf = (path: string): string[] => readText(path).split(/\r\n?|\n/);

/** `NAME=value` lines, as Docker and systemd take them. Quotes around a whole value are removed. */
function readVariables(path: string): Variables {
  const entries = linesOf(path).flatMap((line, i) => {
    if (/^\s*([#;]|$)/.test(line)) return [];
    const [, name, value = ''] = /^\s*(?:export\s+)?([a-z_]\w*)=(.*)$/i.exec(line) ?? [];
    if (name === undefined) throw labError(`${path}:${i + 1}: expected NAME=value`);
    if (name === 'PATRONI_CONFIGURATION') throw labError(`${path}: give ${name} as a file`);
    if (/\s#/.test(value) && !/^(["']).*\1$/.test(value.trim())) {
      // A shell starts a comment there, and Docker and systemd do not.
      throw labError(`${path}:${i + 1}: put the comment on its own line, or the value in quotes`);
    }
    return [[name, value.trim().replace(/^"([^"]*)"$|^'([^']*)'$/, '$1$2')]];
  });
  return Object.fromEntries(entries);
}

function readHosts(path: string): [string, string][] {
  return linesOf(path).flatMap((line) => {
    const [address = '', ...names] = line.replace(/#.*/, '').trim().toLowerCase().split(/\s+/);
    // Debian maps a machine's own name to a loopback address, which other machines cannot use.
    if (!isIPv4(address) || address.startsWith('127.')) return [];
    return names.map((name): [string, string] => [name, address]);
  });
}

export function readSupplements(pathsOf: (flag: string) => readonly string[]): Supplements {
  return {
    variables: pathsOf('env').map(readVariables),
    hba: pathsOf('pg-hba').map(linesOf),
    conf: pathsOf('postgresql-conf').map(readPostgresqlConf),
    hosts: new Map(pathsOf('hosts').flatMap(readHosts)),
    inherited: process.env,
  };
}

/**
 * Moves the logins of an old file into `postgresql.authentication`, as Patroni does if that section
 * is missing. Such a node uses pg_rewind only if it has a section of that name.
 */
function withOldLogins(settings: Settings): Settings {
  const own = mappingAt(settings, 'postgresql');
  const { replication, pg_rewind: rewind, superuser = rewind } = own;
  if ('authentication' in own || !replication) return settings;
  return withValue(settings, 'postgresql', {
    authentication: { replication, ...(superuser !== undefined && { superuser }) },
    use_pg_rewind: 'pg_rewind' in own,
    replication: null,
    superuser: null,
    pg_rewind: null,
  });
}

/**
 * Applies the environment variables of node `index` to `file`. Returns the resulting settings, the
 * remaining variables and PostgreSQL's files. A setting that keeps a placeholder is removed.
 */
export function supplemented(file: Settings, all: Supplements, index: number) {
  const variables = Object.entries(all.variables[index] ?? all.variables[0] ?? {});
  const fillers = Object.entries(all.inherited).filter(([name]) =>
    isPlaceholder(valueAt(file, pathOf(name) ?? '')),
  );
  let settings = file;
  for (const [name, text] of [...fillers, ...variables]) {
    const path = pathOf(name);
    if (path && text) settings = patched(settings, nested(path.split('.'), parsed(path, text)));
  }
  settings = withOldLogins(settings);
  const env: Variables = Object.fromEntries(variables.filter(([name]) => !pathOf(name)));
  const placeholders = SUPPLIED.filter((path) =>
    [valueAt(settings, path)].flat().some(isPlaceholder),
  );
  for (const path of placeholders) settings = patched(settings, nested(path.split('.'), null));
  const hba = all.hba[index] ?? all.hba[0];
  return { settings, env, placeholders, hba, conf: all.conf[index] ?? all.conf[0] };
}
