// The files of a sound cluster of two machines, and for each rule that fails a result by reading,
// the changes that it must find. matrix-rules.long.test.ts runs them on a real Patroni.

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import type { Rule } from '../../src/lab/check/classes.ts';
import { unknownIn } from '../../src/lab/check/files/misplaced.ts';
import type { Settings } from '../../src/lab/config/options.ts';
import { KNOWN_PATHS } from '../../src/lab/config/settings-table.ts';
import { nested, patched } from '../../src/lab/config/user-config.ts';

export const [A, B] = ['10.0.0.1', '10.0.0.2'];
const LOCAL = ['local all all trust', 'host all,replication all 127.0.0.1/32 trust'];
const ADMIN = 'host all postgres 10.0.0.0/24 md5';
const REPLICATION = 'host replication replicator 10.0.0.0/24 md5';

export function soundFile(name: string, host: string): Settings {
  const postgresql = { use_pg_rewind: true, pg_hba: [...LOCAL, ADMIN, REPLICATION] };
  return {
    ...{ name, scope: 'shop', etcd3: { hosts: [1, 2, 3].map((i) => `10.0.1.${i}:2379`) } },
    restapi: { listen: '0.0.0.0:8008', connect_address: `${host}:8008` },
    bootstrap: {
      dcs: { ttl: 20, loop_wait: 1, retry_timeout: 3, failsafe_mode: true, postgresql },
    },
    postgresql: {
      ...{ listen: '0.0.0.0:5432', connect_address: `${host}:5432` },
      authentication: {
        superuser: { username: 'postgres', password: 'secret-1' },
        replication: { username: 'replicator', password: 'secret-2' },
      },
    },
  };
}

/** New values by their paths, for both nodes or for the second one. */
export interface Change {
  readonly both?: Settings;
  readonly b?: Settings;
}

export const withValues = (file: Settings, values: Settings = {}): Settings =>
  Object.entries(values).reduce(
    (all, [key, one]) => patched(all, nested(key.split('.'), one)),
    file,
  );

export const filesWith = ({ both, b }: Change): [Settings, Settings] => [
  withValues(soundFile('db-a', A), both),
  withValues(withValues(soundFile('db-b', B), both), b),
];

const PG = 'bootstrap.dcs.postgresql';
export const WITH_SLOT = {
  'bootstrap.dcs.slots.feed': { database: 'postgres', plugin: 'test_decoding' },
  [`${PG}.parameters.wal_level`]: 'logical',
};
const authOf = (password: string) => ({ 'restapi.authentication': { username: 'api', password } });

/** What a sound cluster does, and a defect prevents. */
export type Ability =
  'follows' | 'takesWrites' | 'rewinds' | 'outlastsEtcd' | 'hasSlot' | 'keepsCommits';

type Cases = readonly (Change & { prevents: Ability })[];

export const DEFECTS = {
  scope: [{ b: { scope: 'other' }, prevents: 'follows' }],
  'same-name': [{ b: { name: 'db-a' }, prevents: 'follows' }],
  'same-address': [{ b: { 'postgresql.connect_address': `${A}:5432` }, prevents: 'rewinds' }],
  'standby-cluster': [
    {
      b: { scope: 'copy', 'bootstrap.dcs.standby_cluster': { host: A, port: 5432 } },
      prevents: 'takesWrites',
    },
  ],
  'postgresql-address': [
    { both: { 'postgresql.connect_address': '127.0.0.1:5432' }, prevents: 'follows' },
    { both: { 'postgresql.listen': '127.0.0.1:5432' }, prevents: 'follows' },
  ],
  'pg_hba-replication': [{ both: { [`${PG}.pg_hba`]: [...LOCAL, ADMIN] }, prevents: 'follows' }],
  'pg_hba-pg_rewind': [
    { both: { [`${PG}.pg_hba`]: [...LOCAL, REPLICATION] }, prevents: 'rewinds' },
  ],
  password: [
    { b: { 'postgresql.authentication.replication.password': 'old' }, prevents: 'follows' },
  ],
  'restapi-address': [
    { both: { 'restapi.connect_address': '127.0.0.1:8008' }, prevents: 'outlastsEtcd' },
  ],
  'restapi-password': [{ both: authOf('one'), b: authOf('two'), prevents: 'outlastsEtcd' }],
  'restapi-allowlist': [
    {
      both: { 'restapi.allowlist': ['127.0.0.1'], 'restapi.allowlist_include_members': true },
      prevents: 'outlastsEtcd',
    },
  ],
  'slot-wal-level': [
    {
      both: {
        ...WITH_SLOT,
        [`${PG}.parameters.wal_level`]: 'replica',
        'postgresql.parameters.wal_level': 'logical',
      },
      prevents: 'hasSlot',
    },
  ],
  'slot-use-slots': [{ both: { ...WITH_SLOT, [`${PG}.use_slots`]: false }, prevents: 'hasSlot' }],
  'slot-place': [
    {
      both: {
        [`${PG}.parameters.wal_level`]: 'logical',
        ...Object.fromEntries(
          ['slots.a', 'bootstrap.slots.b', 'postgresql.slots.c', `${PG}.slots.d`].map((path) => [
            path,
            WITH_SLOT['bootstrap.dcs.slots.feed'],
          ]),
        ),
      },
      prevents: 'hasSlot',
    },
  ],
  'slot-definition': [
    {
      both: {
        ...WITH_SLOT,
        'bootstrap.dcs.slots.feed.plugin': null,
        'bootstrap.dcs.slots.feed.type': 'logical',
      },
      prevents: 'hasSlot',
    },
  ],
  'synchronous-commit': [
    { both: { 'postgresql.parameters.synchronous_commit': 'off' }, prevents: 'keepsCommits' },
  ],
} satisfies Partial<Record<Rule, Cases>>;

export const DEFECT_CASES = Object.entries<Cases>(DEFECTS).flatMap(([rule, cases]) =>
  cases.map((one) => ({ rule, ...one })),
);

// In Patroni 5, importing the validator first is a circular import.
const PRINT_SCHEMA = `
import patroni.postgresql
from patroni.validator import schema
def walk(node, path):
    node = getattr(node, 'validator', node)
    if not isinstance(node, dict) or not node:
        return print(path[1:])
    for key, value in node.items():
        if hasattr(key, 'args'):
            walk(value._schema, path)
        else:
            walk(value, path + '.' + getattr(key, 'name', key))
walk(schema, '')`;

/** The paths of all settings in the schema of this Patroni program. */
export function schemaOf(patroni: string): string[] {
  const program = spawnSync('which', [patroni], { encoding: 'utf8' }).stdout.trim();
  const [python = '', ...args] =
    /^#! *(.*)/.exec(readFileSync(program, 'utf8'))?.[1]?.split(' ') ?? [];
  const { stdout, stderr, status } = spawnSync(python, [...args, '-c', PRINT_SCHEMA], {
    encoding: 'utf8',
    timeout: 60_000,
  });
  if (status !== 0) throw new Error(stderr);
  return stdout.trim().split('\n');
}

/** Whether the lab's table of settings lacks this path. */
export const isUnknownSetting = (path: string): boolean =>
  path.startsWith('tags.')
    ? !KNOWN_PATHS.includes(path)
    : [...unknownIn(nested(path.split('.'), 1))].length > 0;
