// Data directories that the released commits wrote open whole, and those commits leave ours alone.
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { builtRelease, RELEASES } from '../support/releases.mjs';
import { fill, PROJECT, readAll, spawnMember, startMember, tool } from './member.ts';
import { scratch } from './rows.ts';

const TIMEOUT = { timeout: 600_000 };

/** The data must come from the backend, not from a repair out of the WAL. */
async function expectWhole(dataDir: string, expected: unknown) {
  const { client, program, stop } = await startMember(dataDir);
  expect(await readAll(client)).toEqual(expected);
  await stop();
  expect(program.log).not.toMatch(/corrupt in|damaged|rebuil/);
}

async function expectRefusal(dataDir: string, release: string) {
  expect((await (await spawnMember(dataDir, release)).program.end()).code).not.toBe(0);
}

it.each([
  ['bc62f5b', 'SIGTERM', false],
  ['bc62f5b', 'SIGKILL', false],
  ['50064bc', 'SIGTERM', false],
  ['50064bc', 'SIGKILL', true],
] as const)(
  'opens a directory of %s after %s (restored: %s)',
  TIMEOUT,
  async (commit, signal, isRestored) => {
    const release = await builtRelease(commit);
    const work = await scratch(onTestFinished);
    const [dataDir, backup] = [join(work, 'data'), join(work, 'backup.db')];
    const first = await startMember(isRestored ? join(work, 'first') : dataDir, release);
    await fill(first.client, 0);
    if (isRestored) {
      await tool('etcdctl', ['--endpoints', first.url, 'snapshot', 'save', backup], release);
      await tool('etcdutl', ['snapshot', 'restore', backup, '--data-dir', dataDir], release);
    }
    await first.stop();
    const second = await startMember(dataDir, release);
    await fill(second.client, 1);
    // Enough keys for an index checkpoint.
    for (let i = 0; i < 200; i++) {
      const success = Array.from({ length: 128 }, (_, j) => ({
        request: { case: 'requestPut' as const, value: { key: Buffer.from(`many/${i}/${j}`) } },
      }));
      await second.client.rpc.txn({ success });
    }
    const expected = await readAll(second.client);
    await second.stop(signal);
    await expectWhole(dataDir, expected);
    await expectRefusal(dataDir, release);
    await expectWhole(dataDir, expected);
  },
);

it('a new directory survives a start of each release', TIMEOUT, async () => {
  const dataDir = await scratch(onTestFinished);
  const { client, stop } = await startMember(dataDir, PROJECT);
  await fill(client, 0);
  const expected = await readAll(client);
  await stop();
  for (const commit of RELEASES) await expectRefusal(dataDir, await builtRelease(commit));
  await expectWhole(dataDir, expected);
});
