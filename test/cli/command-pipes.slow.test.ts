// A command for each way of reading, writing and waiting; the long suite runs all commands.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { Fifo } from '../support/fifo.ts';
import { startEtcd } from '../support/kit.ts';
import { COMMANDS, EXAMPLES } from './command-examples.ts';
import { checkPipesAndTimeouts } from './command-pipes.ts';

it('every example invocation in the pipe tests names a command that exists', () => {
  expect(Object.keys(EXAMPLES).filter((name) => !COMMANDS.has(name))).toEqual([]);
});

it.each(['etcdctl user add', 'etcdctl snapshot save', 'etcdutl snapshot status'])(
  '%s handles slow or closed pipes and extreme timeouts',
  (name) => checkPipesAndTimeouts(name),
);

it.each(['put k', 'txn'])('%s refuses an endless input', (command) => {
  const script = `exec "$0" dist/etcdctl.js --endpoints=127.0.0.1:1 ${command} </dev/zero`;
  const { status, stderr } = spawnSync('sh', ['-c', script, process.execPath], { timeout: 60_000 });
  expect(String(stderr)).toContain('the input is longer than 256 MiB');
  expect(status).toBe(3);
});

it('an export waits for its reader instead of buffering everything', async () => {
  const PAGES = 4;
  const value = 'v'.repeat(20_000);
  const seed = Object.fromEntries(Array.from({ length: PAGES * 256 }, (_, i) => [`k${i}`, value]));
  await using etcd = await startEtcd({ seed });
  const ranges = async (): Promise<number> => {
    const metrics = await (await fetch(`${etcd.clientUrls[0]}/metrics`)).text();
    return Number(/^grpc_server_started_total\{.*"Range".*\} (\d+)/m.exec(metrics)?.[1] ?? 0);
  };
  using stdout = new Fifo();
  const args = ['export', `--endpoints=${etcd.clientUrls[0]}`, '--command-timeout=1m'];
  const child = spawn(process.execPath, ['dist/etcdctl.js', ...args], {
    stdio: ['ignore', stdout.writeEnd, 'inherit'],
  });
  onTestFinished(() => void child.kill('SIGKILL'));
  const exited = once(child, 'exit');
  await expect.poll(ranges).toBeGreaterThan(0);
  // Time to do the wrong thing; a slow machine cannot fail the test.
  await sleep(1000);
  expect(await ranges()).toBeLessThan(PAGES);
  while (child.exitCode === null) await sleep(1, stdout.read());
  expect(await exited).toEqual([0, null]);
  expect(Object.keys(JSON.parse(stdout.read()))).toHaveLength(PAGES * 256);
});
