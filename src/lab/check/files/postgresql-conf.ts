/** Reads the postgresql.conf on which Patroni builds, with the files that it includes. */

import { existsSync, readdirSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { labError } from '../../config/directory.ts';
import { readText } from '../../config/user-config.ts';

export type Parameters = Readonly<Record<string, string>>;

/** PostgreSQL has the same limit, which also ends a cycle. */
const DEPTH_MAX = 10;
const LINE = /^\s*([\w.]+)\s*=?\s*(?:'((?:[^'\\]|\\.|'')*)'|([^\s'#]+))\s*(?:#.*)?$/;
/** Patroni overrides these parameters, or they only say where the other files of a node are. */
const OVERRIDDEN =
  /^(listen_addresses|port|cluster_name|hot_standby|wal_(level|log_hints|keep_\w+)|track_commit_timestamp|max_(connections|wal_senders|replication_slots|worker_processes|prepared_transactions|locks_per_transaction)|primary_(conninfo|slot_name)|recovery_target\w*|data_directory|(hba|ident|external_pid)_file)$/;

function includedBy(name: string, path: string, place: string): string[] {
  if (!existsSync(path)) {
    if (name === 'include_if_exists') return [];
    throw labError(`${place} includes ${path}, which is missing: copy it too`);
  }
  if (name !== 'include_dir') return [path];
  const names = readdirSync(path).filter((one) => /^[^.].*\.conf$/.test(one));
  return names.sort().map((one) => join(path, one));
}

function* entriesOf(path: string, depth: number): Generator<[name: string, value: string]> {
  if (depth > DEPTH_MAX) throw labError(`cannot read ${path}: the includes are nested too deeply`);
  for (const [i, line] of readText(path)
    .split(/\r\n?|\n/)
    .entries()) {
    if (/^\s*(#|$)/.test(line)) continue;
    const place = `${path}:${i + 1}`;
    const [, given, quoted = '', plain] = LINE.exec(line) ?? [];
    if (given === undefined) throw labError(`${place}: expected name = value`);
    const name = given.toLowerCase();
    const value = plain ?? quoted.replace(/'(')|\\(['\\])/g, '$1$2');
    if (/^include(_dir|_if_exists)?$/.test(name)) {
      const files = includedBy(name, resolve(dirname(path), value), place);
      for (const file of files) yield* entriesOf(file, depth + 1);
    } else if (!OVERRIDDEN.test(name)) yield [name, value];
  }
}

/** Returns the parameters that take effect unless Patroni's files set them. The last value wins. */
export const readPostgresqlConf = (path: string): Parameters =>
  Object.fromEntries(entriesOf(path, 0));
