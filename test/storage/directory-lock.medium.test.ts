// The lock of a data directory against other names, module copies, threads and processes.
// Expects a fresh build.

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readdir, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { Worker } from 'node:worker_threads';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { startEtcd } from '../support/kit.ts';

const BUILT = `require(${JSON.stringify(resolve('dist/index.js'))})`;
let root: string;
let dataDir: string;

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'etcd-lock-'));
  dataDir = join(root, 'data');
  return () => rm(root, { recursive: true, force: true });
});

function attempt(keepAlive: boolean): string {
  const options = JSON.stringify({ dataDir, keepAlive });
  return `${BUILT}.startEtcd(${options}).then(() => 'started', (error) => error.kind)`;
}

async function inProcess(code: string): Promise<string> {
  const args = ['-e', `${code}.then(console.log)`];
  return (await promisify(execFile)(process.execPath, args, { cwd: root })).stdout.trim();
}

async function inWorker(): Promise<{ worker: Worker; result: string }> {
  const post = `(result) => require('node:worker_threads').parentPort.postMessage(result)`;
  const worker = new Worker(`${attempt(true)}.then(${post})`, { eval: true });
  onTestFinished(async () => void (await worker.terminate()));
  return { worker, result: (await once(worker, 'message'))[0] };
}

it('a data directory in use stays locked against members in the same thread, a worker or another process', async () => {
  const first = await startEtcd({ dataDir });
  try {
    const alias = join(root, 'alias');
    await symlink(dataDir, alias, 'junction');
    await expect(startEtcd({ dataDir })).rejects.toMatchObject({ kind: 'locked' });
    await expect(startEtcd({ dataDir: alias })).rejects.toMatchObject({ kind: 'locked' });
    expect((await inWorker()).result).toBe('locked');
    expect(await inProcess(attempt(false))).toBe('locked');
  } finally {
    await first.close();
  }
  expect(await inProcess(attempt(false))).toBe('started');
});

it("the data directory lock is released when the member's thread is terminated", async () => {
  const { worker, result } = await inWorker();
  expect(result).toBe('started');
  await expect(startEtcd({ dataDir })).rejects.toMatchObject({ kind: 'locked' });
  await worker.terminate();
  await (await startEtcd({ dataDir })).close();
});

it("exactly one of two concurrent starts gets the data directory, even if the lock's files are damaged", async () => {
  await (await startEtcd({ dataDir })).close();
  await writeFile(join(dataDir, 'member', 'lock', 'CURRENT'), 'garbage');
  const results = await Promise.allSettled([startEtcd({ dataDir }), startEtcd({ dataDir })]);
  for (const result of results) if (result.status === 'fulfilled') await result.value.close();
  expect(results.map(({ status }) => status).sort()).toEqual(['fulfilled', 'rejected']);
});

it('a member keeps using the same relative dataDir after the process changes its working directory', async () => {
  await inProcess(`${BUILT}.startEtcd({ dataDir: 'data' }).then(async (etcd) => {
    require('node:fs').mkdirSync('other');
    process.chdir('other');
    await etcd.client.put('key', 'x'.repeat(100000));
    await etcd.close();
  })`);
  expect(await readdir(join(root, 'other'))).toEqual([]);
  const etcd = await startEtcd({ dataDir });
  expect(await etcd.client.get('key').finally(() => etcd.close())).toHaveLength(100_000);
});
