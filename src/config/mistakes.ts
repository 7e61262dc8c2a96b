/** Names common mistakes in a member's settings. The warnings never change how a member starts. */

import { ValueError } from '../base/value-error.ts';
import type { Settings } from './flags.ts';
import type { Ignored } from './ignored-restrictions.ts';
import { type LogNote, note } from './note.ts';
import { initialClusterUrls } from './start.ts';
import { splitUrl } from './url.ts';

type Members = ReadonlyMap<string, readonly string[]>;

/** The units of other etcd packages read these files, so guides tell users to edit them. */
const VARIABLE_FILES = ['/etc/default/etcd', '/etc/etcd/etcd.conf', '/etc/sysconfig/etcd'];
const PACKAGED_CONFIG = '/etc/etcd/etcd.conf.yml';
const ASSIGNMENT = /^[ \t]*(?:export )?(ETCD_\w+|DAEMON_ARGS)=["']?([^"'\s]*)/gm;
/** Limit: how many variables a warning names. */
const NAMES_MAX = 20;
const LOCAL_HOST = /^(localhost|127\.[\d.]+|0\.0\.0\.0|::1?)$/i;

const variablesIn = (text: string): string[] =>
  [...text.matchAll(ASSIGNMENT)].map(([, name = '']) => name);

/** Adds the cause to the error for a configuration file, if its `text` assigns variables. */
export function withVariablesHint(error: string, text: string): string {
  if (variablesIn(text).length === 0) return error;
  return (
    `${error}; this file has environment variables, but --config-file takes YAML: ` +
    'write "name: s1" for ETCD_NAME=s1, or load the file with EnvironmentFile= in place of that flag'
  );
}

/** Returns the text of each file of variables that exists, by its path. */
function variableFiles(readFile: (path: string) => string): [file: string, text: string][] {
  return VARIABLE_FILES.flatMap((file): [string, string][] => {
    try {
      return [[file, readFile(file)]];
    } catch {
      // A member does not need these files, and most hosts have none.
      return [];
    }
  });
}

/** Lists the variables in those files, if `path` is the packaged member's, for which they are meant. */
export function variablesOfService(path: string, readFile: (path: string) => string): Ignored[] {
  if (path !== PACKAGED_CONFIG) return [];
  return variableFiles(readFile).flatMap(([file, text]) =>
    [...text.matchAll(ASSIGNMENT)].map(([, name = '', value]) => ({
      name,
      value,
      problem: () => `${name} in ${file} is not read`,
    })),
  );
}

/** Warns of the files of variables that a member with the configuration file `path` ignores. */
export function ignoredVariableFiles(path: string, readFile: (path: string) => string): LogNote[] {
  return variableFiles(readFile).flatMap(([file, text]) => {
    const settings = text.replace(/^.*(ETCD_CONFIG_FILE|-config-file).*/gm, '');
    const variables = variablesIn(settings).slice(0, NAMES_MAX);
    if (variables.length === 0) return [];
    return note('configured', 'warn', `ignoring the settings in ${file}`, {
      variables,
      advice:
        `this member reads only ${path}. Move them there, as "name: s1" for ETCD_NAME=s1, and ` +
        'restart it. The initial-* settings apply only to a member without data',
    });
  });
}

/** Warns of the mistakes that show when a member's settings are compared with its peers' URLs. */
export function clusterMistakes(config: Settings): LogNote[] {
  try {
    const members = initialClusterUrls(config.initialCluster);
    return [...unreachableUrls(config, members), ...copiedName(config, members)];
  } catch (error) {
    // A first start reports an invalid list, and a restart ignores it.
    if (error instanceof ValueError) return [];
    throw error;
  }
}

function isLocal(url: string): boolean {
  const { scheme, host } = splitUrl(url);
  return scheme.startsWith('unix') || LOCAL_HOST.test(host);
}

function* unreachableUrls(config: Settings, members: Members): Generator<LogNote> {
  // Each member counts once, because one host can have several addresses.
  const remote = [...members.values()].flatMap((urls) => urls.find((url) => !isLocal(url)) ?? []);
  if (new Set(remote.map((url) => splitUrl(url).host)).size < 2) return;
  const advertised = {
    'advertise-client-urls': config.advertiseClientUrls,
    'initial-advertise-peer-urls': config.initialAdvertisePeerUrls,
  };
  for (const [flag, urls] of Object.entries(advertised)) {
    if (urls.length === 0 || !urls.every(isLocal)) continue;
    yield note('configured', 'warn', 'other hosts cannot reach the advertised URLs', {
      [flag]: urls,
      advice: `set --${flag} to this host's own address. Peers, and clients such as Patroni, connect to what a member advertises`,
    });
  }
}

function* copiedName(config: Settings, members: Members): Generator<LogNote> {
  const { name, initialAdvertisePeerUrls: own } = config;
  const owners = [...members].filter(([, urls]) => urls.some((url) => own.includes(url)));
  const [owner] = owners;
  if (owner === undefined || owners.length > 1) return;
  const [listedName, urls] = owner;
  // A name that is listed for several hosts has more URLs than this member advertises.
  if (listedName === name && urls.length <= own.length) return;
  if (!members.has(name)) return;
  yield note(
    'configured',
    'warn',
    "--initial-cluster gives this member's name to another peer URL",
    {
      name,
      advice:
        listedName === name
          ? 'give each member its own --name, and list it under that name'
          : `each member needs its own --name, and this one is listed as ${listedName}`,
    },
  );
}
