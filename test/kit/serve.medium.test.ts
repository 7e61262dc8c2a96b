// The kit's options and the control API in `etcd-node run` and `serve`. Expects a fresh build.
import { execFile, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { mkdtemp, mkdtempDisposable } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/index.ts';
import { controlCaller } from '../support/control.ts';
import { firstCode } from '../support/markdown.ts';
import { post as gateway } from '../support/post.ts';

const ETCD = 'dist/etcd.js';
const PRINT_ENV = [process.execPath, '-p', 'JSON.stringify(process.env)'];
const etcdNode = (...words: string[]) =>
  promisify(execFile)(process.execPath, [ETCD, ...words], { env: {} });

/** Starts Node, and reads the variables from the first line of its output. */
async function start(...args: string[]) {
  const child = spawn(process.execPath, args);
  onTestFinished(() => void child.kill());
  // This waits for every process that holds the output open.
  const closed = once(child, 'close');
  const { value } = await createInterface(child.stdout)[Symbol.asyncIterator]().next();
  const env = JSON.parse(value as string);
  const api = controlCaller({ url: env.ETCD_CONTROL_URL, token: env.ETCD_CONTROL_TOKEN });
  return { child, closed, env, api };
}

describe('the run and serve commands', { timeout: 120_000 }, () => {
  it('accept --seed, --tls, --auth and --time, and pass their settings on to stores of the control API', async () => {
    const seed = join(await mkdtemp(join(tmpdir(), 'serve-')), 'seed.yaml');
    writeFileSync(seed, 'a: b\n');
    const flags = ['--seed', seed, '--tls', '--auth={"rootPassword":"p"}', '--time', 'manual'];
    const { child, closed, env, api } = await start(ETCD, 'serve', '--control', ...flags);
    expect(env).toMatchObject({ ETCDCTL_USER: 'root:p', ETCDCTL_CACERT: env.ETCD_CACERT });
    const ca = readFileSync(env.ETCD_CACERT, 'utf8');
    const login = { username: env.ETCD_USERNAME, password: env.ETCD_PASSWORD };
    {
      await using client = connect(env.ETCD_ENDPOINTS, { tls: { ca }, ...login });
      await client.put('leased', '1', { lease: await client.lease(600) });
      await api.post(`${env.ETCD_CONTROL_CLUSTER}/advance`, { duration: '11m' });
    }
    const store = await api.post('/stores');
    expect(store).toMatchObject({ ca, ...login });
    for (const path of [`${env.ETCD_CONTROL_CLUSTER}/members/m1`, store.path]) {
      expect((await api.post(`${path}/dump`)).keys).toEqual({ a: 'b' });
    }
    child.stdin.end();
    expect(await closed).toEqual([0, null]);
    expect(existsSync(env.ETCD_CACERT)).toBe(false);
  });

  it.runIf(spawnSync('curl', ['--version']).status === 0)(
    'respond as documented to the curl example in docs/testing/other-languages.md',
    async () => {
      const page = readFileSync('docs/testing/other-languages.md', 'utf8');
      const requests = firstCode(page, 'sh', { containing: 'api()' });
      const shell = ['/usr/bin/env', `PATH=${process.env['PATH']}`, 'bash', '-ec', requests];
      const { stdout } = await etcdNode('run', '--control', '--', ...shell);
      const responses = stdout.trim().split('\n');
      expect(responses.map((line) => JSON.parse(line))).toMatchObject([
        { path: '/stores/2' },
        { path: '/faults/3', hits: 0 },
        { path: '/faults/3', message: null },
        {},
        { unhitFaults: [] },
      ]);
    },
  );

  it('report the orderSeed of each store and cluster through the control API', async () => {
    const { env, api } = await start(
      ETCD,
      'serve',
      '--control',
      '--behave-as=3.7',
      '--order-seed=7',
    );
    expect([
      await api.get(env.ETCD_CONTROL_CLUSTER),
      await api.post('/stores'),
      await api.post('/stores', { orderSeed: 8 }),
      await api.post('/stores', { behaveAs: 'etcd-node' }),
    ]).toMatchObject([7, 7, 8, null].map((orderSeed) => ({ orderSeed })));
  });

  it('behave as etcd 3.7 with --data-dir too', async () => {
    await using dir = await mkdtempDisposable(join(tmpdir(), 'serve-'));
    const flags = ['--control', '--order-seed=7', `--data-dir=${dir.path}`];
    const { child, closed, env, api } = await start(ETCD, 'serve', ...flags);
    expect(await api.get(env.ETCD_CONTROL_CLUSTER)).toMatchObject({ orderSeed: 7 });
    child.kill();
    await closed;
  });

  it.each([
    [['--behave-as', 'etcd-node'], 'etcd-node'],
    [[], '3.7'],
  ])(
    'with the flags %j use behaveAs %s, which is the default for new stores',
    async (flags, expected) => {
      const { env, api } = await start(ETCD, 'serve', '--control', ...flags);
      // Only this server has kept the field `error` of older gateways.
      const behaviorOf = async (target: { clientUrls: readonly string[] }) => {
        const refusal = await (await gateway(target, 'kv/put', {})).json();
        expect(refusal).toMatchObject({ message: 'etcdserver: key is not provided' });
        return 'error' in Object(refusal) ? 'etcd-node' : '3.7';
      };
      expect(await behaviorOf(await api.get(env.ETCD_CONTROL_CLUSTER))).toBe(expected);
      expect(await behaviorOf(await api.post('/stores'))).toBe(expected);
      expect(await behaviorOf(await api.post('/clusters', { size: 1 }))).toBe(expected);
      for (const behaveAs of ['3.7', 'etcd-node']) {
        expect(await behaviorOf(await api.post('/stores', { behaveAs }))).toBe(behaveAs);
      }
    },
  );

  it('set only the endpoint, user name and password ETCD_ variables if --auth is the only flag', async () => {
    const { stdout } = await etcdNode('run', '--auth', '--', ...PRINT_ENV);
    const names = Object.keys(JSON.parse(stdout)).filter((name) => name.startsWith('ETCD_'));
    expect(names.sort()).toEqual(['ETCD_ENDPOINTS', 'ETCD_PASSWORD', 'ETCD_USERNAME']);
  });

  it('print the environment variables that --env and --omit-env select', async () => {
    const { env } = await start(ETCD, 'serve', '--omit-env=ETCDCTL_*', '--env=URL={url}');
    expect(env).toEqual({ ETCD_ENDPOINTS: expect.any(String), URL: env.ETCD_ENDPOINTS });
  });

  // Not with -p, which prints only at exit in current Node. The wait outlasts the test's timeout.
  const PRINT_AND_WAIT = 'console.log(JSON.stringify(process.env)); setTimeout(Date, 180_000)';
  it.each([
    ['serve', []],
    ['run', ['--', process.execPath, '-e', PRINT_AND_WAIT]],
  ])('%s exits and closes its stores when its parent is killed', async (command, rest) => {
    const parent = `require('child_process').spawn(process.execPath, process.argv.slice(1),
      { stdio: ['ignore', 'inherit', 'inherit'] })`;
    const { child, closed, api } = await start('-e', parent, ETCD, command, '--control', ...rest);
    const store = await api.post('/stores');
    child.kill('SIGKILL');
    await closed;
    await expect(fetch(`${store.clientUrls[0]}/version`)).rejects.toThrow();
  });

  it.each([
    ['--time manual', 2, 'need --control'],
    ['--time=fast', 2, '--time must be real or manual, not fast'],
    ['--behave-as=3.5', 2, '--behave-as must be etcd-node or 3.7, not 3.5'],
    ['--auth=root:root', 2, '--auth takes JSON'],
    ['--host=localhost', 1, 'host must be an IPv4 address'],
  ])('exit with an explanation for the invalid flags "%s"', async (flags, code, text) => {
    const stderr = expect.stringContaining(text);
    const ended = etcdNode('run', ...flags.split(' '), '--', ...PRINT_ENV);
    await expect(ended).rejects.toMatchObject({ code, stdout: '', stderr });
  });
});
