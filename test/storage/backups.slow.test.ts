// Scheduled backups of a real process: SIGKILL, a damaged backend and full file systems. The last
// need root, for a mount namespace that ends with the member.
// The backup process has a low priority, so other suites would leave it almost no CPU time.
/** @module-tag ci-alone */
import { spawnSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/index.ts';
import { flipBit, largeValue } from '../support/damage.ts';
import { THIS_BUILD } from '../support/server.ts';
import { testServer } from '../support/test-server.ts';
import { PROJECT, startMember, tool } from './member.ts';

const MIB = 1024 * 1024;
const canMount = spawnSync('unshare', ['-m', 'mount', '-t', 'tmpfs', 'none', '/mnt']).status === 0;

let dir: string;
let data: string;
let backups: string;
let flags: string[];

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), 'etcd-backups-'));
  [data, backups] = [join(dir, 'data'), join(dir, 'backups')];
  mkdirSync(backups);
  flags = [`--ext-backup-dir=${backups}`, '--ext-backup-interval=1s', '--ext-backup-retention=1'];
});
afterEach(() => rmSync(dir, { recursive: true, force: true }));

const namesIn = (path: string, suffix: string): string[] =>
  readdirSync(path).filter((name) => name.endsWith(suffix));

function expectIntact(path: string): void {
  const bytes = readFileSync(path);
  const hash = createHash('sha256').update(bytes.subarray(0, -32));
  expect(hash.digest()).toEqual(bytes.subarray(-32));
}

it('SIGKILL during a backup leaves the previous backup intact', async () => {
  const filling = await startMember(data);
  for (let i = 0; i < 10; i++) await filling.client.put(`key${i}`, randomBytes(MIB));
  await filling.stop();

  const { program, stop } = await startMember(data, PROJECT, flags);
  await program.saw('saved backup');
  /** Leaves the process frozen if it is writing a backup. */
  const isCaught = async (): Promise<boolean> => {
    program.kill('SIGSTOP');
    const state = (): string => readFileSync(`/proc/${program.pid}/status`, 'latin1');
    await expect.poll(state, { interval: 1 }).toContain('T (stopped)');
    if (namesIn(backups, '.part').length > 0) return true;
    program.kill('SIGCONT');
    return false;
  };
  await expect.poll(isCaught, { interval: 10 }).toBe(true);
  await stop('SIGKILL');

  const [part = ''] = namesIn(backups, '.part');
  const [earlier = '', ...more] = namesIn(backups, '.db');
  expect(more).toEqual([]);
  expectIntact(join(backups, earlier));
  const restored = join(dir, 'restored');
  await tool('etcdutl', ['snapshot', 'restore', join(backups, earlier), '--data-dir', restored]);
  const copy = await startMember(restored);
  expect(await copy.client.count({ prefix: 'key' })).toBe(10);
  await copy.stop();

  const again = await startMember(data, PROJECT, flags);
  await again.program.saw('saved backup');
  expect(readdirSync(backups)).not.toContain(part);
  await again.stop();
});

it('the backup process runs at low priority, can be killed without harming the member, and exits with it', async () => {
  const filling = await startMember(data);
  for (let i = 0; i < 10; i++) await filling.client.put(`key${i}`, randomBytes(MIB));
  await filling.stop();
  const { program, client, stop } = await startMember(data, PROJECT, flags);
  /** Empty once the process is gone or a zombie. */
  const ps = (...which: string[]): string[] => {
    const { stdout } = spawnSync('ps', ['-o', 'pid=,ni=,s=', ...which], { encoding: 'utf8' });
    return /(\d+) +(\d+) [^Z]/.exec(stdout)?.slice(1) ?? [];
  };
  /** Freezes the member during a backup, so that its child process stays. */
  const caught = async (): Promise<string> => {
    let [pid, nice]: (string | undefined)[] = [];
    const isCaught = (): boolean => {
      program.kill('SIGCONT');
      if (namesIn(backups, '.part').length === 0) return false;
      program.kill('SIGSTOP');
      [pid, nice] = ps('--ppid', String(program.pid));
      return pid !== undefined;
    };
    await expect.poll(isCaught, { interval: 10 }).toBe(true);
    expect(Number(nice)).toBeGreaterThanOrEqual(10);
    return String(pid);
  };

  process.kill(Number(await caught()), 'SIGKILL');
  program.kill('SIGCONT');
  await program.saw('the backup process exited without a result: SIGKILL');
  await client.put('key', 'still written');

  const orphan = await caught();
  await stop('SIGKILL');
  await expect.poll(() => ps('--pid', orphan)).toEqual([]);
});

it('a damaged value that a backup finds is repaired before the backup is saved', async () => {
  const value = largeValue();
  const filling = await startMember(data);
  await filling.client.put('key', value);
  await filling.stop();
  rmSync(backups, { recursive: true });
  const { program, stop } = await startMember(data, PROJECT, flags);
  expect(flipBit(join(data, 'member/snap/db'), value)).not.toBeNull();
  mkdirSync(backups);
  await program.saw('saved backup');
  await stop();
  const { messages } = program;
  const repaired = messages.findIndex((message) => message.startsWith('rebuilt the backend'));
  expect(repaired).toBeGreaterThan(0);
  expect(messages.indexOf('saved backup')).toBeGreaterThan(repaired);
  const [name = ''] = namesIn(backups, '.db');
  expect(readFileSync(join(backups, name), 'latin1')).toContain(value);
});

/** Starts a member that sees a file system of `size` as its backup directory. */
async function startOnSmallDisk(size: string, dataDir: string) {
  const mount = `mount -t tmpfs -o size=${size} none "$0" && exec "$@"`;
  const command = ['unshare', '-m', 'sh', '-c', mount, backups, ...THIS_BUILD];
  const server = await testServer({ command, dataDir });
  const program = server.spawn(flags);
  await program.ready();
  const client = connect([server.url]);
  onTestFinished(() => client.close());
  return { program, client, mounted: `/proc/${program.pid}/root${backups}` };
}

it.runIf(canMount)(
  'a backup fails if its directory is full, and the member keeps running',
  async () => {
    const { program, client, mounted } = await startOnSmallDisk('512k', data);
    await program.saw('saved backup');
    await client.put('large', randomBytes(MIB));
    await program.saw('ENOSPC');
    await client.put('small', 'still written');
    const [name = '', ...more] = namesIn(mounted, '.db');
    expect(more).toEqual([]);
    expectIntact(join(mounted, name));
    await expect.poll(() => namesIn(mounted, '.part')).toEqual([]);
  },
);

it.runIf(canMount)("backups do not fill the file system that holds the member's data", async () => {
  const { program, client, mounted } = await startOnSmallDisk('250m', join(backups, 'data'));
  await program.saw('are reserved for the member');
  await client.put('key', 'still written');
  expect(namesIn(mounted, '.db')).toEqual([]);
});
