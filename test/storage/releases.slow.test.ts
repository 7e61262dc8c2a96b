// Data directories that the released commits wrote open whole, and those commits leave ours alone.
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { execute } from '../../src/cli/commands/command-line.ts';
import { etcdutl } from '../../src/cli/etcdutl/commands.ts';
import { builtRelease, PREVIOUS_RELEASE } from '../support/releases.mjs';
import { fill, PROJECT, readAll, spawnMember, startMember, tool } from './member.ts';
import { digestOf, recordedData, WITH_DATA } from './recorded.ts';
import { digestMatches, scratch } from './rows.ts';

const OLD_BUILD = { timeout: 600_000, tags: 'ci-long' };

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

it.each(WITH_DATA)(
  'a member serves the same data from a data directory written by release %s',
  async (version) => {
    const { dataDir, digest } = await recordedData(version);
    const { client, program, stop } = await startMember(dataDir);
    expect(await digestOf(client)).toBe(digest);
    await stop();
    expect(program.log).not.toMatch(/corrupt in|damaged|rebuil/);
  },
);

it.each([
  ['0.1.0', 'SIGTERM', false],
  ['0.1.0', 'SIGKILL', false],
  ['0.2.0', 'SIGTERM', false],
  ['0.2.0', 'SIGKILL', true],
] as const)(
  'a member serves all data that release %s left after %s (restored from a backup: %s)',
  OLD_BUILD,
  async (version, signal, isRestored) => {
    const release = await builtRelease(version);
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

async function expectSharing(version: string) {
  const matchesOfRelease = version === '0.3.0' ? ['same', 'same keys'] : ['same'];
  const release = await builtRelease(version);
  const dataDir = await scratch(onTestFinished);
  const matches = () => digestMatches(join(dataDir, 'member/snap/db'));
  let expected: unknown = null;
  // In the second round, the release changes ranges that have content sums.
  for (const round of [0, 2]) {
    const old = await startMember(dataDir, release);
    if (expected !== null) expect(await readAll(old.client)).toEqual(expected);
    await fill(old.client, round);
    expected = await readAll(old.client);
    await old.stop();
    expect(await matches()).toEqual(matchesOfRelease);

    const ours = await startMember(dataDir, PROJECT, ['--ext-scrub-interval=100ms']);
    expect(await readAll(ours.client)).toEqual(expected);
    const metrics = async () => (await fetch(`${ours.url}/metrics`)).text();
    await expect.poll(metrics).toMatch(/^etcd_ext_storage_last_scrub_timestamp_seconds [1-9]/m);
    await fill(ours.client, round + 1);
    expected = await readAll(ours.client);
    await ours.stop();
    expect(await matches()).toEqual(['same']);
    expect(old.program.log + ours.program.log).not.toMatch(/corrupt in|damaged|rebuil/);
  }
}

const SHARES = 'shares a directory with %s, and adds any content sums that it lacks';
// This is the first release of storage format 3.
it.each(['0.3.0'])(SHARES, OLD_BUILD, expectSharing);
it.each([PREVIOUS_RELEASE])(SHARES, expectSharing);

it(
  'etcdutl migrates a data directory of release 0.2.0 only for a command that writes',
  OLD_BUILD,
  async () => {
    const release = await builtRelease('0.2.0');
    const work = await scratch(onTestFinished);
    const dataDir = join(work, 'data');
    const first = await startMember(dataDir, release);
    await fill(first.client, 0);
    const expected = await readAll(first.client);
    const restore = ['snapshot', 'restore', dataDir, '--data-dir', join(work, 'restored')];
    for (const args of [['verify', dataDir, '--timeout=1ms'], restore]) {
      await expect(tool('etcdutl', args)).rejects.toThrow('another process uses');
    }
    await first.stop();
    const check = ['migrate', '--data-dir', dataDir, '--target-version=3.7'];
    for (const args of [['verify', dataDir], ['hashkv', dataDir], check, restore]) {
      await tool('etcdutl', args);
    }
    const second = await startMember(dataDir, release);
    expect(await readAll(second.client)).toEqual(expected);
    await second.stop();
    let log = '';
    const output = {
      out() {},
      err: (line: string) => {
        log += line;
      },
    };
    expect(await execute(etcdutl, ['defrag', '--data-dir', dataDir], output)).toBe(0);
    expect(log).toContain('earlier releases cannot open it');
    await expectWhole(dataDir, expected);
  },
);

it(
  'releases with an older storage format refuse a current data directory and leave its data intact',
  OLD_BUILD,
  async () => {
    const dataDir = await scratch(onTestFinished);
    const { client, stop } = await startMember(dataDir, PROJECT);
    await fill(client, 0);
    const expected = await readAll(client);
    await stop();
    for (const version of ['0.1.0', '0.2.0']) {
      await expectRefusal(dataDir, await builtRelease(version));
    }
    await expectWhole(dataDir, expected);
  },
);
