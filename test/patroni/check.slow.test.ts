// One short `lab patroni check`, and its refusals. A check cannot judge on a busy machine.

import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import { isUnknownSetting, schemaOf } from '../support/patroni-rules.ts';
import { patroniFile, ScenarioRun, startCheck } from '../support/patroni-scenario.ts';

it.runIf(isInstalled)(
  'the check runs one failure scenario on a production configuration, and lists the settings it cannot test',
  { timeout: LAB_MS_MAX, tags: 'ci-alone' },
  async () => {
    const parameters = {
      fsync: 'off',
      shared_preload_libraries: 'absent',
      max_connections: 77,
      shared_buffers: '200MB',
    };
    const dcs = { ttl: 120, loop_wait: 1, retry_timeout: 50 };
    const flags = ['--only', 'postgres-crash', '--nodes', '2', '--advice=false', '--dir=labs'];
    const file = patroniFile(dcs, { postgresql: { parameters } });
    const run = startCheck(file, [...flags, '--accept=machine']);
    const labs = () => readdirSync(join(run.dir, 'labs'));
    await expect.poll(labs, { timeout: 120_000 }).toHaveLength(1);
    await run.program.end(LAB_MS_MAX);
    expect(labs()).toEqual([]);
    const { output } = run.program;
    const [trial] = run.result.failures;
    expect(trial?.wasTooBusy, `the machine was too busy for a verdict:\n${output}`).toBe(false);
    await run.expectExit(0);
    expect(run.file('lab1.pg1.log')).toContain('initialized a new cluster');
    expect(output).toMatch(/^PASS +postgres-crash +none .* yes/m);
    expect(trial?.verdict).toMatchObject({ lost: [], primary: 'pg1' });
    for (const text of [output, run.file('json'), run.file('xml'), run.file('html')]) {
      expect(text).toContain('it would take too much');
      expect(text).toContain('fsync is off');
      expect(text).toContain('this PostgreSQL lacks absent');
      expect(text).toContain('PostgreSQL runs with 100');
    }
  },
);

it.runIf(isInstalled)('the check recognizes every setting of the installed Patroni', () => {
  const paths = schemaOf('patroni');
  expect(paths).toContain('postgresql.authentication.replication.username');
  expect(paths.filter(isUnknownSetting)).toEqual([]);
});

it.each([
  [{ connect_address: '127.0.0.1:5432' }, [], 1, 'no other machine can replicate'],
  [{ pre_promote: '/fence' }, [], 2, 'cannot verify that pre_promote succeeds'],
  [{ parameters: { trigger_file: '/a' } }, ['--fail-conditional'], 1, 'only if nothing creates'],
])(
  'check --run=false reports the risky setting %j without running PostgreSQL (flags: %j)',
  async (postgresql, flags, code, text) => {
    const all = [...flags, '--run=false', '--postgres-bin', '/absent'];
    const run = startCheck(patroniFile({}, { postgresql }), all);
    await run.expectExit(code);
    for (const result of [run.program.output, run.file('html')]) expect(result).toContain(text);
    expect(run.result.readings).toHaveLength(1);
    expect(run.file('xml')).toContain(
      code === 1 ? 'failures="1" errors="1"' : 'failures="0" errors="2"',
    );
  },
);

const UNCONFINED = ['--allow-commands', '--sandbox=false', '--postgres-bin', '/absent'];

const LOADABLE = `bootstrap:
  dcs:
    ttl: 20
postgresql:
  pg_hba:
  - host all all all trust
  - host replication all all trust
  authentication:
    replication: {username: copy, password: b}
`;

/** Reads the files without a lab, so the exit code is 2 unless they have a fault. */
function startReading(files: Record<string, string | Buffer>, args = Object.keys(files)) {
  return new ScenarioRun([...args, '--run=false'], files, onTestFinished, 'check');
}

it.runIf(isInstalled).each([
  ['a tab before a comment', LOADABLE.replace('20', '20\t# s'), 'ScannerError at line 3'],
  ['tabs in a rule', LOADABLE.replace('host all all', 'host\tall\tall'), 'ScannerError at line 6'],
  ['a comment in GBK', Buffer.from(`# \xbc\xaf\n${LOADABLE}`, 'latin1'), 'UnicodeDecodeError'],
  ['a password with !', LOADABLE.replace(': b}', ': !Secret1 }'), 'ConstructorError at line 9'],
])('the check fails a file that Patroni cannot load: %s', async (_, content, error) => {
  const run = startReading({ 'a.yml': content });
  await run.expectExit(1);
  expect(run.program.output).toMatch(new RegExp(`cannot load .*a.yml: .*${error}.*\\[unloadable]`));
  expect([run.program.output.includes('Secret1'), run.resultsWith('Secret1')]).toEqual([false, []]);
});

it.runIf(isInstalled)(
  'the check names the file of a directory that Patroni cannot load',
  async () => {
    const run = startReading({ 'a.yml': LOADABLE, 'b.yml': 'name: a\t# b' }, ['.']);
    await run.expectExit(1);
    expect(run.program.output).toMatch(/cannot load .*\/b.yml/);
  },
);

it.runIf(isInstalled)(
  'the check accepts a BOM and CRLF, and the output of show-config in UTF-16',
  async () => {
    const run = startReading({
      'a.yml': `\ufeff${LOADABLE.replace('20', '20 # a\tb').replaceAll('\n', '\r\n')}`,
      'live.yml': Buffer.from('\ufeffttl: 30\r\n', 'utf16le'),
    });
    await run.expectExit(2);
    expect(run.program.output).toContain('reading found no defect');
  },
);

it('check --allow-commands lists the configured shell commands and warns before it runs them', async () => {
  const parameters = { archive_mode: 'on', archive_command: 'cp %p /archive/%f' };
  const run = startCheck(patroniFile({}, { postgresql: { parameters } }), UNCONFINED);
  await run.expectExit(2);
  expect(run.program.output).toMatch(/overwrite your real WAL archive.*\n- .*: cp %p .*\nChecking/);
});

/** A file whose archive_command names a directory that has the file `name`. */
function withArchive(name: string, target = '/%f') {
  const dir = mkdtempSync(join(tmpdir(), 'archive-'));
  onTestFinished(() => rmSync(dir, { recursive: true }));
  writeFileSync(join(dir, name), 'real');
  const parameters = { archive_mode: 'on', archive_command: `cp %p ${dir}${target}` };
  return { dir, file: patroniFile({}, { postgresql: { parameters } }) };
}

const SEGMENT = '000000010000000000000001';

it.each([
  [SEGMENT, '/%f', /another cluster's WAL/],
  [`${SEGMENT}.gz`, '', /another cluster's WAL/],
  ['README', '/%f', /starting a lab/],
])(
  "the check refuses unsandboxed commands only if the archive has another cluster's WAL (archived file: %s)",
  async (name, target, text) => {
    const run = startCheck(withArchive(name, target).file, UNCONFINED);
    await run.expectExit(2);
    expect(run.program.output + run.program.log).toMatch(text);
  },
);

it.each([
  ['run', SEGMENT, /another cluster's WAL/],
  ['run', 'README', /\/absent/],
  ['', SEGMENT, /another cluster's WAL/],
  ['', 'README', /\/absent/],
])(
  "a new lab also refuses commands only if the archive has another cluster's WAL (%s, %s)",
  (verb, name, text) => {
    const { dir, file } = withArchive(name);
    const config = join(dir, 'patroni.yml');
    writeFileSync(config, file);
    const words = verb === 'run' ? [verb, 'switchover', `--out=${dir}/out`] : [`--dir=${dir}/lab`];
    const flags = [`--config=${config}`, '--allow-commands', '--postgres-bin=/absent'];
    const args = ['dist/etcd.js', 'lab', 'patroni', ...words, ...flags];
    expect(String(spawnSync(process.execPath, args).stderr)).toMatch(text);
  },
);

it("the check ignores another cluster's WAL in the archive if archive_mode is off", async () => {
  const file = withArchive(SEGMENT).file.replace('"on"', '"off"');
  const run = startCheck(file, UNCONFINED);
  await run.expectExit(2);
  expect(run.program.output).toContain('starting a lab');
});

it('check --allow-commands runs nothing if it cannot use the sandbox', async () => {
  const run = startCheck(withArchive('README').file, ['--allow-commands', '--tls']);
  await run.expectExit(2);
  expect(run.program.log).toMatch(/cannot use the sandbox: .* --allow-commands needs it/);
  expect(run.program.output).not.toContain('starting a lab');
});

it.each([
  [
    ['--only', 'patroni-hang,node-crash,fire'],
    {},
    /unknown scenario "fire"; expected one of switchover/,
  ],
  [['--sites', 'a=pg1,etcd1/b=pg1'], {}, /pg1 must be in exactly one site/],
  [['--wal', '1TB'], {}, /--wal must be 0 or a size/],
  [['--max-downtime', 'long'], {}, /--max-downtime must be a duration/],
  [['--patroni', './none'], {}, /none|not installed/],
  [[], { tags: { nofailover: true } }, /forbid a promotion/],
])(
  'the check exits with 2 and reports an error for invalid input (flags: %j, settings: %j)',
  async (flags, local, error) => {
    const run = startCheck(patroniFile({}, local), flags);
    await run.expectExit(2);
    expect(run.program.log).toMatch(error);
    expect(run.file('xml')).toMatch(/<testsuites [^>]*errors="[1-9]/);
  },
);
