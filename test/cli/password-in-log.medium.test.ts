// No program prints a password that it was given in a variable, a flag or a URL.
import { join } from 'node:path';
import { inspect } from 'node:util';
import { expect, it } from 'vitest';
import { connect } from '../../src/index.ts';
import { startEtcd } from '../support/kit.ts';
import { Program } from '../support/program.ts';

const ADDRESS = 'root:s3cret@127.0.0.1:1';
const URL = `http://${ADDRESS}`;

/** Runs a program to its end, and returns its standard output and standard error. */
async function outputOf(
  name: string,
  args: string[],
  env: NodeJS.ProcessEnv = {},
): Promise<string> {
  const script = join(import.meta.dirname, `../../dist/${name}.js`);
  let log = '';
  const onText = (text: string): void => {
    log += text;
  };
  await new Program([process.execPath, script, ...args], { env, onText }).ended;
  return log;
}

it.each([
  ['etcd', 'ETCD_EXT_JOIN_USER', ['--heartbeat-interval=0']],
  ['etcdctl', 'ETCDCTL_USERNAME', ['--endpoints=127.0.0.1:1', '--dial-timeout=1ms', 'get', 'a']],
  ['etcdctl', 'ETCDCTL_ROOT_PASSWORD', ['snapshot', 'status', 'missing.db']],
])('%s logs %s without its value', async (name, variable, args) => {
  const log = await outputOf(name, args, { [variable]: 'root:s3cret' });
  expect(log).toContain(`"environment-variable":"${variable}"`);
  expect(log).not.toContain('s3cret');
});

it.each([
  [{ ETCDCTL_USER: 'root:s3cret' }, 'ETCDCTL_USER=root:***'],
  [{ ETCDCTL_USER: 'root', ETCDCTL_PASSWORD: 's3cret' }, 'ETCDCTL_PASSWORD=***'],
  [{ ETCDCTL_AUTH_JWT_TOKEN: 's3cret' }, 'ETCDCTL_AUTH_JWT_TOKEN=***'],
  [{ ETCDCTL_ENDPOINTS: URL }, 'ETCDCTL_ENDPOINTS=[http://root:***@127.0.0.1:1]'],
  [{ ETCDCTL_ENDPOINTS: ADDRESS }, 'ETCDCTL_ENDPOINTS=[root:***@127.0.0.1:1]'],
])('etcdctl --debug hides the secret of %j', async (env, shown) => {
  const args = ['--debug', '--command-timeout=100ms', 'endpoint', 'health'];
  const log = await outputOf('etcdctl', args, { ETCDCTL_ENDPOINTS: '127.0.0.1:1', ...env });
  expect(log).toContain(`${shown}\n`);
  expect(log).not.toContain('s3cret');
});

it.each([
  ['etcd', ['--ext-join', URL], {}, 'put them in --ext-join-user-file'],
  ['etcd', ['--ext-join=http://root:s3cret, s3cret@a:1'], {}, 'put them in --ext-join-user-file'],
  ['etcd', [], { ETCD_EXT_JOIN: 'root:s3cret@a' }, '"variable-value":"root:***@a"'],
  ['etcd', [`--discovery-proxy=${URL}`], {}, 'root:***@'],
  ['etcd', [`--listen-client-urls=${URL}/path`], {}, 'root:***@'],
  ['etcd', ['gateway', 'start', `--endpoints=${ADDRESS}`], {}, 'root:***@'],
  ['etcd', ['grpc-proxy', 'start', `--endpoints=${URL}`], {}, 'root:***@'],
  ['etcdutl', ['check-conf', '--', `--ext-join=${URL}`], {}, '--ext-join-user-file'],
  ['etcdctl', ['--debug', `--endpoints=${URL}`, 'get', 'a'], { ETCDCTL_API: '2' }, 'root:***@'],
])('%s %j with %j prints no password', async (name, args, env, shown) => {
  const log = await outputOf(name, args, env);
  expect(log).toContain(shown);
  expect(log).not.toContain('s3cret');
});

it("etcdctl ignores the login of an endpoint, as etcd's does, and does not print it", async () => {
  await using etcd = await startEtcd();
  const [url = ''] = etcd.clientUrls;
  const endpoints = `--endpoints=${url.replace('//', '//root:s3cret@')}`;
  const log = await outputOf('etcdctl', [endpoints, 'endpoint', 'health']);
  expect(log).toContain(`${url} is healthy`);
  expect(log).not.toContain('s3cret');
});

it("a member gives the application's logger no password of a URL", async () => {
  let log = '';
  const write = (fields: object, msg: string): void => {
    log += inspect([fields, msg], { depth: null });
  };
  const logger = { debug: write, info: write, warn: write, error: write, fatal: write };
  await using _ = await startEtcd({ logger, advertiseClientUrls: [URL] });
  expect(log).toContain('http://root:***@127.0.0.1:1');
  expect(log).not.toContain('s3cret');
});

it('startEtcd and connect refuse a URL without quoting its password', async () => {
  await expect(startEtcd({ listenClientUrls: [`${URL}/path`] })).rejects.toThrow(/^(?!.*s3cret)/s);
  expect(() => connect(URL)).toThrow(
    new TypeError('connect takes no login in a URL: pass the options username and password'),
  );
});
