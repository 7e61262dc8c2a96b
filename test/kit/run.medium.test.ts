// Flags and signals of `etcd-node run`. Expects a fresh build.
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { freePort } from '../support/ports.ts';

const RUN = ['dist/etcd.js', 'run'];
const run = (...words: string[]) => promisify(execFile)(process.execPath, [...RUN, ...words]);

it('etcd-node run passes server flags to every member', async () => {
  const script = `for (const url of process.env.ETCD_ENDPOINTS.split(','))
    fetch(url + '/ui/').then(({ status }) => process.stdout.write(status + ' '))`;
  const flags = ['--ext-ui', '--members', '2', '--pre-vote=false', '--max-txn-ops', '5'];
  expect((await run(...flags, '--', process.execPath, '-e', script)).stdout).toBe('200 200 ');
});

it("etcd-node run serves gateway errors in etcd 3.7's format", async () => {
  const script = `fetch(process.env.ETCD_ENDPOINTS + '/v3/kv/put', { method: 'POST', body: '{}' })
    .then(async (response) => console.log(await response.text()))`;
  const { stdout } = await run('--', process.execPath, '-e', script);
  expect(JSON.parse(stdout)).toEqual({ code: 3, message: 'etcdserver: key is not provided' });
});

it('etcd-node run prints ETCD_NODE_ORDER_SEED only if the program has made a call, and fails', async () => {
  const words = ['--order-seed=7', '--', process.execPath, '-e'];
  const call = "fetch(process.env.ETCD_ENDPOINTS + '/v3/kv/put', { method: 'POST', body: '{}' })";
  expect((await run(...words, call)).stderr).not.toContain('SEED');
  const stderr = expect.stringContaining('ETCD_NODE_ORDER_SEED=7\n');
  const failing = `${call}.then(() => process.exit(3))`;
  await expect(run(...words, failing)).rejects.toMatchObject({ code: 3, stderr });
  await expect(run(...words, 'process.exit(3)')).rejects.toMatchObject({ code: 3, stderr: '' });
});

const PRINT_ENV = ['--', process.execPath, '-p', 'JSON.stringify(process.env)'];

it('etcd-node run uses --port for the first member only, and other ports for all other listeners', async () => {
  const port = await freePort();
  const script = `const { ETCD_CONTROL_URL, ETCD_CONTROL_TOKEN, ETCD_CONTROL_CLUSTER } = process.env;
    const headers = { authorization: 'Bearer ' + ETCD_CONTROL_TOKEN };
    const urls = process.env.ETCD_ENDPOINTS.split(',');
    for (const path of [ETCD_CONTROL_CLUSTER + '/link', '/stores']) {
      const response = await fetch(ETCD_CONTROL_URL + path, { method: 'POST', headers });
      urls.push(...(await response.json()).clientUrls);
    }
    for (const url of urls) console.log(url, (await fetch(url + '/version')).status);`;
  const program = [process.execPath, '--input-type=module', '-e', script];
  const { stdout } = await run('--port', `${port}`, '--members=2', '--control', '--', ...program);
  const lines = [...new Set(stdout.trim().split('\n'))];
  expect(lines).toEqual([
    `http://127.0.0.1:${port} 200`,
    ...Array(4).fill(expect.stringMatching(/ 200$/)),
  ]);
});

it('etcd-node run exits with 1 without running the program if the --port is in use', async () => {
  const port = await freePort();
  const other = createServer().listen(port, '127.0.0.1');
  onTestFinished(() => void other.close());
  await once(other, 'listening');
  await expect(run('--port', `${port}`, ...PRINT_ENV)).rejects.toMatchObject({
    code: 1,
    stdout: '',
    stderr: expect.stringContaining(`port ${port} is in use`),
  });
});

it('etcd-node run adds environment variables with --env, and removes even inherited ones with --omit-env', async () => {
  const flags = [
    ...['--members=2', '--auth', '--omit-env', 'ETCDCTL_*,ETCD_PASSWORD', '--omit-env=*_USERNAME'],
    ...['--env', 'DSN=etcd3://{ETCD_USERNAME}@{host}:{port}?a=b', '--env=JSON={"url":"{url}"}'],
    ...['--env', 'ETCDCTL_API=2'],
  ];
  const env = { ETCDCTL_ENDPOINTS: 'inherited', ETCDCTL_CACERT: 'inherited', ETCDCTL_DEBUG: '1' };
  const args = [...RUN, ...flags, ...PRINT_ENV];
  const given = JSON.parse((await promisify(execFile)(process.execPath, args, { env })).stdout);
  const [url] = given.ETCD_ENDPOINTS.split(',');
  expect(given).toMatchObject({
    DSN: `etcd3://root@${new URL(url).host}?a=b`,
    JSON: `{"url":"${url}"}`,
    ETCDCTL_API: '2',
  });
  const names = Object.keys(given).filter((name) => name.startsWith('ETCD'));
  expect(names.sort()).toEqual(['ETCDCTL_API', 'ETCDCTL_DEBUG', 'ETCD_ENDPOINTS']);
});

it.runIf(process.platform !== 'win32')(
  'etcd-node run --omit-env ETCDCTL_ENDPOINTS lets the program pass --endpoints to etcdctl',
  async () => {
    const script = '"$0" dist/etcdctl.js --endpoints "$ETCD_ENDPOINTS" put a 1';
    const program = ['--', 'sh', '-c', script, process.execPath];
    await expect(run(...program)).rejects.toThrow('conflicting environment variable');
    expect((await run('--omit-env', 'ETCDCTL_ENDPOINTS', ...program)).stdout).toBe('OK\n');
  },
);

it.each([
  ['--port 1 --ports 1-2', '--port and --ports exclude each other'],
  ['--env URL', '--env takes NAME=VALUE'],
  ['--env CA={ETCD_CACERT}', '--env has no value for {ETCD_CACERT}, only for {url}, {host}'],
  ['--omit-env ETCD_ENDPOINT', '--omit-env "ETCD_ENDPOINT" matches none of ETCD_ENDPOINTS, '],
  ['--members 1 --no-such-flag', 'unknown flag: --no-such-flag'],
  ['--members 1 extra', 'unexpected argument extra'],
  ['--members=10', '--members must be a whole number from 1 to 9'],
  ['--ext-behave-as=3.7', 'use --behave-as'],
  ['--max-txn-ops=many', 'invalid value "many" for --max-txn-ops'],
  ['--name=a', '--name cannot be used with this command'],
])('etcd-node run exits with 2 for the invalid flags "%s"', async (flags, message) => {
  await expect(run(...flags.split(' '), '--', process.execPath, '-v')).rejects.toMatchObject({
    code: 2,
    stdout: '',
    stderr: expect.stringContaining(message),
  });
});

it.runIf(process.platform !== 'win32').each([
  ['no-such-program', 127, 'command not found'],
  ['./LICENSE', 126, 'permission denied'],
  ['./LICENSE/program', 126, 'not a directory'],
])(
  "etcd-node run gives a shell's error and exit code if it cannot execute %s",
  async (program, code, cause) => {
    const stderr = `${program}: ${cause}\n`;
    await expect(run('--', program)).rejects.toMatchObject({ code, stderr });
  },
);

it.runIf(process.platform !== 'win32')(
  'etcd-node run delivers each SIGINT to the program once',
  async () => {
    // Two round trips to the member give `run` time to forward a signal before the count is printed.
    const script = `let count = 0;
    const ask = () => fetch(process.env.ETCD_ENDPOINTS + '/health');
    process.on('SIGINT', () => { count++; ask().then(ask).then(() => console.log('' + count)); });
    process.on('SIGTERM', () => process.exit(count));
    process.stdin.resume();
    console.log('ready');`;
    const args = [...RUN, '--', process.execPath, '-e', script];
    const parent = spawn(process.execPath, args, { detached: true });
    onTestFinished(() => void parent.stdin.destroy());
    const pid = must(parent.pid, 'a process');
    const lines = createInterface(parent.stdout)[Symbol.asyncIterator]();
    await lines.next();
    // A negative id is the process group, which is where a terminal sends Ctrl-C.
    const targets = [-pid, pid, -pid, -pid, -pid, -pid, pid, -pid];
    for (const [index, target] of targets.entries()) {
      process.kill(target, 'SIGINT');
      expect((await lines.next()).value).toBe(String(index + 1));
    }
    parent.kill('SIGTERM');
    expect(await once(parent, 'exit')).toEqual([targets.length, null]);
  },
);
