import { expect, it } from 'vitest';
import { clusterOf, DEMANDS, FAILOVER, trialOf } from '../../../../test/support/lab-result.ts';
import {
  A,
  B,
  type Change,
  DEFECT_CASES,
  filesWith,
  soundFile,
  WITH_SLOT,
  withValues,
} from '../../../../test/support/patroni-rules.ts';
import type { Settings } from '../../config/options.ts';
import { junitOf, labelOf } from '../../scenario/result.ts';
import { admits } from './access.ts';
import { readingsOf } from './reading.ts';

const PG = 'bootstrap.dcs.postgresql';
const NO_FAILSAFE = { 'bootstrap.dcs.failsafe_mode': false };
const LOCAL_API = { 'restapi.connect_address': '127.0.0.1:8008' };
/** The statuses of findings that are no faults. */
const OPEN = 'conditional|unknown';
const rulesOf = (files: Settings[], wanted: string, allowCommands = false): string[] =>
  readingsOf(clusterOf(...files), allowCommands).flatMap(({ rule, status }) =>
    status.match(wanted) ? rule : [],
  );

it('the configuration check reports no problem for valid files, or for a file without addresses', () => {
  expect(readingsOf(clusterOf(...filesWith({ both: WITH_SLOT })))).toEqual([]);
  expect(readingsOf(clusterOf({ bootstrap: { dcs: { ttl: 30 } } }))).toEqual([]);
});

it.each(DEFECT_CASES)(
  'the configuration check reports a violation of $rule without revealing a password',
  (defect) => {
    const files = filesWith(defect).slice(defect.rule === 'standby-cluster' ? 1 : 0);
    expect(rulesOf(files, 'failed')).toContain(defect.rule);
    expect(JSON.stringify(readingsOf(clusterOf(...files)))).not.toMatch(/secret-|api:/);
    // One file is enough if all nodes have the defect.
    if (defect.b === undefined) expect(rulesOf(files.slice(1), 'failed')).toContain(defect.rule);
  },
);

it.each<[string, Settings]>([
  ['command', { 'postgresql.pre_promote': '/fence' }],
  ['command', { [`${PG}.callbacks.on_role_change`]: '/vip' }],
  ['command', { [`${PG}.recovery_conf.restore_command`]: 'cp /wal/%f %p' }],
  ['backup-tool', { [`${PG}.recovery_conf.restore_command`]: 'fetch %f' }],
  ['backup-tool', { 'postgresql.parameters': { archive_mode: true, archive_command: 'push' } }],
  ['command', { 'postgresql.parameters.recovery_end_command': 'notify' }],
  ['trigger-file', { 'postgresql.recovery_conf.promote_trigger_file': '/promote' }],
  ['other-dcs', { etcd3: null, consul: { host: 'consul:8500' } }],
  ['etcd-hosts', { 'etcd3.hosts': `${A}:2379,${B}:2379` }],
  ['etcd-credentials', { 'etcd3.username': 'patroni' }],
  ['watchdog', { 'watchdog.mode': 'required' }],
  ['citus', { 'citus.group': 0 }],
  ['checksums', { [`${PG}.parameters.wal_log_hints`]: 'off' }],
  ['included-file', { 'postgresql.custom_conf': '/etc/more.conf' }],
  ['program', { 'postgresql.bin_name.pg_rewind': 'rewind' }],
  ['replicatefrom', { 'tags.replicatefrom': 'db-c' }],
  ['forwarding', { 'postgresql.listen': '0.0.0.0:6432' }],
  ['forwarding', { 'postgresql.listen': `127.0.0.1,${A}` }],
  ['forwarding', { 'restapi.listen': '0.0.0.0:8009' }],
  ['pg_hba-unknown', { [`${PG}.pg_hba`]: null }],
  ['pg_hba-unknown', { 'postgresql.parameters.hba_file': '/etc/hba' }],
  ['pg_hba-local', { [`${PG}.pg_hba`]: ['host all,replication all 10.0.0.0/8 md5'] }],
  ['pg_hba-unclear', { [`${PG}.pg_hba`]: ['host all,replication all .example.org md5'] }],
  ['rewind-role', { 'postgresql.authentication.rewind.username': 'postgres' }],
  ['login-tls', { 'postgresql.authentication.replication.sslrootcert': '/ca' }],
  ['no-password', { 'postgresql.authentication.replication.password': null }],
  ['restapi-tls', { 'restapi.certfile': '/cert' }],
  ['restapi-unclear', { 'restapi.allowlist': ['db.example.org'] }],
  ['no-address', { 'restapi.connect_address': null }],
  ['config_dir', { 'postgresql.config_dir': '/etc/postgresql' }],
  ['no-user', { 'postgresql.authentication.replication': null }],
  ['placeholder', { name: '$NAME' }],
  ['slot-database', { ...WITH_SLOT, 'bootstrap.dcs.slots.feed.plugin': 'wal2json' }],
])(
  'the configuration check reports its rule "%s" as conditional for the Patroni settings %j',
  (rule, both) => {
    const files = filesWith({ both });
    expect(rulesOf(files, OPEN)).toContain(rule);
    expect(rulesOf(files, 'failed')).toEqual([]);
    expect(rulesOf(files, OPEN, true)).not.toContain('command');
  },
);

it.each<[string, Change]>([
  ['power-cut', { both: { 'postgresql.parameters.fsync': false } }],
  ['power-cut', { both: { [`${PG}.parameters.full_page_writes`]: 'off' } }],
  ['power-cut', { both: { 'postgresql.parameters.synchronous_commit': 'remote_write' } }],
  ['restapi-address', { both: { 'restapi.connect_address': `${A}:8008` } }],
  ['restapi-address', { both: NO_FAILSAFE, b: LOCAL_API }],
  ['scope', { b: { etcd3: null, 'etcd.hosts': 'x,y,z' } }],
])('the configuration check computes the fault "%s" from %j', (rule, change) => {
  expect(rulesOf(filesWith(change), 'failed')).toEqual([rule]);
});

it.each<Change>([
  { both: { 'postgresql.parameters': { fsync: 'on', synchronous_commit: 'remote_apply' } } },
  { both: NO_FAILSAFE, b: { ...LOCAL_API, 'tags.nofailover': true } },
  { both: { etcd3: null, 'etcd.hosts': 'x,y,z' } },
])('the configuration check finds no fault in %j', (change) => {
  expect(rulesOf(filesWith(change), 'failed')).toEqual([]);
});

it('a failover result carries the caveat that a configured restore_command can stop the standbys', () => {
  const readings = readingsOf(
    clusterOf({ bootstrap: {}, postgresql: { parameters: { restore_command: 'scp' } } }),
  );
  const { checks } = trialOf('node-crash', FAILOVER, { demands: { ...DEMANDS, readings } });
  expect(checks.find(({ text }) => text === 'writes-resume')?.conditions).toEqual([
    expect.stringContaining('stops the standby'),
  ]);
});

it("given one node's file, the check tests its address only against pg_hba rules that all nodes share", () => {
  const rules = ['host all all all md5', `host replication all ${B}/32 md5`];
  const fileWith = (path: string) => [
    withValues(soundFile('a', A), { [`${PG}.pg_hba`]: null, [path]: rules }),
  ];
  expect(rulesOf(fileWith(`${PG}.pg_hba`), 'failed')).toEqual(['pg_hba-replication']);
  expect(rulesOf(fileWith('bootstrap.pg_hba'), 'failed')).toEqual(['pg_hba-replication']);
  expect(rulesOf(fileWith('postgresql.pg_hba'), 'failed')).toEqual([]);
  expect(rulesOf([soundFile('a', A)], OPEN)).toContain('pg_hba-unclear');
});

it.each([
  ['no', ['host all all all md5']],
  ['no', ['host replication other all md5', '# host replication all all md5']],
  ['no', ['host replication all 10.0.0.0/8 reject', 'host replication all all md5']],
  ['no', ['hostssl replication all all md5'], 'no'],
  ['no', ['host replication all 10.0.1.0 255.255.255.0 md5', 'host replication all ::/0 md5']],
  ['yes', ['host replication all 10.0.0.0 255.255.255.0 md5']],
  ['yes', ['hostnossl replication all all reject', 'hostssl replication "rep" all md5'], 'yes'],
  ['yes', ['host replication +staff all pam', 'host db, replication rep all md5']],
  ['maybe', ['hostssl replication all all md5']],
  ['maybe', ['host replication all samenet md5']],
  ['maybe', ['host replication all all cert']],
  ['maybe', ['include_dir more']],
  ['maybe', ['host replication +old all reject', 'host replication all all md5']],
] as const)(
  'admits() answers "%s" for a replication connection under the pg_hba rules %j',
  (answer, rules, tls?: 'yes' | 'no') => {
    const caller = { database: null, user: 'rep', host: B, tls: tls ?? 'maybe' } as const;
    expect(admits(rules, caller).answer).toBe(answer);
  },
);

it('a pass that rests on what no lab can verify is labelled CONDITIONAL, and fails only with failsConditional', () => {
  const readings = readingsOf(clusterOf({ bootstrap: {}, watchdog: { mode: 'required' } }));
  const trialWith = (name: string, failsConditional = false) =>
    trialOf(name, FAILOVER, { demands: { ...DEMANDS, readings, failsConditional } });
  const trial = trialWith('node-crash');
  expect([trial.status, labelOf(trial)]).toEqual(['passed', 'CONDITIONAL']);
  expect(junitOf(trial)).toMatch(
    /failures="0".*name="condition" value="The result holds only if Patroni can open/s,
  );
  for (const name of ['postgres-crash', 'standby-then-primary']) {
    expect(labelOf(trialWith(name)), `a promotion in ${name}`).toBe('CONDITIONAL');
  }
  expect(labelOf(trialWith('dcs-outage', true))).toBe('PASS');
  expect(junitOf(trialWith('node-crash', true))).toMatch(
    /<failure message="The result holds only if Patroni can open/,
  );
});

it('a failure test that passed in the lab is reported as failed if the files turn synchronous_commit off', () => {
  const readings = readingsOf(
    clusterOf({ postgresql: { parameters: { synchronous_commit: false } } }),
  );
  const { status, checks } = trialOf('postgres-crash', FAILOVER, {
    demands: { ...DEMANDS, readings },
  });
  expect([status, checks[0]]).toMatchObject(['failed', { status: 'failed', labStatus: 'passed' }]);
});

it.each([
  ['/tmp, .', ['socket']],
  ['/tmp, .., @name', []],
])(
  'the check flags unix_socket_directories only if it includes the data directory (value: %s)',
  (directories, ids) => {
    const both = { 'postgresql.parameters.unix_socket_directories': directories };
    expect(readingsOf(clusterOf(...filesWith({ both }))).map(({ id }) => id)).toEqual(ids);
  },
);

it.each([
  ['exit 0', []],
  ['cd /', []],
  ['exit 1', ['backup-tool']],
  ['cd / && push %p', ['backup-tool']],
  ['cp %p /wal/%f', ['command']],
])('the archive_command "%s" needs a run only if it does something', (archive_command, rules) => {
  const both = { 'postgresql.parameters': { archive_mode: true, archive_command } };
  expect(rulesOf(filesWith({ both }), OPEN)).toEqual(rules);
});
