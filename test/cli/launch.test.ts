// What the built programs load, and when. Expects a fresh build.
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { startEtcd } from '../support/kit.ts';

it('the built package loads dependencies from node_modules, and only when they are needed', async () => {
  const script = `
    const { dependencies } = require('./package.json');
    const isLoaded = (name) =>
      Object.keys(require.cache).some((file) => file.includes(path.join('node_modules', name, '/')));
    const report = () => console.log(Object.keys(dependencies).filter(isLoaded).join());
    const { startEtcd } = require('etcd-node');
    startEtcd().then(async (etcd) => {
      report();
      await fetch(etcd.clientUrls[0] + '/metrics');
      await startEtcd({ log: 'error' });
      report();
      process.exit();
    });`;
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', script]);
  expect(stdout).toBe('\npino,prom-client\n');
});

it('the built etcdctl can run `check datascale`, whose code is loaded lazily', async () => {
  await using etcd = await startEtcd({ memory: true });
  const command = [`--endpoints=${etcd.clientUrls[0]}`, 'check', 'datascale'];
  const check = promisify(execFile)(process.execPath, ['dist/etcdctl.js', ...command]);
  const changes = etcd.client.watch({ prefix: '/etcdctl-check-datascale/' });
  await Promise.race([changes[Symbol.asyncIterator]().next(), check]);
  check.child.kill('SIGINT');
  await expect(check).rejects.toMatchObject({ signal: 'SIGINT' });
});

it('etcdctl loads no package and no slow Node module for a common command', async () => {
  await using etcd = await startEtcd({ memory: true });
  const script = `
    const Module = require('node:module');
    const noting = (load) => function (id) {
      if (!id.startsWith('.') && !id.endsWith('.cjs')) writeSync(2, id + '\\n');
      return load.call(this, id);
    };
    const { writeSync } = require('node:fs');
    Module.prototype.require = noting(Module.prototype.require);
    process.getBuiltinModule = noting(process.getBuiltinModule);
    process.argv.splice(1, 0, 'etcdctl');
    require('./dist/etcdctl.js');`;
  const cheap = 'buffer events fs module net perf_hooks querystring timers tty url util vm';
  for (const command of ['put a b', 'get a', 'del a', 'endpoint health']) {
    const args = ['-e', script, ...command.split(' '), `--endpoints=${etcd.clientUrls[0]}`];
    const { stderr } = await promisify(execFile)(process.execPath, args);
    const loaded = new Set(stderr.replaceAll('node:', '').match(/^\S+$/gm));
    expect([...loaded].sort().join(' '), command).toBe(cheap);
  }
});
