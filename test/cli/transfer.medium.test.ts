// `etcdctl export` and `import` as processes: signals and failing output. Expects a fresh build.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { text } from 'node:stream/consumers';
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import type { Etcd } from '../../src/index.ts';
import { startEtcd } from '../support/kit.ts';

function etcdctl(etcd: Etcd, words: readonly string[], stdout: 'pipe' | number = 'pipe') {
  const flags = [`--endpoints=${etcd.clientUrls[0]}`, '--dial-timeout=1m', '--command-timeout=1m'];
  const child = spawn(process.execPath, ['dist/etcdctl.js', ...flags, ...words], {
    stdio: ['pipe', stdout, 'pipe'],
  });
  onTestFinished(() => void child.kill('SIGKILL'));
  return child;
}

async function resultOf(child: ChildProcess) {
  const [stderr, [code, signal]] = await Promise.all([
    text(must(child.stderr, 'stderr')),
    once(child, 'exit'),
  ]);
  return { code, signal, stderr };
}

function keys(count: number): Record<string, string> {
  return Object.fromEntries(Array.from({ length: count }, (_, i) => [`k${i}`, 'v']));
}

it.runIf(process.platform !== 'win32')(
  'etcdctl import reports how many keys it wrote when SIGINT interrupts it',
  async () => {
    // One key per request, so the import is far from done when the first key arrives.
    await using etcd = await startEtcd({ maxTxnOps: 1 });
    const child = etcdctl(etcd, ['import']);
    const result = resultOf(child);
    child.stdin?.end(JSON.stringify(keys(50_000)));
    await expect.poll(() => etcd.client.get('k0')).toBe('v');
    child.kill('SIGINT');
    const { signal, stderr } = await result;
    const written = Object.keys(await etcd.dump()).length;
    expect(stderr).toContain(`${written} of 50000 keys were written, stopping at key k${written}`);
    expect(signal).toBe('SIGINT');
  },
);

it.runIf(existsSync('/dev/full')).each([0, 1, 1000])(
  'an export of %i keys to a full disk fails',
  async (count) => {
    await using etcd = await startEtcd({ seed: keys(count) });
    await using full = await open('/dev/full', 'w');
    expect(await resultOf(etcdctl(etcd, ['export'], full.fd))).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('cannot write to standard output: ENOSPC'),
    });
  },
);

it('etcdctl export exits silently, as on SIGPIPE, if its output pipe is closed', async () => {
  await using etcd = await startEtcd({ seed: keys(1) });
  const child = etcdctl(etcd, ['export']);
  child.stdout?.destroy();
  expect(await resultOf(child)).toMatchObject({ code: 141, stderr: '' });
});
