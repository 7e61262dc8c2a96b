import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { parse } from 'yaml';
import { writeFiles } from './files.ts';
import type { LabOptions } from './options.ts';
import { describeChanges, UserConfig } from './user-config.ts';

// Whatever must not reach the lab contains "prod".
const PRODUCTION = `
scope: prod
namespace: /prod/
name: prod-1
log: {dir: /var/log/prod, level: WARNING}
restapi: {listen: 'prod:8008', certfile: /prod.crt, authentication: {password: prod}}
etcd3: {hosts: 'prod:2379', password: prod}
consul: {url: 'http://prod'}
watchdog: {mode: required, device: /dev/prod}
newer_section: {host: prod}
tags: {noloadbalance: true, replicatefrom: prod-2}
bootstrap:
  method: backrest
  backrest: {command: /prod/run-restore}
  post_bootstrap: /prod/run-init
  users: {admin: {password: prod}}
  initdb: [data-checksums, {encoding: UTF8}, {waldir: /prod}]
  dcs:
    ttl: 45
    synchronous_mode: quorum
    standby_cluster: {host: prod}
    postgresql:
      callbacks: {on_start: /prod/run-start}
      recovery_conf: {restore_command: /prod/run-fetch}
      parameters:
        synchronous_commit: 'off'
        wal_log_hints: on
        password_encryption: md5
        archive_command: /prod/run-archive
postgresql:
  listen: prod:5432
  data_dir: /prod
  authentication: {superuser: {password: prod}}
  pg_hba: [host all all prod md5]
  pre_promote: /prod/run-fence
  create_replica_methods: [wal_g]
  wal_g: {command: /prod/run-wal-g}
  basebackup: [{max-rate: 100M}, {waldir: /prod}]
  parameters:
    work_mem: 8MB
    pg_stat_statements.max: 100
    SSL_Cert_File: /prod.crt
    log_directory: /prod
    cron.host: prod
    bg_mon.listen_address: prod
    pgsodium.getkey_script: /prod/run-key
    Archive_Cleanup_Command: /prod/run-cleanup
    "work_mem = 1MB\\ninclude": /prod
`;

let dir: string;
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), 'etcd-lab-config-'));
});
afterEach(() => rmSync(dir, { recursive: true }));

function merge(text: string, options: Omit<LabOptions, 'dir'> = {}) {
  writeFileSync(join(dir, 'patroni.yml'), text);
  const config = new UserConfig({ config: join(dir, 'patroni.yml'), ...options });
  const plan = { folder: '/lab', nodes: 2, members: 3, firstPort: 12_300, isTls: false };
  const rest = { dcs: 'etcd3', binDir: '/bin', password: '0' } as const;
  writeFiles({ ...plan, ...rest }, dir, (file, node) => config.mergeOver(file, node));
  const read = (node: string): string => readFileSync(join(dir, `${node}.yml`), 'utf8');
  const settingsOf = (node: string) => parse(read(node), { version: '1.1' });
  return { read, settingsOf, report: describeChanges(config.changes) };
}

it('the lab keeps the settings of a production Patroni file, except its addresses, paths and commands', () => {
  const { read, settingsOf, report } = merge(PRODUCTION);
  const settings = settingsOf('pg2');
  expect(JSON.stringify(settings)).not.toContain('prod');
  expect(settings).toMatchObject({
    name: 'pg2',
    watchdog: { mode: 'required', driver: 'testing', device: '/lab/pg2/watchdog' },
    tags: { noloadbalance: true },
    bootstrap: {
      initdb: ['data-checksums', { encoding: 'UTF8' }],
      dcs: { ttl: 45, loop_wait: 10, synchronous_mode: 'quorum' },
    },
    postgresql: {
      data_dir: '/lab/pg2/data',
      basebackup: [{ 'max-rate': '100M' }],
      parameters: { work_mem: '8MB', 'pg_stat_statements.max': 100, unix_socket_directories: '' },
    },
  });
  expect(settings.bootstrap.dcs.postgresql.parameters).toEqual({
    synchronous_commit: 'off',
    wal_log_hints: true,
    archive_command: 'true',
  });
  expect(read('pg2')).toContain('# The leader renews its key');
  expect(report).toMatch(/^Replaced .*: scope, .*postgresql\.authentication/m);
  expect(report).toMatch(/^Left out .*--allow-commands.*postgresql\.pre_promote/m);
  expect(report).toMatch(/^Replaced .*: watchdog\.device$/m);
  expect(report).toMatch(/^Default .*: bootstrap\.dcs\.loop_wait/m);
  expect(report).not.toContain('prod');
});

it("missing or misspelt settings in a user's file get Patroni's defaults, not the lab's", () => {
  const { settingsOf, report } = merge('bootstrap: {dcs: {tll: 20, failsafe_mode: treu}}');
  expect(settingsOf('pg1').bootstrap.dcs).toMatchObject({
    ...{ ttl: 30, loop_wait: 10, retry_timeout: 10, failsafe_mode: false },
    postgresql: { use_pg_rewind: false, use_slots: true },
  });
  expect(report).toMatch(/^Left out .misspelt.*dcs\.tll, .*dcs\.failsafe_mode$/m);
  expect(settingsOf('pg1').watchdog).toEqual({ mode: 'off' });
  expect(report).toMatch(/^Added .*checksums.*initdb$.*^Added .*: watchdog$/ms);
});

it("the lab keeps a Patroni file's shell commands if they are allowed, but drops its addresses", () => {
  const text = JSON.stringify(merge(PRODUCTION, { allowCommands: true }).settingsOf('pg1'));
  expect(text.match(/\/prod\/run-/g)).toHaveLength(9);
  expect(text.replaceAll('/prod/run-', '')).not.toContain('prod');
});

it('settings apply in the order: configuration file, overrides, node overrides, flags', () => {
  const { settingsOf } = merge(PRODUCTION, {
    overrides: { bootstrap: { dcs: { ttl: 25, failsafe_mode: false } } },
    nodeOverrides: { pg2: { tags: { nofailover: true } } },
    failsafe: true,
    sync: true,
  });
  const dcs = { ttl: 25, failsafe_mode: true, synchronous_mode: 'quorum' };
  expect(settingsOf('pg1').bootstrap.dcs).toMatchObject(dcs);
  expect(settingsOf('pg1').tags).toEqual({ noloadbalance: true });
  expect(settingsOf('pg2').tags).toEqual({ noloadbalance: true, nofailover: true });
});

it.each([
  ['postgresql: [1', /cannot read .*patroni\.yml: .*line 1/],
  ['- a', 'expected a mapping'],
  ['ttl: 30\npostgresql: {}', 'dynamic settings go under bootstrap.dcs'],
  ['bootstrap: {dcs: 5}', 'bootstrap.dcs must be a mapping'],
])('the lab refuses the invalid user configuration %j', (text, message) => {
  expect(() => merge(text)).toThrow(message);
});
