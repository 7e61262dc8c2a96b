// etcdctl's extensions and deliberate differences. test/compat compares the rest with etcd's.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { runCommand } from '../../../test/support/command.ts';
import { startCluster, startEtcd } from '../../../test/support/kit.ts';
import { must } from '../../base/assert.ts';
import { bytesFromKey, type Key, type LeaseId } from '../../base/types.ts';
import type { EtcdCluster } from '../../index.ts';
import { execute } from '../commands/command-line.ts';
import { entriesOf } from './folders.ts';
import { etcdctl } from './program.ts';
import { isCommon, root } from './root.ts';

let cluster: EtcdCluster;
let endpoint: string;
let dir: string;
/** The destination of make-mirror. */
let other: EtcdCluster;

const WAIT = { timeout: 20_000, interval: 50 };

beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'etcdctl-'));
  cluster = await startCluster(1, { memory: true });
  other = await startCluster(1, { memory: true });
  endpoint = must(cluster.clientUrls[0], 'a URL');
  for (const words of [
    ['put', 'app/db/host', 'one'],
    ['put', 'app/db/port', '5432'],
    ['put', 'app/name', 'first'],
    ['put', 'appendix', 'x'],
    ['put', 'app/name', 'second\nline'],
    ['del', 'app/db/port'],
  ]) {
    expect((await run(...words)).code).toBe(0);
  }
});

afterAll(async () => {
  await Promise.all([cluster?.close(), other?.close()]);
  await rm(dir, { recursive: true, force: true });
});

async function run(...words: readonly string[]) {
  const isTold = words.some((word) => word.startsWith('--endpoints')) || words[0] === '__complete';
  const args = isTold ? words : [...words, `--endpoints=${endpoint}`];
  const { code, stdout: out, stderr: err } = await runCommand(etcdctl, args);
  return { code, out, err };
}

it.each([
  ['ls', '<\xc3\xa9\nb\xfe\nb\xff\n'],
  ['ls -w json', '["\\u003c\xc3\xa9","b\\udcfe","b\\udcff"]\n'],
  ['diff 1 0 b', 'b\xfe\n+b\xfe\nb\xff\n+b\xff\n'],
  ['lease timetolive 7 --keys', 'attached keys([b\xfe b\xff])\n'],
  ['role get r', 'KV Read:\n\tb\xfe\n\tb\xff\n'],
])('%s prints distinct output for distinct non-UTF-8 keys', async (command, expected) => {
  await using etcd = await startEtcd({ memory: true, seed: { '<é': '' } });
  const { rpc } = etcd.client;
  const lease = 7n as LeaseId;
  await rpc.leaseGrant({ id: lease, ttl: 600 });
  await rpc.roleAdd({ name: 'r' });
  for (const key of ['b\xfe', 'b\xff'] as Key[]) {
    await rpc.put({ key, value: bytesFromKey(key), lease });
    await rpc.roleGrantPermission({ name: 'r', perm: { permType: 0, key, rangeEnd: '' as Key } });
  }
  let printed = '';
  const out = (part: string | Uint8Array): void => {
    printed += Buffer.from(part).toString('latin1');
  };
  const words = [...command.split(' '), `--endpoints=${etcd.clientUrls[0]}`];
  expect(await execute(etcdctl, words, { out, err: out })).toBe(0);
  expect(printed).toContain(expected);
});

describe('keys in a slash-separated hierarchy', () => {
  it('are listed a level at a time', async () => {
    expect((await run('ls')).out).toBe('app/\nappendix\n');
    expect((await run('ls', 'app/')).out).toBe('app/db/\napp/name\n');
    expect((await run('ls', 'app/', '-w', 'json')).out).toBe('["app/db/","app/name"]\n');
  });

  it('are listed at one revision, however many pages they take', async () => {
    const seed = Object.fromEntries(Array.from({ length: 500 }, (_, i) => [`k${i}`, '']));
    await using etcd = await startEtcd({ seed });
    const names: string[] = [];
    for await (const name of entriesOf(etcd.client, '')) {
      if (names.push(name) === 1) await etcd.client.put('later', '');
    }
    expect(names).toEqual(Object.keys(seed).sort());
  });

  it('are offered as shell completions, without a trailing space', async () => {
    const proposed = await run('__complete', `--endpoints=${endpoint}`, 'get', 'app');
    expect(proposed.out).toBe('app/\nappendix\n:6\n');
    const nobody = await run('__complete', '--endpoints=127.0.0.1:1', 'get', 'app');
    expect(nobody).toMatchObject({ code: 0, out: ':6\n' });
  });
});

describe('history and diff', () => {
  it('history lists every change of a key', async () => {
    expect((await run('history', 'app/name')).out).toBe('4 PUT\nfirst\n6 PUT\nsecond\nline\n');
    expect((await run('history', 'app/db/port')).out).toBe('3 PUT\n5432\n7 DELETE\n\n');
    expect((await run('history', 'nothing')).out).toBe('');
  });

  it('diff compares two revisions', async () => {
    expect((await run('diff', '4', '7')).out).toBe(
      'app/db/port\n-5432\napp/name\n-first\n+second\n+line\nappendix\n+x\n',
    );
    expect((await run('diff', '4', '7', 'appendix')).out).toBe('appendix\n+x\n');
    expect((await run('diff', 'x', '7')).code).toBe(128);
  });
});

it('endpoint status prints the Raft term once, as etcd 3.7.5 does', async () => {
  const { out } = await run('endpoint', 'status', '-w', 'fields');
  expect(out.match(/"RaftTerm"/g)).toHaveLength(1);
});

it('lock stops its child command and exits with code 1 when the lock is lost', async () => {
  const started = join(dir, 'started');
  const script = "fs.writeFileSync(process.argv[1], ''); setTimeout(() => {}, 60_000)";
  const command = ['--', process.execPath, '-e', script, started];
  const holding = run('lock', `--endpoints=${endpoint}`, 'lost', ...command);
  await expect.poll(() => readdir(dir)).toContain('started');
  await rm(started);
  await run('del', '--prefix', 'lost/');
  expect(await holding).toMatchObject({ code: 1, err: 'Error: session expired\n' });
});
it('lock --ttl=0 warns and uses the default session TTL', async () => {
  const { code, err } = await run('lock', 'brief', '--ttl=0', 'true');
  expect(JSON.parse(err)).toMatchObject({ level: 'warn', 'current-session-ttl': 60 });
  expect(code).toBe(0);
});

it.each(['json', 'yaml'])('a %s export can be imported', async (format) => {
  const bytes = Uint8Array.of(0xff, 0);
  const file = join(dir, `keys.${format}`);
  const { out } = await run('export', 'app', '--format', format);
  expect(out).toContain('"app/name": "second\\nline"');
  const more = `"bytes": {"base64": "${Buffer.from(bytes).toString('base64')}"}`;
  const edited = format === 'json' ? out.replace('\n}', `,\n${more}}`) : `${out}${more}\n`;
  await writeFile(file, edited.replaceAll('app/', 'copy/'));
  expect(await run('import', file)).toMatchObject({ code: 0, out: 'imported 4 keys\n' });
  expect((await run('get', 'copy/name')).out).toBe('copy/name\nsecond\nline\n');
  expect((await run('get', 'bytes', '--hex', '--print-value-only')).out).toBe('\\xff\\x00\n');
  await writeFile(file, '{"a": 1}');
  expect(await run('import', file)).toMatchObject({ code: 3, out: '' });
  expect((await run('del', 'copy/', '--prefix')).out).toBe('2\n');
});

describe("unlike in etcd's etcdctl,", () => {
  it('make-mirror --rev keeps the key names', async () => {
    const target = must(other.clientUrls[0], 'a URL');
    const mirror = run('make-mirror', target, '--prefix=mirrored/', '--rev=1');
    await run('put', 'mirrored/a', '1');
    await vi.waitFor(async () => {
      const { out } = await run('get', 'mirrored/a', `--endpoints=${target}`);
      expect(out).toBe('mirrored/a\n1\n');
    }, WAIT);
    // It ends with a cluster that is gone.
    await other.close();
    await run('put', 'mirrored/b', '2');
    expect((await mirror).code).toBe(1);
  });

  it('every short command times out if no server responds', async () => {
    for (const command of ['user list', 'lease list', 'role get r']) {
      const limits = ['--endpoints=127.0.0.1:1', '--command-timeout=100ms'];
      const { code, err } = await run(...command.split(' '), ...limits);
      expect(code).toBeGreaterThan(0);
      expect(err).toMatch(/Error: context deadline exceeded\n$/);
    }
  });

  it('a snapshot that fails leaves no file', async () => {
    const limits = ['--endpoints=127.0.0.1:1', '--command-timeout=100ms'];
    const failed = await run('snapshot', 'save', join(dir, 'failed.db'), ...limits);
    expect(failed.code).toBe(5);
    expect((await run('snapshot', 'save', join(dir, 'saved.db'))).code).toBe(0);
    const names = (await readdir(dir)).filter((name) => name.includes('.db'));
    expect(names).toEqual(['saved.db']);
  });

  it('ETCDCTL_API causes no warning about an unrecognized variable', async () => {
    process.env['ETCDCTL_API'] = '3';
    process.env['ETCDCTL_NOPE'] = '1';
    try {
      const { err } = await run('get', 'appendix');
      expect(err).toContain('ETCDCTL_NOPE');
      expect(err).not.toContain('ETCDCTL_API');
    } finally {
      delete process.env['ETCDCTL_API'];
      delete process.env['ETCDCTL_NOPE'];
    }
  });

  it('the help lists every command', async () => {
    const { out } = await run('--help');
    const names = must(etcdctl.commands, 'commands').map(({ use }) => use.split(' ')[0]);
    expect(names.filter((name) => !out.includes(`\n  ${name} `))).toEqual([]);
  });

  it('ls refuses a second prefix and an empty separator', async () => {
    expect((await run('ls', 'a', 'b')).err).toBe('Error: ls takes at most one prefix\n');
    expect((await run('ls', '--separator=')).err).toBe('Error: --separator must not be empty\n');
  });

  it('the man page is generated from the same commands as the help', async () => {
    const { out } = await run('manual');
    expect(out).toMatch(/^\.TH ETCDCTL 1 /);
    expect(out).toContain('\n\\fB\\-\\-limit\\fR \\fIint\\fR\nMaximum number of results\n');
  });
});

it('common commands behave the same when the other commands are not loaded', async () => {
  const others = ['', 'ge a', 'd a', 'help get', '--user get txn', '-- get', '__complete get'];
  expect(others.filter((line) => isCommon(line.split(' ')))).toEqual([]);
  for (const line of ['get -h', '-h put', 'del --no', 'endpoint', 'endpoint x', '-w json get a']) {
    const args = [...line.split(' '), `--endpoints=${endpoint}`];
    expect(isCommon(args), line).toBe(true);
    expect(await runCommand(root, args)).toEqual(await runCommand(etcdctl, args));
  }
});

it('make-mirror copies more data than fits in one request, and reads only keys under --prefix', async () => {
  const value = 'v'.repeat(100_000);
  const seed = Object.fromEntries(Array.from({ length: 30 }, (_, i) => [`big/${i}`, value]));
  await using source = await startEtcd({ seed });
  await using target = await startEtcd();
  const urls = [String(target.clientUrls[0]), `--endpoints=${source.clientUrls[0]}`];
  const mirror = run('make-mirror', ...urls, '--prefix=big/');
  await source.waitForCall({ method: 'watch', timeout: '20s' });
  expect(await target.dump()).toEqual(seed);
  const ranges = await source.calls({ method: 'range' });
  expect(ranges.flatMap(({ keys }) => keys).filter((key) => !key.startsWith('big/'))).toEqual([]);
  await target.close();
  await source.client.put('big/last', '');
  expect((await mirror).code).toBe(1);
}, 60_000);

describe('make-mirror and keys with a lease:', () => {
  const KEYS = { lock: 'me', plain: 'v', session: 's' };
  const urlOf = (etcd: { clientUrls: readonly string[] }) => String(etcd.clientUrls[0]);

  it.each([[[]], [['--rev=4']]])(
    'they expire once it has stopped (flags: %j)',
    async (flags) => {
      await using source = await startEtcd();
      await using target = await startEtcd({ time: 'manual' });
      await source.client.put('lock', 'me', { lease: await source.client.lease(10) });
      await source.client.put('early', 'v');
      const args = [
        'dist/etcdctl.js',
        'make-mirror',
        urlOf(target),
        `--endpoints=${urlOf(source)}`,
      ];
      const mirror = spawn(process.execPath, [...args, ...flags], { stdio: 'ignore' });
      onTestFinished(() => void mirror.kill());
      await source.waitForCall({ method: 'watch', timeout: '20s' });
      await source.client.put('session', 's', { lease: await source.client.lease(600) });
      await source.client.put('plain', 'v');
      // A start at a later revision takes over only those earlier keys that would expire.
      const early = flags.length === 0 ? { early: 'v' } : {};
      await expect.poll(() => target.dump(), WAIT).toEqual({ ...KEYS, ...early });
      mirror.kill();
      await once(mirror, 'exit');
      await target.advance('55s');
      expect(await target.dump()).toEqual({ ...KEYS, ...early });
      await target.advance('10s');
      expect(await target.dump()).toEqual({ plain: 'v', session: 's', ...early });
      await target.advance('10m');
      expect(await target.dump()).toEqual({ plain: 'v', ...early });
    },
    60_000,
  );

  it('it renews their lease at the destination, and fails if that is lost', async () => {
    await using source = await startEtcd();
    await using target = await startEtcd();
    await source.client.put('lock', 'me', { lease: await source.client.lease(10) });
    const mirror = run('make-mirror', urlOf(target), `--endpoints=${urlOf(source)}`);
    await source.waitForCall({ method: 'watch', timeout: '20s' });
    await target.expireLeases({ key: 'lock' });
    expect(await mirror).toMatchObject({
      code: 1,
      err: expect.stringContaining('the destination may have lost the keys of a lease'),
    });
  }, 60_000);
});
