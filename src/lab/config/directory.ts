/** Reads a lab's files. Users may edit them, so they are the only record of its settings. */

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { errorCode, errorMessage } from '../../base/errors.ts';
import { CommandError, Exit } from '../../cli/commands/command.ts';
import { yaml } from '../../config/yaml.ts';
import type { Login } from '../observe/sql.ts';
import type { Dcs } from './files.ts';

export interface Directory {
  /** The absolute path of the lab's directory. */
  readonly folder: string;
  readonly nodes: readonly string[];
  readonly members: readonly string[];
}

interface DcsSection {
  readonly hosts?: string | readonly string[];
  readonly cacert?: string;
  readonly cert?: string;
  readonly key?: string;
}

interface Certificate {
  readonly certfile?: string;
  readonly keyfile?: string;
  readonly keyfile_password?: string;
}

interface NodeConfig extends Partial<Record<Dcs, DcsSection>> {
  readonly name?: string | number;
  readonly restapi: Certificate & { readonly connect_address: string };
  readonly ctl?: Certificate;
  readonly log?: { readonly dir?: string; readonly level?: string; readonly format?: unknown };
  readonly watchdog?: {
    readonly mode?: string | boolean;
    readonly driver?: string;
    readonly device?: string;
  };
  readonly postgresql: {
    readonly connect_address: string;
    readonly data_dir: string;
    readonly bin_dir?: string;
    readonly authentication?: {
      readonly superuser?: { readonly username?: string; readonly password?: string };
    };
  };
}

interface MemberConfig {
  readonly 'data-dir': string;
  readonly 'wal-dir'?: string;
  readonly 'advertise-client-urls': string;
  readonly 'listen-peer-urls': string;
  readonly 'initial-advertise-peer-urls': string;
  readonly 'initial-cluster': string;
  readonly 'initial-cluster-token'?: string;
  readonly 'quota-backend-bytes'?: number;
}

/** Patroni's dynamic configuration. */
interface Applied {
  readonly ttl?: number;
  readonly loop_wait?: number;
  readonly [key: string]: unknown;
}

export function labError(text: string): CommandError {
  return new CommandError(Exit.ERROR, text);
}

export const isLab = (folder: string): boolean =>
  ['pg1.yml', 'etcd1.yml'].every((file) => existsSync(join(folder, file)));

export function readDirectory(folder: string): Directory {
  const files = readdirSync(folder).sort();
  const named = (pattern: RegExp) => files.flatMap((file) => pattern.exec(file)?.[1] ?? []);
  return { folder, nodes: named(/^(pg\d+)\.yml$/), members: named(/^(etcd\d+)\.yml$/) };
}

export const fileOf = ({ folder }: Directory, name: string): string => join(folder, `${name}.yml`);

/** A cache of parsed files, keyed by their text. Polling reads them several times a second. */
const parsed = new Map<string, unknown>();
const PARSED_MAX = 200;

/**
 * Parses YAML. Safety: hides the parser's own errors and warnings, which could quote a password.
 */
export function parseYaml(name: string, text: string, options: object): unknown {
  try {
    return yaml().parse(text, { ...options, logLevel: 'error' });
  } catch (error) {
    const { code = 'BAD_ALIAS', linePos: [at] = [] } = Object(error);
    const place = at === undefined ? '' : ` at line ${at.line}, column ${at.col}`;
    const kind = code.toLowerCase().replaceAll('_', ' ');
    throw labError(`cannot read ${name}: invalid YAML${place} (${kind})`);
  }
}

function read<Config>(lab: Directory, name: string, required: readonly string[]): Config {
  try {
    const text = readFileSync(fileOf(lab, name), 'utf8');
    const config = parsed.get(text) ?? parseYaml(`${name}.yml`, text, { merge: true }) ?? {};
    if (parsed.size >= PARSED_MAX) parsed.clear();
    parsed.set(text, config);
    const missing = required.find((path) => typeof valueAt(config, path) !== 'string');
    if (missing !== undefined) throw new Error(`the lab needs ${missing}`);
    return config as Config;
  } catch (error) {
    if (error instanceof CommandError) throw error;
    throw labError(`cannot read ${name}.yml: ${errorMessage(error)}`);
  }
}

/** Returns the value at a dotted path, such as `postgresql.data_dir`. */
export function valueAt(settings: unknown, path: string): unknown {
  return path.split('.').reduce((value, key) => Object(value)[key], settings);
}

/** Returns a copy of the mapping at `path`, or an empty object if there is none. */
export function mappingAt(settings: unknown, path: string): Readonly<Record<string, unknown>> {
  const value = valueAt(settings, path);
  return typeof value === 'object' && !Array.isArray(value) ? { ...value } : {};
}

export function configOf(lab: Directory, node: string): NodeConfig {
  const required = ['restapi.connect_address', 'postgresql.connect_address', 'postgresql.data_dir'];
  return read(lab, node, required);
}

/** The name by which Patroni and PostgreSQL know a node. In a sandbox it is the user's own. */
export const nameOf = (lab: Directory, node: string): string =>
  String(configOf(lab, node).name ?? node);

/**
 * Returns the lab's name, such as pg1, for the node that Patroni calls `name`. Only the first 63
 * characters are compared, because PostgreSQL truncates longer names.
 */
export const nodeNamed = (lab: Directory, name: string): string =>
  lab.nodes.find((node) => nameOf(lab, node).slice(0, 63) === name.slice(0, 63)) ?? name;

export function memberConfigOf(lab: Directory, member: string): MemberConfig {
  return read(lab, member, ['advertise-client-urls']);
}

export function dcsOf(lab: Directory, node: string): Dcs {
  return configOf(lab, node).etcd === undefined ? 'etcd3' : 'etcd';
}

export function dataDirOf(lab: Directory, node: string): string {
  return resolve(lab.folder, configOf(lab, node).postgresql.data_dir);
}

export function endpointOf(lab: Directory, member: string): string {
  return memberConfigOf(lab, member)['advertise-client-urls'].replace(/,.*/, '');
}

export function loginOf(lab: Directory, node: string): Login {
  const { connect_address: address, authentication } = configOf(lab, node).postgresql;
  const { username = 'postgres', password = '' } = authentication?.superuser ?? {};
  const [, host = address, port = 5432] = /^\[?(.*?)\]?:(\d+)$/.exec(address) ?? [];
  return { host, port: Number(port), user: username, password: String(password) };
}

/** Returns a program's log files: its captured output, and patroni.log if `log.dir` is set. */
export function logsOf(lab: Directory, name: string): string[] {
  const dir = lab.nodes.includes(name) ? configOf(lab, name).log?.dir : undefined;
  const own = dir ? [resolve(lab.folder, dir, 'patroni.log')] : [];
  return [join(lab.folder, `${name}.log`), ...own];
}

/**
 * Reads the dynamic configuration that Patroni has applied, from patroni.dynamic.json on the first
 * of `nodes` that has this file. It does not contact etcd.
 */
export function appliedConfigOf(lab: Directory, ...nodes: readonly string[]): Applied {
  for (const node of nodes) {
    const file = join(dataDirOf(lab, node), 'patroni.dynamic.json');
    try {
      return JSON.parse(readFileSync(file, 'utf8'));
    } catch (error) {
      // The file is missing or empty while pg_basebackup or pg_rewind copies it.
      const isMissing = errorCode(error) === 'ENOENT';
      if (!isMissing && !(error instanceof SyntaxError)) throw error;
    }
  }
  return {};
}
