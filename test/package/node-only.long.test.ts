// The README's two commands in a container with only Node, npm and a shell, on the checkout's files
// without git history, and as an ordinary user.
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { BASE, PODMAN_MS_MAX, Podman } from '../package/podman.ts';

// test/project/docs.test.ts finds these in the README.
const START = 'npm ci && npm start';
const TEST = 'npm ci && npm test';

let podman: Podman;
let cache: string;

beforeAll(async () => {
  podman = await Podman.open();
  cache = await podman.npmCache();
}, PODMAN_MS_MAX);
afterAll(() => podman?.close());

/** The arguments of `podman run` for `command` in a fresh copy of the tracked files. */
async function inCopy(command: string): Promise<string[]> {
  const copy = await podman.hostDirectory();
  const script = 'git ls-files -z | xargs -0 cp --parents -t "$1"; chown -R 1000:1000 "$1"';
  await promisify(execFile)('bash', ['-eo', 'pipefail', '-c', script, 'bash', copy]);
  // The init reaps orphans, as a machine does.
  const machine = ['--network=none', '--init', '--user=1000:1000', '--pids-limit=4096', cache];
  return [...machine, `--volume=${copy}:/src`, '--workdir=/src', BASE, 'sh', '-c', command];
}

it('the test container has Node and no other toolchain', async () => {
  const script =
    'for name in node go python3 cc make git dpkg; do command -v $name; done; ls -d .g*';
  const found = await podman.run('run', ...(await inCopy(script)));
  expect(found.split('\n')).toEqual([
    '/usr/local/bin/node',
    '.gitattributes',
    '.github',
    '.gitignore',
  ]);
});

it('the project builds, and a member starts, in a container that has only Node', {
  timeout: PODMAN_MS_MAX,
}, async () => {
  const server = podman.start('server', ...(await inCopy(START)));
  const isSettled = () => server.hasEnded || server.log.includes('ready to serve client requests');
  await expect.poll(isSettled, { timeout: PODMAN_MS_MAX }).toBe(true);
  expect(server.hasEnded, server.output + server.log).toBe(false);
  const put = ['node', 'dist/etcdctl.js', '--command-timeout=60s', 'put', 'greeting', 'hello'];
  expect(await podman.run('exec', 'server', ...put)).toBe('OK');
  await podman.removeContainers();
});

it('the test suite passes in a container that has only Node', {
  timeout: PODMAN_MS_MAX,
}, async () => {
  const output = await podman.run('run', '--env=NO_COLOR=1', ...(await inCopy(TEST)));
  expect(output).toMatch(/^ +Tests +\d{4,} passed/m);
});
