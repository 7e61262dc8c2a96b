/** Finds settings that a user put in a file of variables, which a configuration file overrides. */

import type { Ignored } from './ignored-restrictions.ts';
import { type LogNote, note } from './note.ts';

/** The units of other etcd packages read these files, so guides tell users to edit them. */
const VARIABLE_FILES = ['/etc/default/etcd', '/etc/etcd/etcd.conf', '/etc/sysconfig/etcd'];
const PACKAGED_CONFIG = '/etc/etcd/etcd.conf.yml';
const ASSIGNMENT = /^[ \t]*(?:export )?(ETCD_\w+|DAEMON_ARGS)=["']?([^"'\s]*)/gm;
/** Limit: how many variables a warning names. */
const NAMES_MAX = 20;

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
