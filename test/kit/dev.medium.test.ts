// `etcd-node dev`: one command, no files. Expects a fresh build.
import { mkdir, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { PACKAGE_VERSION } from '../../src/base/version.ts';
import { connect } from '../../src/client/client.ts';
import { IS_POSIX } from '../support/posix.ts';
import { Program } from '../support/program.ts';

const ETCD = [process.execPath, '--no-warnings', resolve('dist/etcd.js')];

let folder: string;
const programs: Program[] = [];

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), 'etcd-dev-'));
});
afterEach(async () => {
  for (const program of programs.splice(0)) await program.close();
  await rm(folder, { recursive: true, force: true });
});

function start(command: readonly string[]): Program {
  const program = new Program(command, { cwd: folder });
  programs.push(program);
  return program;
}

async function ready(...args: readonly string[]): Promise<{ program: Program; url: string }> {
  const program = start([...ETCD, 'dev', ...args]);
  await program.saw('/ui/\n');
  const [, url = ''] = /export ETCDCTL_ENDPOINTS=(\S+)\n/.exec(program.output) ?? [];
  return { program, url };
}

it('etcd-node dev starts in memory, seeded from a file, and prints changes', async ({ skip }) => {
  skip(!IS_POSIX);
  await writeFile(join(folder, 'keys.json'), '{"greeting":"hello"}');
  const { program, url } = await ready('--port=0', 'keys.json');
  const client = connect(url);
  expect(await client.get('greeting')).toBe('hello');
  await client.put('a\x1b[31m', 'b');
  await program.saw('put a·[31m b\n');
  await client.delete('greeting');
  await program.saw('delete greeting\n');
  await client.close();
  expect(await program.stop('SIGINT')).toEqual({ code: 0, signal: null });
  expect([program.log, await readdir(folder)]).toEqual(['', ['keys.json']]);
});

it('etcd-node dev prints the name and version of the package at startup', async () => {
  const { program } = await ready('--port=0');
  expect(program.output).toContain(`  etcd-node ${PACKAGE_VERSION}, data in memory.`);
});

it('etcd-node dev accepts --seed and server flags', async () => {
  await writeFile(join(folder, 'keys.json'), '{"a":"1"}');
  const { url } = await ready('--port=0', '--seed', 'keys.json', '--max-request-bytes', '100');
  await using client = connect(url);
  expect(await client.get('a')).toBe('1');
  await expect(client.put('a', 'x'.repeat(200))).rejects.toThrow('request is too large');
});

it('etcd-node dev warns of settings without effect by their flag names, not their library option names', async () => {
  await mkdir(join(folder, 'default.etcd'));
  const flags = ['--port=0', '--enable-pprof', '--log-rotation-config-json={}'];
  const program = start([process.execPath, resolve('dist/etcd.js'), 'dev', ...flags]);
  await program.saw('/ui/\n');
  await program.stop('SIGTERM');
  expect(program.log.match(/(?<=Warning: ).*/g)).toEqual([
    '--enable-pprof has no effect in etcd-node',
    '--log-rotation-config-json has no effect without --enable-log-rotation',
  ]);
});

it('etcd-node dev keeps its data on disk with --data-dir, and still behaves as etcd 3.7', async () => {
  const { url } = await ready('--port=0', '--data-dir=data');
  expect(await readdir(join(folder, 'data'))).toContain('member');
  // Only this server has kept the field `error` of older gateways.
  const refusal = await fetch(`${url}/v3/kv/put`, { method: 'POST', body: '{}' });
  expect(await refusal.json()).toEqual({ code: 3, message: 'etcdserver: key is not provided' });
});

it('etcd-node dev prints nothing on SIGTERM', async ({ skip }) => {
  skip(!IS_POSIX);
  const { program } = await ready('--port=0');
  expect(await program.stop('SIGTERM')).toEqual({ code: 0, signal: null });
  expect(program.output + program.log).toMatch(/\/ui\/\n\n$/);
});

it('etcd-node dev fails if the --port is in use, and finds a free port without that flag', async () => {
  const { program, url } = await ready('--port=0');
  const { port } = new URL(url);
  const second = start([...ETCD, 'dev', `--port=${port}`]);
  expect((await second.end()).code).toBe(1);
  expect(second.log).toBe(`Error: listen tcp 127.0.0.1:${port}: bind: address already in use\n`);
  // Whether etcd's own port is free is not known here.
  const third = await ready();
  expect(third.url).not.toBe(url);
  for (const each of [program, third.program]) await each.stop();
});

it('etcd-node dev prints its usage and exits with 2 for invalid arguments', async () => {
  for (const wrong of [['--port=x'], ['a', 'b'], ['--seed=a', 'b'], ['--no-such-flag']]) {
    const program = start([...ETCD, 'dev', ...wrong]);
    expect((await program.end()).code).toBe(2);
    expect(program.log).toMatch(/^Error: /);
  }
  const program = start([...ETCD, 'dev', '--help']);
  expect((await program.end()).code).toBe(0);
});

it('etcd-node dev rejects cross-origin requests', async () => {
  const { url } = await ready('--port=0');
  const { host } = new URL(url);
  const ask = (path: string, headers: Record<string, string>) =>
    new Promise<string>((resolve, reject) => {
      const upgrade = { connection: 'upgrade', upgrade: 'websocket' };
      const key = {
        'sec-websocket-version': '13',
        'sec-websocket-key': 'AAAAAAAAAAAAAAAAAAAAAA==',
      };
      const all = path === '/v3/watch' ? { ...headers, ...upgrade, ...key } : headers;
      const asked = request(`${url}${path}`, { headers: all });
      asked.on('response', (response) => {
        const { location = '', 'access-control-allow-origin': cors = '' } = response.headers;
        resolve(`${response.statusCode} ${location}${cors}`.trim());
        response.resume();
      });
      asked.on('upgrade', (_, socket) => resolve(`upgraded ${socket.destroy().destroyed}`));
      asked.on('error', reject).end();
    });
  const browser = { 'user-agent': 'Mozilla/5.0' };
  const own = { ...browser, origin: `http://${host}` };
  const other = { ...browser, origin: 'http://example.org' };
  expect(await ask('/ui', {})).toBe('307 ./ui/');
  expect(await ask('/ui/', {})).toBe('200');
  expect(await ask('/ui/', { ...browser, host: 'example.org' })).toBe('403');
  expect(await ask('/version', own)).toBe(`200 ${own.origin}`);
  expect(await ask('/version', other)).toBe('403');
  expect(await ask('/v3/watch', own)).toBe('upgraded true');
  expect(await ask('/v3/watch', other)).toBe('403');
});

it('etcd-node dev shortens a long list of changes to "and N more", and redirects / to the web UI', async () => {
  const keys = Array.from({ length: 50 }, (_, i) => [`k${i}`, 'v']);
  await writeFile(join(folder, 'keys.json'), JSON.stringify(Object.fromEntries(keys)));
  const { program, url } = await ready('--port=0', 'keys.json');
  await using client = connect(url);
  await client.delete({ prefix: 'k' });
  await program.saw('and 30 more');
  expect((await fetch(url)).url).toBe(`${url}/ui/`);
});

it.each([
  [['dev', '--prot=1'], '--port'],
  [['--data_dri=x'], '--data-dir'],
  [['--join=x'], '--ext-join'],
  [['--nothing-like-it'], undefined],
])(
  'etcd-node suggests a replacement for an unknown flag only if a similar one exists (arguments: %j)',
  async (args, flag) => {
    const program = start([...ETCD, ...args]);
    expect(await program.end()).toMatchObject({ code: 2 });
    expect(/Did you mean (.*)\?/.exec(program.log)?.[1]).toBe(flag);
  },
);

it('a member starts on Unix sockets whose names look like out-of-range port numbers', async ({
  skip,
}) => {
  skip(!IS_POSIX);
  const [client, peer] = ['unix://host:2100310492', 'unix://host:2100410492'];
  const program = start([
    ...[...ETCD, '--log-outputs=stdout', `--initial-cluster=default=${peer}`],
    ...[`--listen-client-urls=${client}`, `--advertise-client-urls=${client}`],
    ...[`--listen-peer-urls=${peer}`, `--initial-advertise-peer-urls=${peer}`],
  ]);
  await program.saw('serving client traffic');
  const ctl = start([
    process.execPath,
    resolve('dist/etcdctl.js'),
    `--endpoints=${client}`,
    'put',
    'a',
    'b',
  ]);
  expect(await ctl.end(), ctl.log).toMatchObject({ code: 0 });
});
