import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { childEnv } from '../support/program.ts';

it("the unit tests pass behind an HTTP proxy that cannot reach this machine's ports", async () => {
  let connections = 0;
  const proxy = createServer((socket) => {
    connections++;
    socket.destroy();
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void proxy.close());
  const url = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const inherited = Object.entries(childEnv()).filter(([name]) => !/_proxy$/i.test(name));
  const env = { ...Object.fromEntries(inherited), http_proxy: url, https_proxy: url };
  const vitest = ['node_modules/vitest/vitest.mjs', 'run', 'test/server/faults.test.ts'];
  const cwd = join(import.meta.dirname, '../..');
  const { stdout } = await promisify(execFile)(process.execPath, vitest, { env, cwd });
  expect(stdout).toContain('passed');
  expect(connections).toBe(0);
});
