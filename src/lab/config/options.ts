/** The options of a Patroni lab, and the flags that set them. */

import type { Call, Flag } from '../../cli/commands/command.ts';
import { labError } from './directory.ts';
import { type Names, parseSites } from './sites.ts';

export type Settings = Readonly<Record<string, unknown>>;

/**
 * Options of a lab. Only `dir`, `failsafe`, `sync`, `patroni`, `sites` and `haproxy` apply to a lab
 * that already exists.
 */
export interface LabOptions {
  readonly dir: string;
  readonly nodes?: number;
  readonly members?: number;
  readonly dcs?: string;
  readonly tls?: boolean;
  readonly failsafe?: boolean;
  readonly sync?: boolean;
  /** The path of a patroni.yml to merge over the lab's. */
  readonly config?: string;
  /** The parsed content of a patroni.yml, as an alternative to `config`. */
  readonly settings?: Settings;
  /** Settings in the form of a patroni.yml, merged over `config`. */
  readonly overrides?: Settings;
  /** Overrides for single nodes, keyed by node name. */
  readonly nodeOverrides?: Readonly<Record<string, Settings>>;
  /** Keep the callbacks and other commands in the configuration and its overrides. */
  readonly allowCommands?: boolean;
  /** The Patroni executable. `patronictl` must be in the same directory. */
  readonly patroni?: string;
  /** An etcd program for the members of a new lab. The default is this program. */
  readonly etcd?: string;
  /** Whether etcd-node members start with `--ext-behave-as 3.7`. The default is false. */
  readonly behavesAsEtcd?: boolean;
  /** The directory of PostgreSQL's programs. */
  readonly postgresBin?: string;
  /** The number of sites (data centres), or a layout such as `dc1=pg1,etcd1/dc2=pg2,etcd2`. */
  readonly sites?: string;
  /** Whether `sites` gives each node Patroni's `site`. It does unless `nodeOverrides` has one. */
  readonly setsSite?: boolean;
  readonly haproxy?: boolean;
  /** The largest `shared_buffers` that the lab keeps. The default is a quarter of the memory. */
  readonly buffersBytesMax?: number;
}

export const flag = (name: string, kind: Flag['kind'], byDefault: string, usage: string): Flag => ({
  name,
  kind,
  default: byDefault,
  usage,
});

/** Replaces the shared `--dir`, whose default does not apply to a temporary lab. */
export const dirFlag = (usage: string): Flag => ({
  ...flag('dir', 'string', '', usage),
  isDirectory: true,
});

export const LAB_FLAGS: readonly Flag[] = [
  flag('nodes', 'uint', '3', 'number of PostgreSQL nodes in a new lab'),
  flag('members', 'uint', '3', 'number of etcd members in a new lab'),
  flag('tls', 'bool', 'false', 'use TLS for etcd in a new lab'),
  flag('dcs', 'string', 'etcd3', "Patroni's DCS in a new lab: etcd3, or etcd for the v2 API"),
  flag('failsafe', 'bool', 'false', "set Patroni's failsafe_mode, in a new or existing lab"),
  flag('sync', 'bool', 'false', "set Patroni's synchronous_mode, in a new or existing lab"),
  flag('config', 'string', '', "a patroni.yml to merge over a new lab's configuration"),
  flag(
    'allow-commands',
    'bool',
    'false',
    'run the commands in your files, which can overwrite your real WAL archive',
  ),
  flag('patroni', 'string', 'patroni', 'the Patroni program, with patronictl beside it'),
  flag('postgres-bin', 'string', '', "the directory of PostgreSQL's programs for a new lab"),
  flag('sites', 'string', '', 'a number of sites, or a layout: a=pg1,etcd1,etcd2/b=pg2,pg3,etcd3'),
  flag('haproxy', 'bool', 'false', 'also write through an HAProxy that checks /primary'),
];

export const listIn = (call: Call, name: string): string[] =>
  call.isGiven(name) ? call.flag(name).split(',') : [];

/** Returns only the options whose flags were given. */
export function optionsOf(call: Call, flags = LAB_FLAGS): Omit<LabOptions, 'dir'> {
  const entries = flags
    .filter(({ name }) => call.isGiven(name))
    .map(({ name, kind }) => {
      const option = name.replace(/-(.)/, (_, letter: string) => letter.toUpperCase());
      if (kind === 'bool') return [option, call.isSet(name)];
      return [option, kind === 'uint' ? Number(call.flag(name)) : call.flag(name)];
    });
  return Object.fromEntries(entries);
}

/** Returns the names of the nodes, members and sites of a new lab with these options. */
export function namesOf({
  nodes = 3,
  members = 3,
  sites,
}: Omit<LabOptions, 'dir'>): Required<Names> {
  const numbered = (prefix: string, length: number): string[] =>
    Array.from({ length }, (_, i) => `${prefix}${i + 1}`);
  const names = { nodes: numbered('pg', nodes), members: numbered('etcd', members) };
  return { ...names, sites: parseSites(sites, names) };
}

export function checkOptions(options: Omit<LabOptions, 'dir'>): void {
  const { nodes = 3, members = 3, dcs = 'etcd3', nodeOverrides = {} } = options;
  checkRange('--nodes', nodes, 2, 9);
  checkRange('--members', members, 1, 7);
  if (dcs !== 'etcd' && dcs !== 'etcd3') throw labError('--dcs must be etcd or etcd3');
  const { config, patroni, etcd, postgresBin } = options;
  const paths = { config, patroni, etcd, 'postgres-bin': postgresBin };
  for (const [name, value] of Object.entries(paths)) {
    // Refuse an empty path, as from an unset shell variable, rather than silently use the default.
    if (value === '') throw labError(`--${name} is empty`);
  }
  if (options.tls && options.sites) throw labError('--sites cannot be combined with --tls');
  const names = namesOf({ nodes }).nodes;
  const other = Object.keys(nodeOverrides).find((name) => !names.includes(name));
  if (other !== undefined) throw labError(`${other} is not one of ${names.join(', ')}`);
}

function checkRange(name: string, value: number, min: number, max: number): void {
  if (Number.isInteger(value) && value >= min && value <= max) return;
  throw labError(`${name} must be from ${min} to ${max}`);
}
