// How the Patroni lab starts: after an interruption, with edited or merged files, and without root.
import { execFileSync } from 'node:child_process';
import {
  appendFileSync,
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, vi } from 'vitest';
import {
  ask,
  eventually,
  isInstalled,
  LAB_MS_MAX,
  labDir,
  launch,
  pidsOf,
  sql,
  start,
  untilNothingIsLeft,
  useLab,
} from '../support/patroni-lab.ts';

useLab();

const SMALL = ['--nodes', '2', '--members', '1'];
const NOBODY = 65_534;

/** Lets PostgreSQL's user, whoever that is, write next to the lab. */
function openParent(): string {
  chmodSync(labDir(), 0o777);
  return labDir();
}

describe.runIf(isInstalled)('the Patroni lab', { timeout: LAB_MS_MAX }, () => {
  it.each(['initdb', 'pg_basebackup'])(
    'starts successfully after Ctrl-C interrupted its previous start during %s',
    async (program) => {
      const first = launch(SMALL);
      const pattern = new RegExp(`/${program} `);
      await vi.waitUntil(() => pidsOf(pattern).length > 0, { timeout: LAB_MS_MAX, interval: 10 });
      first.child.kill('SIGINT');
      expect(await first.exitCode).toBe(0);
      await untilNothingIsLeft();

      await start(...SMALL);
      await sql('create table t ()');
      expect(await sql("select count(*) from pg_stat_replication where state = 'streaming'")).toBe(
        '1',
      );
    },
  );

  it('runs commands from standard input when Patroni uses log.dir and TLS on its REST API', async () => {
    await start(...SMALL, '--tls');
    await ask('stop');
    const tls = join(labDir(), 'tls');
    for (const node of ['pg1', 'pg2']) {
      const file = join(labDir(), `${node}.yml`);
      const restapi = `restapi:
  certfile: ${tls}/patroni.crt
  keyfile: ${tls}/patroni.key
  cafile: ${tls}/ca.crt
  verify_client: required
`;
      writeFileSync(file, readFileSync(file, 'utf8').replace('restapi:\n', restapi));
      appendFileSync(file, `log: {dir: ${join(labDir(), node)}}\n`);
    }
    const lab = launch(['--failsafe']);
    lab.child.stdin?.end('# a comment\nswitchover\npartition\nverdict\n');
    expect(await lab.exitCode).toBe(1);
    expect(lab.output()).toMatch(/lab> switchover.* pg\d +promoted self.*All replicas follow/s);
    expect(lab.output()).toContain('no TLS for REST in pg1.yml');
    expect(lab.output()).not.toContain('lab> verdict');
  });

  it.each([false, true])(
    "applies a user's configuration, and runs its shell commands only if allowed (--allow-commands=%s)",
    async (isAllowed) => {
      const [dir, config, ran] = ['lab', 'patroni.yml', 'ran'].map((name) =>
        join(openParent(), name),
      );
      writeFileSync(
        `${config}`,
        `scope: production
bootstrap:
  dcs: {ttl: 33, postgresql: {parameters: {work_mem: 7MB, archive_mode: on}}}
postgresql:
  data_dir: ${labDir()}/production
  parameters: {archive_command: 'touch ${ran}-archive'}
  callbacks: {on_start: 'sh -c "touch ${ran}-callback"'}
`,
      );
      const flags = [...SMALL, `--dir=${dir}`, `--config=${config}`];
      const lab = launch([...flags, `--allow-commands=${isAllowed}`]);
      await lab.printed(/^Replaced .*scope.*data_dir.*^Commands/ms);
      const env = { ...process.env, PGSERVICEFILE: `${dir}/pg_service.conf` };
      const psql = (text: string) =>
        String(execFileSync('psql', ['service=lab', '-Atc', text], { env }));
      expect(psql('show work_mem')).toBe('7MB\n');
      psql('select pg_switch_wal()');
      await expect.poll(() => psql('select archived_count > 0 from pg_stat_archiver')).toBe('t\n');
      const hasRun = () => [existsSync(`${ran}-archive`), existsSync(`${ran}-callback`)];
      await expect.poll(hasRun).toEqual([isAllowed, isAllowed]);
      expect(existsSync(join(labDir(), 'production'))).toBe(false);

      const other = launch([...flags, `--allow-commands=${!isAllowed}`]);
      await other.printed(/this lab uses another --config/);
    },
  );

  it('runs the programs of --patroni and --postgres-bin', async () => {
    const [dir, bin] = [join(openParent(), 'lab'), join(labDir(), 'my programs')];
    const postgres = String(execFileSync('pg_config', ['--bindir'])).trim();
    mkdirSync(bin);
    for (const name of [...readdirSync(postgres), 'patroni', 'patronictl']) {
      const real = name.startsWith('patroni') ? name : join(postgres, name);
      const mark = `[ "$1" = --version ] || touch ${labDir()}/ran-${name}`;
      const script = `#!/bin/sh\n${mark}\nexec ${real} "$@"\n`;
      writeFileSync(join(bin, name), script, { mode: 0o755 });
    }
    const programs = ['--patroni', './my programs/patroni', '--postgres-bin', 'my programs'];
    await launch([...SMALL, '--dir', dir, ...programs], { cwd: labDir() }).printed(/^Commands/m);
    const ran = ['patroni', 'patronictl', 'postgres', 'pg_basebackup'].map((name) => `ran-${name}`);
    expect(readdirSync(labDir())).toEqual(expect.arrayContaining(ran));
  });

  it('refuses to set a PostgreSQL parameter that is unknown, overridden or needs a restart', async () => {
    await start(...SMALL);
    const set = (setting: string) => ask('set', `postgresql.parameters.${setting}`);
    await expect(set('synchronus_commit=off')).rejects.toThrow('no such parameter');
    await expect(set('shared_buffers=64MB')).rejects.toThrow('it needs a restart');
    await expect(set('unix_socket_directories=x')).rejects.toThrow('pg1.yml overrides it');
    await set('work_mem=7MB');
    await eventually(() => sql('show work_mem')).toBe('7MB');
  });

  it('prints which node is down and why while it waits for the cluster to start', async () => {
    await start(...SMALL);
    await ask('stop');
    const file = join(labDir(), 'pg2.yml');
    const broken = '  parameters:\n    shared_preload_libraries: absent\n';
    writeFileSync(file, readFileSync(file, 'utf8').replace('  parameters:\n', broken));
    await launch([]).printed(/^Waiting for .*pg2 is down.*absent/m);
  });

  it('starts again from its directory, even with a delayed replica', async () => {
    const old = launch(['--nodes', '2']);
    await old.printed(/^Commands/m);
    await sql("create table t as select 'kept' as word");
    await ask('stop');
    await old.exitCode;
    const file = join(labDir(), 'pg2.yml');
    const delayed = '  recovery_conf: {recovery_min_apply_delay: 1h}\n  parameters:\n';
    writeFileSync(file, readFileSync(file, 'utf8').replace('  parameters:\n', delayed));
    appendFileSync(file, 'tags: {nofailover: true}\n');

    await start();
    expect(await sql('select word from t')).toBe('kept');
    expect(await ask('partition', 'pg2', 'for', '1s')).toContain('All replicas follow pg1');
  });

  it('can run as two concurrent instances, including one without root', async () => {
    const user = process.getuid?.() === 0 ? { uid: NOBODY, gid: NOBODY } : {};
    const labs = [{}, user].map((account, i) => {
      const home = join(openParent(), `home${i}`);
      mkdirSync(home);
      chmodSync(home, 0o777);
      const env = { ...process.env, HOME: home };
      const lab = launch([...SMALL, '--dir', join(home, 'lab')], { ...account, env, cwd: home });
      lab.child.stdin?.end('freeze-postgres replica for 1s\npartition for 1s\n');
      return lab;
    });
    for (const lab of labs) await lab.printed(/lab> partition.*All replicas follow.*End of input/s);
  });
});
