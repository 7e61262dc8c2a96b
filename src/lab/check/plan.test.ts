import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { clusterOf } from '../../../test/support/lab-result.ts';
import { A, filesWith, soundFile, withValues } from '../../../test/support/patroni-rules.ts';
import { valueAt } from '../config/directory.ts';
import type { Settings } from '../config/options.ts';
import { checkSetting, readText, readYaml, UserConfig } from '../config/user-config.ts';
import type { Options } from '../scenario/scenario.ts';
import { checkSites } from './files/site-rules.ts';
import { planned } from './plan.ts';
import { layoutOf } from './sandboxed/machines.ts';

const PG = 'bootstrap.dcs.postgresql';
const LOCAL = ['local all all trust', 'host all,replication all 127.0.0.1/32 trust'];
const OPEN = [...LOCAL, 'host all,replication all 10.0.0.0/24 md5'];

function planOf(files: Settings[], options: Options = {}, assumesSandbox = false) {
  return planned({
    ...{ cluster: clusterOf(...files), options: { nodes: Math.max(files.length, 2), ...options } },
    ...{ walBytes: 0, maxDowntimeMs: null, patroni: '5.0.0', assumesSandbox },
  });
}
const idsOf = (...args: Parameters<typeof planOf>) => [
  ...new Set(planOf(...args).readings.map(({ id }) => id)),
];
const inSandbox = (both: Settings, options: Options = {}) =>
  layoutOf(clusterOf(...filesWith({ both })), { nodes: 2, ...options }).machines[0]?.settings;

describe('the sections of a role', () => {
  it.each<[Settings, string[]]>([
    [{ 'postgresql.parameters_primary.fsync': 'off' }, ['power-cut']],
    [{ [`${PG}.parameters_replica.Full_Page_Writes`]: false }, ['power-cut']],
    [
      {
        [`${PG}.parameters_primary.synchronous_commit`]: 'off',
        'postgresql.parameters.synchronous_commit': 'on',
      },
      ['synchronous-commit'],
    ],
    [
      { postgresql: { parameters: { fsync: 'off' }, parameters_primary: { fsync: 'on' } } },
      ['power-cut'],
    ],
    [
      {
        postgresql: {
          parameters: { fsync: 'off' },
          parameters_primary: { fsync: 'on' },
          parameters_replica: { fsync: 'on' },
        },
      },
      [],
    ],
    [
      { [`${PG}.parameters_primary.fsync`]: 'off', 'postgresql.parameters_primary.work_mem': 9 },
      [],
    ],
    [
      {
        'postgresql.parameters.archive_mode': 'on',
        'postgresql.parameters_primary.archive_command': 'cp %p /wal/%f',
      },
      ['archive_command'],
    ],
    [
      {
        'postgresql.parameters': { archive_mode: 'always', archive_command: 'true' },
        'postgresql.parameters_replica.archive_command': 'push %p',
      },
      ['archive_command'],
    ],
    [{ 'postgresql.parameters_replica.restore_command': 'pull %f %p' }, ['restore_command']],
  ])('%j has the findings %j in both modes', (both, ids) => {
    expect(idsOf(filesWith({ both }))).toEqual(ids);
    expect(idsOf(filesWith({ both }), {}, true)).toEqual(ids);
  });

  it.each<[Settings, string[]]>([
    [{ 'postgresql.pg_hba_primary': LOCAL }, ['pg_hba-replication', 'pg_hba-pg_rewind']],
    [{ [`${PG}.pg_hba`]: LOCAL, [`${PG}.pg_hba_primary`]: OPEN }, []],
    [{ 'postgresql.pg_hba_replica': LOCAL }, []],
    [{ 'postgresql.pg_hba_replica': LOCAL, 'tags.replicatefrom': 'db-a' }, ['pg_hba-replication']],
    [{ 'postgresql.rewind': ['progress'] }, ['rewind-options']],
  ])('%j has the findings %j, which the sandbox runs instead', (both, ids) => {
    expect(idsOf(filesWith({ both }))).toEqual(ids);
    expect(idsOf(filesWith({ both }), {}, true)).toEqual([]);
  });

  it("admit the lab's clients in the sandbox, and keep their rules apart", () => {
    const settings = inSandbox({
      [`${PG}.pg_hba_primary`]: ['a'],
      'postgresql.pg_hba_replica': ['b'],
      [`${PG}.pg_hba`]: ['c'],
    });
    const own = Array(2).fill(expect.stringMatching(/^host all all .* trust$/));
    expect(settings?.['postgresql']).toMatchObject({
      pg_hba_primary: [...own, 'a'],
      pg_hba_replica: [...own, 'b'],
      pg_hba: [...own, 'c'],
    });
  });

  it.each(['postgresql.parameters_primary', `${PG}.parameters_standby_leader`])(
    'run no command in %s without --allow-commands',
    (section) => {
      const both = { [section]: { archive_command: 'push', restore_command: 'pull', work_mem: 9 } };
      expect(valueAt(inSandbox(both), section)).toEqual({ archive_command: 'true', work_mem: 9 });
      expect(valueAt(inSandbox(both, { allowCommands: true }), section)).toEqual(both[section]);
      const { identity } = new UserConfig({ settings: withValues({}, both) });
      expect(identity).toContain('{"archive_command":"true","work_mem":9}');
    },
  );
});

describe('sites', () => {
  const MODE = 'bootstrap.dcs.synchronous_cross_site';
  const filesIn = (mode: string, sites: (string | null)[]) =>
    sites.map((site, i) =>
      withValues(soundFile(`db${i}`, `10.0.0.${i + 1}`), {
        site,
        [MODE]: mode,
        'bootstrap.dcs.synchronous_mode': true,
      }),
    );

  it.each<[string, (string | null)[], string[]]>([
    ['remote_only', ['a', 'a', 'b'], []],
    ['remote_only', ['a', 'a', 'a'], ['cross-site']],
    ['local_only', ['a', 'a', 'b'], []],
    ['local_only', ['a', 'b', 'c'], ['cross-site']],
    ['prefer_local', ['a', 'b', 'c'], []],
    ['balanced', ['a', 'b', null], ['no-site']],
    ['any', [null, null, null], []],
  ])('%s with %j has the findings %j', (mode, sites, ids) => {
    expect(idsOf(filesIn(mode, sites))).toEqual(ids);
  });

  it.each<[string, (string | null)[], boolean]>([
    ['any', [null], false],
    ['any', ['a'], true],
    ['remote_only', [null], true],
    ['remote_only', ['a', 'a', 'b'], false],
  ])('with %s and %j, whether --sites sets site is %s', (mode, sites, setsSite) => {
    expect(planOf(filesIn(mode, sites), { nodes: 3, sites: '3' }).options).toMatchObject({
      setsSite,
    });
  });

  it('come from --sites for the copies of one file', () => {
    const files = filesIn('local_only', ['a']);
    const options = { nodes: 3, sites: '3', setsSite: true };
    const { machines } = layoutOf(clusterOf(...files), options);
    expect(machines.map(({ settings }) => settings['site'])).toEqual(['dc1', 'dc2', 'dc3']);
    expect(idsOf(files, { nodes: 3, sites: '3' })).toContain('cross-site');
    expect(() => checkSites(clusterOf(...files), {})).toThrow(
      'give the file of each node, or --sites',
    );
  });
});

it.each([
  'synchronous_cross_site=prefer_remote',
  'primary_race_backoff=30',
  'manage_synchronized_standby_slots=true',
  'postgresql.parameters_primary.auto_explain.log_analyze=on',
])('a scenario can set %s', (setting) => {
  expect(() => checkSetting(setting)).not.toThrow();
  expect(() => checkSetting(setting.replace('_', '_x'))).toThrow('cannot set');
});

it.each<Settings>([
  { 'tags.replicatefrom': false },
  { 'tags.replicatefrom': '' },
  { 'tags.replicatefrom': 0 },
  { 'postgresql.custom_conf': '', 'postgresql.bin_name.pg_rewind': '' },
])('%j means that the setting is absent', (both) => {
  expect(idsOf(filesWith({ both }))).toEqual([]);
  expect(idsOf(filesWith({ both }), {}, true)).toEqual([]);
});

it.each<[string, number | undefined, string[], string[]]>([
  ['10.0.1.1', undefined, ['etcd-hosts'], ['etcd-hosts']],
  ['10.0.1.1', 1, [], []],
  ['10.0.1.1', 3, ['etcd-hosts'], ['etcd-hosts']],
  ['127.0.0.1', 1, ['etcd-hosts'], ['etcd-hosts']],
  [A, 1, ['etcd-hosts'], ['etcd-on-nodes']],
])(
  'a single etcd at %s with --members %s has the findings %j, and %j in the sandbox',
  (host, members, ids, confined) => {
    const files = filesWith({ both: { 'etcd3.hosts': `${host}:2379` } });
    const options = members === undefined ? {} : { members };
    expect([idsOf(files, options), idsOf(files, options, true)]).toEqual([ids, confined]);
  },
);

describe('a no-break space', () => {
  function saved(text: string): string {
    const path = join(mkdtempSync(join(tmpdir(), 'spaces-')), 'patroni.yml');
    writeFileSync(path, text.replaceAll('~', '\u00a0'));
    return path;
  }

  it.each([
    'dcs:\n~~ttl: 30',
    'dcs:\n  ttl:~30',
    'pg_hba:\n- host~all all all md5',
    'a: 1\nb: c~# d',
  ])('in %j is named with its line', (text) => {
    expect(() => readText(saved(text))).toThrow(/line 2 has a no-break .*U\+00A0/);
  });

  it('is kept in quotes, and ignored in a comment', () => {
    expect(readYaml(saved("# a~b\npassword: 'c~d' # e~f"))).toEqual({ password: 'c\u00a0d' });
  });
});
