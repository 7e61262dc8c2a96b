// A variable that a program does not read may hold a password, so only its name is logged.
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { Program } from '../support/program.ts';

it.each([
  ['etcd', 'ETCD_EXT_JOIN_USER', ['--heartbeat-interval=0']],
  ['etcdctl', 'ETCDCTL_USERNAME', ['--endpoints=127.0.0.1:1', '--dial-timeout=1ms', 'get', 'a']],
  ['etcdctl', 'ETCDCTL_ROOT_PASSWORD', ['snapshot', 'status', 'missing.db']],
])('%s logs %s without its value', async (name, variable, args) => {
  const script = join(import.meta.dirname, `../../dist/${name}.js`);
  const env = { [variable]: 'root:s3cret' };
  let log = '';
  const onText = (text: string): void => {
    log += text;
  };
  await new Program([process.execPath, script, ...args], { env, onText }).ended;
  expect(log).toContain(`"environment-variable":"${variable}"`);
  expect(log).not.toContain('s3cret');
});
