// Real Patroni and PostgreSQL judge files in the sandbox: defective ones, and demanding sound ones.

import { readdirSync } from 'node:fs';
import { describe, expect, it, type TestContext, vi } from 'vitest';
import type { Report } from '../../src/lab/check/report/report.ts';
import { failedInLab } from '../../src/lab/check/trials/findings.ts';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import { A, B, type Change, DEFECTS, filesWith, WITH_SLOT } from '../support/patroni-rules.ts';
import { ScenarioRun, startCheck } from '../support/patroni-scenario.ts';

vi.setConfig({ maxConcurrency: 3 });

const PG = 'bootstrap.dcs.postgresql';
const SYNC = { 'bootstrap.dcs.synchronous_mode': true };
/**
 * A standby's machine may host etcd's leader. Patroni gives each of three members a third of
 * `retry_timeout`, and the primary can step down if that is shorter than etcd's election.
 */
const OUTLASTS_ELECTION = { 'bootstrap.dcs.retry_timeout': 9 };
/** Debian's, at which Debian's Patroni can log in. */
const OLDER_ETCD = '--etcd=/usr/bin/etcd';
const OPEN = 'host all,replication all all md5';

async function check(
  test: TestContext,
  change: Change,
  only: string,
  code: number,
  ...flags: string[]
) {
  const [a, b] = filesWith({ ...change, both: { ...SYNC, ...change.both } });
  const files = { 'a.yml': JSON.stringify(a), 'b.yml': JSON.stringify(b) };
  const args = ['a.yml', 'b.yml', '--sandbox', '--advice=false', '--only', only, ...flags];
  // One member takes less CPU time, unless the test is about where they are.
  if (!JSON.stringify(change).includes('hosts')) args.push('--members=1');
  const run = new ScenarioRun<Report>(args, files, test.onTestFinished, 'check');
  await run.expectExit(code);
  expect(run.resultsWith('secret-')).toEqual([]);
  return { ...run.result, output: run.program.output };
}

describe.runIf(isInstalled).concurrent('in the sandbox', { timeout: LAB_MS_MAX }, () => {
  it.for<[string, Change | undefined, RegExp]>([
    [
      'an invalid pg_hba',
      { both: { [`${PG}.pg_hba`]: [OPEN, 'host a a 10.0.0.7 md5'] } },
      /invalid IP mask/,
    ],
    ['two APIs of etcd', { b: { etcd3: null, 'etcd.host': `${A}:2379` } }, /each became a primary/],
    ['pause', { both: { 'bootstrap.dcs.pause': true } }, /db-a .*PAUSE: running with empty data/],
    ['two scopes', DEFECTS.scope[0], /each became a primary/],
    ['a loopback address', DEFECTS['postgresql-address'][0], /pg_basebackup.*127.0.0.1/],
    ['a loopback listener', DEFECTS['postgresql-address'][1], /pg_basebackup.*10.0.0.1/],
    [
      'no rule for replication',
      DEFECTS['pg_hba-replication'][0],
      /no pg_hba.conf entry.*"10.0.0.2"/,
    ],
    ['an old password', DEFECTS.password[0], /password authentication failed/],
    [
      'an old password for etcd',
      {
        both: { etcd3: { username: 'u', password: 'secret-3' } },
        b: { 'etcd3.password': 'secret-4' },
      },
      /db-b .*authentication failed/i,
    ],
  ])(
    'the check reports that no Patroni cluster forms if the configuration has %s',
    async ([, change = {}, message], test) => {
      const { failures, output, notTested } = await check(
        test,
        change,
        'switchover,node-crash',
        1,
        '--parallel=1',
        '--allow-commands',
        ...(change.both?.['etcd3'] ? [OLDER_ETCD] : []),
      );
      const checks = [{ text: 'cluster-forms', observed: expect.stringMatching(message) }];
      expect(failures).toMatchObject([{ checks }, { checks }]);
      expect(output.match(/did not form/g)).toHaveLength(1);
      expect(notTested.join()).toContain('postgresql.pg_hba');
    },
  );

  it.for([
    ['pg_hba-pg_rewind', 'node-crash', 'replicas-rejoin'],
    ['restapi-address', 'dcs-outage', 'writes-resume'],
    ['restapi-password', 'dcs-outage', 'writes-resume'],
    ['restapi-allowlist', 'dcs-outage', 'writes-resume'],
  ] as const)(
    'a configuration with the defect %s fails the %s scenario',
    async ([rule, failure, text], test) => {
      const { failures } = await check(test, DEFECTS[rule][0] ?? {}, failure, 1);
      expect(failures.map((trial) => failedInLab(trial, text))).toEqual([true]);
    },
  );

  it('the check reports that a socket in the data directory breaks pg_rewind, and recommends moving it', async (test) => {
    const both = { 'postgresql.parameters.unix_socket_directories': '.' };
    const { output, advice } = await check(test, { both }, 'node-crash', 1, '--advice=true');
    expect(output).toMatch(/pg1 did not rejoin: pg_rewind: .*\.s\.PGSQL.*unix_socket_directories/);
    const parts = [{ change: 'unix_socket_directories: /var/run/postgresql' }];
    expect(advice, output).toMatchObject([{ recommendedFor: ['node-crash'], parts }]);
  });

  it('the node-crash scenario fails if the crashed machine hosts a majority of the etcd members', async (test) => {
    const both = { 'etcd3.hosts': `${A}:2379,${A}:2479,${B}:2379` };
    const { output } = await check(test, { both }, 'node-crash', 1);
    expect(output).toMatch(/etcd loses its quorum.*^FAIL +node-crash .*until repaired !/ms);
  });

  it('the standby-loss scenario fails if PostgreSQL keeps too little WAL for the standbys to rejoin', async (test) => {
    const both = {
      ...OUTLASTS_ELECTION,
      'etcd3.hosts': `${A},${B},10.0.0.3`,
      [PG]: { use_slots: false, parameters: { wal_keep_size: '32MB' } },
    };
    const flags = ['--sandbox', '--only=standby-loss', '--wal=80MB'];
    const run = startCheck(JSON.stringify(filesWith({ both })[0]), flags, test.onTestFinished);
    await run.expectExit(1);
    const { output } = run.program;
    expect(output).toMatch(/pg2 and pg3 did not rejoin.*has already been removed/);
    expect(run.result, output).toMatchObject({
      failures: [{ resumes: true }],
      advice: [{ recommendedFor: ['standby-loss'], reruns: [{ walBytes: 80 * 2 ** 20 }] }],
    });
  });

  it.for([
    ['on the nodes', `${A},${B},10.0.0.3`, true],
    ['on other machines', '10.0.1.1,10.0.1.2,10.0.1.3', false],
  ] as const)(
    'standby-loss says whether the lab kept a member alive, with etcd %s',
    async ([, hosts, isSpared], test) => {
      const [file] = filesWith({ both: { ...OUTLASTS_ELECTION, 'etcd3.hosts': hosts } });
      const flags = ['--sandbox', '--only=standby-loss', '--wal=0', '--accept=addresses'];
      const run = startCheck(JSON.stringify(file), flags, test.onTestFinished);
      await run.expectExit(0);
      const { output } = run.program;
      expect(output).toMatch(isSpared ? /^CONDITIONAL +standby-loss/m : /^PASS +standby-loss/m);
      expect(/quorum.*\[etcd-spared\]/.test(output), output).toBe(isSpared);
      expect(output).not.toContain('[etcd-election]');
    },
  );

  it("standby-loss fails if retry_timeout is too short for etcd's election", async (test) => {
    const both = { 'etcd3.hosts': `${A},${B},witness`, 'bootstrap.dcs.retry_timeout': 4 };
    const { failures, output } = await check(test, { both }, 'standby-loss', 1, '--wal=0');
    // In a few runs, the election does demote the primary.
    const observed = expect.stringMatching(
      /retry_timeout 4.*at least 5|no writes until the repair/,
    );
    expect(failures[0]?.checks, output).toContainEqual(
      expect.objectContaining({ text: 'writes-resume', status: 'failed', observed }),
    );
  });

  it('a row that fails --fail-conditional has a finding, which says how to accept it', async (test) => {
    const both = { 'watchdog.mode': 'required' };
    const { output } = await check(test, { both }, 'switchover', 1, '--fail-conditional');
    expect(output).toMatch(
      /^Findings:\n- CONDITIONAL The result holds only if .*\n- .* --accept watchdog$/m,
    );
  });

  it('failsafe_mode fails if neither the files nor --env give the REST API an address', async (test) => {
    const both = { 'restapi.connect_address': null };
    const { failures, output } = await check(test, { both }, 'dcs-outage', 1, '--env=/dev/null');
    expect(failures.map((trial) => failedInLab(trial, 'writes-resume'))).toEqual([true]);
    expect(output).toContain('restapi.connect_address is in neither a.yml nor --env');
  });

  it('a watchdog reset takes down both the Patroni node and the etcd member on its machine', async (test) => {
    const both = { 'etcd3.hosts': `${A},${B},witness`, 'watchdog.mode': 'required' };
    const { failures, output } = await check(test, { both }, 'patroni-hang', 0);
    expect(output).toContain('in patroni-hang, the watchdog reset pg1');
    const reset = failures[0]?.record?.faults.find(({ action }) => action === 'watchdog');
    expect(reset?.targets).toEqual(['pg1', 'etcd1']);
  });

  it("a cluster made by Debian's pg_createcluster passes the check with its postgresql.conf", async (test) => {
    const version = readdirSync('/usr/lib/postgresql').at(-1);
    const command = (name: string) => ({ command: `/usr/share/patroni/${name}_patroni` });
    const both = {
      scope: `${version}-main`,
      bootstrap: { method: 'create', create: command('pg_createcluster') },
      postgresql: {
        create_replica_methods: ['clone'],
        clone: command('pg_clonecluster'),
        config_dir: `/etc/postgresql/${version}/main`,
        authentication: { replication: { sslmode: 'require' } },
        use_unix_socket: true,
        parameters: { unix_socket_directories: '/var/run/postgresql' },
      },
    };
    const { readings } = await check(test, { both }, 'switchover', 2, '--allow-commands');
    expect(readings.map(({ id }) => id).sort()).toEqual(['config_dir', 'ssl']);
    const conf = `--postgresql-conf=/etc/postgresql/${version}/main/postgresql.conf`;
    await check(test, { both }, 'switchover', 0, '--allow-commands', conf);
  });

  it('the check is inconclusive if a login fails with a password that the lab generated', async (test) => {
    const b = { 'postgresql.authentication.replication.password': null };
    const { error } = await check(test, { b }, 'switchover', 2);
    expect(error).toMatch(/authentication failed.*the lab may have caused this/);
  });

  it('the check fails a switchover and reports the cause if the nodes cannot call each other', async (test) => {
    const both = {
      'restapi.connect_address': '127.0.0.1:8008',
      'bootstrap.dcs.failsafe_mode': false,
    };
    const change = {
      both: { ...both, 'restapi.listen': `${A}:8008` },
      b: { 'restapi.listen': `${B}:8008` },
    };
    const { output } = await check(test, change, 'switchover', 1);
    expect(output).toMatch(/^Found: db-b cannot call the REST API of db-a: .*refused/m);
    expect(output).toContain('no healthy members found');
  });

  it('the check reports that pg_rewind cannot log in, even if no scenario has needed a rewind', async (test) => {
    const { output, warnings } = await check(
      test,
      DEFECTS['pg_hba-pg_rewind'][0] ?? {},
      'switchover',
      1,
    );
    expect(output).toMatch(/^Found: .* does not admit pg_rewind.*\] PASS switchover/ms);
    expect(warnings).toMatchObject([{ id: 'pg_hba-pg_rewind' }]);
  });

  it('a cluster that never accepts a write fails the check', async (test) => {
    const both = {
      'bootstrap.dcs.synchronous_mode': false,
      'postgresql.parameters.synchronous_standby_names': 'absent',
    };
    const { output } = await check(test, { both }, 'switchover', 1);
    expect(output).toMatch(/did not form: timed out.*on pg1, Patroni says/);
  });

  it('a node that refuses replication fails the check, even if it is never promoted', async (test) => {
    const b = {
      'postgresql.pg_hba': ['host all all all md5', 'host replication all 127.0.0.1/32 md5'],
    };
    const { output } = await check(test, { b }, 'postgres-crash', 1);
    expect(output).toMatch(
      /^- FAIL db-b does not admit replication from db-a: .*no pg_hba.conf entry/m,
    );
  });

  it('a command that needs an outside host makes the result inconclusive', async (test) => {
    const both = { 'postgresql.pre_promote': 'curl -sS --user a:secret-5 http://fence.invalid' };
    const { failures } = await check(test, { both }, 'node-crash', 2, '--allow-commands');
    expect(failures[0]?.checks[2]?.observed).toContain('outside the sandbox');
  });

  it('the check fails if Patroni refuses the switchover', async (test) => {
    const both = {
      'restapi.certfile': '/tls/api',
      'restapi.verify_client': 'optional',
      'restapi.cafile': '/tls/ca',
      'restapi.allowlist': [A],
      'restapi.connect_address': '127.0.0.2:8008',
      'ctl.insecure': true,
    };
    const { output } = await check(test, { both }, 'switchover', 1);
    expect(output).toContain('Patroni refused the switchover');
  });

  it('a cluster with strict access rules, TLS and etcd on its nodes passes', async (test) => {
    const [cert, key, ca] = ['/etc/ssl/db.crt', '/etc/ssl/private/db.key', '/etc/ssl/ca.crt'];
    const both = {
      etcd3: {
        hosts: 'db-a,db-b,witness',
        protocol: 'https',
        cacert: ca,
        cert,
        key,
        username: 'u',
        password: 'secret-3',
      },
      restapi: {
        certfile: cert,
        keyfile: key,
        cafile: ca,
        verify_client: 'required',
        allowlist: [A, B],
      },
      ctl: { certfile: cert, keyfile: key, cacert: ca },
      postgresql: {
        data_dir: '/usr/local/pgsql/data',
        config_dir: '/etc/postgresql/15/main',
        use_unix_socket: true,
        use_unix_socket_repl: true,
      },
      'postgresql.parameters': {
        ssl: true,
        ssl_ca_file: ca,
        unix_socket_directories: '/sockets',
      },
      'postgresql.authentication.replication': {
        sslmode: 'verify-full',
        sslcert: '/tls/r.crt',
        sslkey: '/tls/r.key',
        sslrootcert: ca,
      },
      [`${PG}.pg_hba`]: [
        ...['local all postgres peer', 'local replication all md5', 'hostssl all all samenet md5'],
        ...[`${A}/32`, 'db-b'].map((host) => `hostssl replication replicator ${host} cert`),
      ],
    };
    const { failures } = await check(
      test,
      { both },
      'switchover,node-crash,dcs-outage',
      0,
      '--fail-conditional',
      '--accept=login-tls,restapi-tls,etcd-credentials,config_dir',
      OLDER_ETCD,
    );
    expect(failures[1]?.record?.faults[0]?.targets.join()).toMatch(/^pg(\d),etcd\1$/);
  });

  it("etcd credentials cannot be tested with Debian's Patroni and etcd 3.7", async (test) => {
    const both = { etcd3: { username: 'u', password: 'secret-3' } };
    const flag = '--patroni=/usr/bin/patroni';
    const { readings, failures } = await check(test, { both }, 'dcs-outage', 2, flag);
    expect(readings.map(({ id }) => id)).toEqual(['etcd-version', 'etcd-credentials']);
    expect(failures).toMatchObject([{ isConditional: true }]);
  });

  it.for<[string, string, number, RegExp]>([
    ['/bin/false -p secret-6', '--sandbox=false', 1, /^FAIL .*it fails for archive-error$/m],
    ['absent -p secret-6', '--sandbox=false', 1, /^FAIL .*it fails for archive-error$/m],
    ['/bin/false -p secret-6', '--sandbox', 2, /may hide .* --accept archive_command without/],
    [
      'absent -p secret-6',
      '--sandbox',
      2,
      /^UNKNOWN .*survived 1 of 1.*not tested: .*archive-error/m,
    ],
  ])(
    'the archive_command %s with %s exits with %d, and no result has its password',
    async ([archive_command, flag, code, text], test) => {
      const parameters = { archive_mode: 'on', archive_command };
      const both = { 'postgresql.parameters': parameters, 'bootstrap.dcs.loop_wait': 5 };
      const { output } = await check(test, { both }, 'switchover', code, '--allow-commands', flag);
      expect(output).toMatch(text);
    },
  );

  it.for(['--sandbox', '--sandbox=false'])(
    'with %s, the check sees that post_init turned fsync off, and keeps its statements out of the results',
    async (flag, test) => {
      const statements = [
        "create role app password 'secret-7'",
        'alter system set fsync = off',
        'select pg_reload_conf()',
      ];
      const psql = `psql "$0" ${statements.map((one) => `-c "${one}"`).join(' ')}`;
      const both = {
        'bootstrap.post_init': `sh -c ${JSON.stringify(psql)}`,
        'postgresql.parameters': { log_statement: 'all', log_line_prefix: '' },
      };
      const { output } = await check(test, { both }, 'node-crash', 1, '--allow-commands', flag);
      expect(output).toMatch(/^FAIL .*it fails for power-cut$/m);
    },
  );

  it.for<[string, Change, number]>([
    ['sound files', {}, 2],
    ['two APIs of etcd', { b: { etcd3: null, 'etcd.hosts': 'x,y,z' } }, 1],
  ])('a check that loses the sandbox does not pass %s', async ([, change, code], test) => {
    const [a = '', b = ''] = filesWith(change).map((file) => JSON.stringify(file));
    const args = ['a.yml', 'b.yml', '--dcs=etcd3', '--advice=false', '--only=switchover'];
    const run = new ScenarioRun(args, { 'a.yml': a, 'b.yml': b }, test.onTestFinished, 'check');
    await run.expectExit(code);
    expect(run.program.output).toMatch(
      code === 1 ? /it fails for scope/ : /not tested: no-sandbox$/m,
    );
  });

  it('a switchover with a logical slot and a WAL archive passes without warnings', async (test) => {
    const parameters = {
      archive_mode: 'on',
      archive_command: 'cp %p /wal/%f',
      restore_command: 'cp /wal/%f %p',
    };
    const both = {
      ...WITH_SLOT,
      'postgresql.parameters': parameters,
      'postgresql.callbacks.on_role_change': '/bin/true',
    };
    const { warnings } = await check(test, { both }, 'switchover', 0, '--allow-commands');
    expect(warnings).toEqual([]);
  });

  it.for(['--sandbox', '--sandbox=false'])(
    'the check reports a failing callback and a failing archive_command when run with %s',
    async (flag, test) => {
      const parameters = { archive_mode: 'on', archive_command: 'false' };
      const both = { postgresql: { parameters, callbacks: { on_role_change: '/absent/move' } } };
      const { output } = await check(
        test,
        { both },
        'switchover',
        flag === '--sandbox' ? 2 : 1,
        '--allow-commands',
        flag,
      );
      expect(output).toMatch(/start .*\/absent\/move.*\[archive-error\]/s);
    },
  );

  it('an error that Patroni logs in every cycle is reported', async (test) => {
    const both = {
      [`${PG}.pg_hba`]: ['host all all all md5', 'host replication all 10.0.0.0/24 md5'],
      'bootstrap.dcs.slots.Bad-Name.type': 'physical',
    };
    const { warnings } = await check(test, { both }, 'postgres-crash', 1);
    expect(warnings).toMatchObject([{ id: 'logged-error' }]);
  });

  it('a node that rejoins only after its data is deleted fails the check', async (test) => {
    const both = {
      postgresql: {
        remove_data_directory_on_rewind_failure: true,
        basebackup: { checkpoint: 'fast' },
      },
    };
    const { output } = await check(test, { both }, 'partition', 1);
    expect(output).toMatch(
      /deleted the data directory of pg1.*pg_rewind: error.*^FAIL +partition .* rebuilt/ms,
    );
  });
});
