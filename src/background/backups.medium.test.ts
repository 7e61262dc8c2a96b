import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { Gate } from '../../test/support/gate.ts';
import { startCluster } from '../../test/support/kit.ts';
import { LoneReplica } from '../../test/support/lone-replica.ts';
import { IS_POSIX } from '../../test/support/posix.ts';
import { must } from '../base/assert.ts';
import { AlarmAction, AlarmType } from '../codec/gen/etcdserverpb.ts';
import { type LogFields, silentLog } from '../log/log.ts';
import { backupMetrics } from '../metrics/backup-families.ts';
import { Families } from '../metrics/instruments.ts';
import { openImage } from '../replica/snapshot/snapshot-file.ts';
import { verifyBackup, writeBackup } from './backup-file.ts';
import { type BackupOptions, Backups } from './backups.ts';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;

let dir: string;
let member: LoneReplica;
/** The offset by which the wall clock has been stepped. */
let stepMs: number;

beforeEach(async () => {
  dir = fs.mkdtempSync(join(tmpdir(), 'etcd-backups-'));
  member = await newMember();
  stepMs = 0;
});

afterEach(async () => {
  vi.restoreAllMocks();
  await member.close();
  fs.rmSync(dir, { recursive: true, force: true });
});

async function newMember(): Promise<LoneReplica> {
  const lone = await LoneReplica.start();
  await lone.whileRunning(lone.replica.propose('clusterVersionSet', { ver: '3.7.0' }));
  await lone.whileRunning(lone.put('key', 'the value'));
  return lone;
}

/** Starts a backup schedule as a member does at startup: hourly, keeping two. */
function schedule(options: Partial<BackupOptions> = {}, extBackupRetention = 2) {
  const { clock, disk, engine, replica } = member;
  const problems: string[] = [];
  const note = (message: string, fields?: LogFields): void =>
    void problems.push(`${message}: ${fields?.['error']}`);
  const metrics = backupMetrics(new Families());
  const backups = new Backups({
    config: { ...member.options.config, extBackupDir: dir, extBackupRetention },
    clock: { ...clock, now: () => clock.now() + stepMs },
    log: { ...silentLog(), info() {}, warn: note, error: note },
    ...{ disk, engine, replica, metrics, inMemory: true, isDamaged: () => false },
    ...options,
  });
  return {
    backups,
    problems,
    lastSuccessMs: () => metrics.lastSuccess.with({}).value * 1000,
    failures: () => metrics.failures.with({}).value,
    advance(ms: number): Promise<void> {
      clock.stall(ms);
      return member.whileRunning(backups.tick(clock.monotonic()));
    },
  };
}

const names = (): string[] => fs.readdirSync(dir).sort();
const numbers = (): string[] => names().map((name) => name.replace(/.*-|\.db$/g, ''));
const contents = () => names().map((name) => [name, fs.readFileSync(join(dir, name), 'latin1')]);

/** Runs `before` when a finished backup file is synced. */
function onFileSync(before: (path: string) => void | Promise<void>): void {
  const { fsync } = fs;
  vi.spyOn(fs, 'fsync').mockImplementation((fd, done) => {
    const part = names().find((name) => name.endsWith('.part'));
    if (part === undefined) return fsync(fd, done);
    Promise.resolve(before(join(dir, part))).then(() => fsync(fd, done), done);
  });
}

function flipBit(path: string, at: (bytes: Buffer) => number): void {
  const bytes = fs.readFileSync(path);
  bytes.writeUInt8(bytes.readUInt8(at(bytes)) ^ 1, at(bytes));
  fs.writeFileSync(path, bytes);
}

describe('the backup scheduler', () => {
  it('writes a backup with mode 0600 at startup and after each interval, and keeps only the newest files', async () => {
    const { advance, lastSuccessMs, problems } = schedule();
    await advance(0);
    expect(names()).toEqual([expect.stringMatching(/^etcd-20231114T2213\d\dZ-\w+-\w{8}-1\.db$/)]);
    if (IS_POSIX)
      expect(fs.statSync(join(dir, must(names()[0], 'a file'))).mode & 0o777).toBe(0o600);
    await advance(HOUR - 1);
    expect(numbers()).toEqual(['1']);
    await advance(1);
    await member.whileRunning(member.put('key', 'not flushed yet'));
    await advance(HOUR);
    expect(numbers()).toEqual(['2', '3']);
    expect(contents()[1]?.[1]).toContain('not flushed yet');
    expect(lastSuccessMs()).toBe(Math.floor(member.clock.now() / 1000) * 1000);
    expect(problems).toEqual([]);
  });

  it('keeps all backups if the retention is 0', async () => {
    const { advance } = schedule({}, 0);
    for (let i = 0; i < 3; i++) await advance(HOUR);
    expect(numbers()).toEqual(['1', '2', '3']);
  });

  it('is disabled if no backup directory is set', async () => {
    const { advance, problems } = schedule({ config: member.options.config });
    await advance(HOUR);
    expect(problems).toEqual([]);
    expect(await member.disk.list('data/member')).toEqual(['snap', 'wal']);
  });

  it('continues through restarts that are more frequent than the interval', async () => {
    const first = schedule();
    await first.advance(0);
    for (const expected of [['1'], ['1'], ['1', '2'], ['1', '2']]) {
      await member.restart();
      const { advance, lastSuccessMs } = schedule();
      await advance(25 * MINUTE);
      expect(numbers()).toEqual(expected);
      if (expected.length === 1) expect(lastSuccessMs()).toBe(first.lastSuccessMs());
    }
  });

  it('does not count a damaged file as the last backup after a restart', async () => {
    await schedule().advance(0);
    fs.truncateSync(join(dir, fs.readdirSync(dir)[0] ?? ''), 8192);
    await schedule().advance(MINUTE);
    expect(numbers()).toEqual(['1', '2']);
  });

  it('reports the true age of a backup that was taken while the clock was ahead', async () => {
    const { advance, lastSuccessMs } = schedule();
    stepMs = 1000 * HOUR;
    await advance(0);
    stepMs = 0;
    await advance(30 * MINUTE);
    expect((member.clock.now() - lastSuccessMs()) / MINUTE).toBeCloseTo(30, 1);
  });

  it('keeps taking backups and deleting the oldest after the clock steps back', async () => {
    const first = schedule();
    await first.advance(0);
    stepMs = -100 * HOUR;
    await first.advance(HOUR);
    expect(numbers()).toEqual(['2', '1']);
    stepMs = -200 * HOUR;
    await schedule().advance(0);
    expect(numbers()).toEqual(['3', '2']);
  });
});

describe('backup retention', () => {
  it("deletes only this member's backups, not those of an earlier member with the same ID or other files", async () => {
    await schedule().advance(0);
    const [name = ''] = names();
    for (const other of [`${name}.part`, 'notes']) fs.writeFileSync(join(dir, other), 'text');
    const { memberId } = member.replica;
    await member.close();
    member = await newMember();
    expect(member.replica.memberId).toBe(memberId);
    const { advance } = schedule();
    await advance(HOUR);
    const own = must(names().at(-2), 'the new backup');
    fs.copyFileSync(join(dir, own), join(dir, `${own}.keep`));
    fs.symlinkSync('notes', join(dir, own.replace('-1.db', '-0.db')));
    const others = names().filter((one) => one !== own);
    for (let i = 0; i < 3; i++) await advance(HOUR);
    expect(names()).toEqual(expect.arrayContaining(others));
    expect(names()).toHaveLength(others.length + 2);
    expect(names()).not.toContain(own);
  });
});

describe('a backup fails without changing earlier backups or the time of the last success', () => {
  async function expectFailure(cause: string, fault: () => unknown, isDamaged = () => false) {
    const { advance, problems, failures, lastSuccessMs } = schedule({ isDamaged }, 1);
    await advance(0);
    const before = [contents(), lastSuccessMs()];
    expect(numbers()).toEqual(['1']);
    await fault();
    await advance(HOUR);
    expect(problems).toEqual([expect.stringMatching(`^backup failed: .*${cause}`)]);
    expect([contents(), lastSuccessMs()]).toEqual(before);
    expect(failures()).toBe(1);
  }

  it.each<[string, string, (path: string) => void]>([
    ['a value', 'SHA-256', (path) => flipBit(path, (bytes) => bytes.indexOf('the value'))],
    ['the hash', 'SHA-256', (path) => flipBit(path, (bytes) => bytes.length - 1)],
    ['a longer file', 'SHA-256', (path) => fs.appendFileSync(path, 'x')],
    ['a shorter file', 'ends after', (path) => fs.truncateSync(path, 8192)],
  ])('if the file read back differs from what was written (%s)', (_, cause, damage) =>
    expectFailure(`verifying .*${cause}`, () => onFileSync(damage)),
  );

  it('if it cannot be synced', () =>
    expectFailure('EIO', () => onFileSync(() => Promise.reject(new Error('EIO')))));

  it('if backend corruption is detected while it is written', () => {
    let isDamaged = false;
    const find = (): void => {
      isDamaged = true;
    };
    return expectFailure(
      'backend is damaged',
      () => onFileSync(find),
      () => isDamaged,
    );
  });

  it('if the member has a CORRUPT alarm', () => {
    const { memberId } = member.replica;
    const alarm = { action: AlarmAction.ACTIVATE, memberId, alarm: AlarmType.CORRUPT };
    return expectFailure('CORRUPT', () =>
      member.whileRunning(member.replica.propose('alarm', alarm)),
    );
  });
});

it('a backup file with a correct hash but a corrupt bbolt page fails verification', async () => {
  const path = join(dir, 'file');
  const pace = async (): Promise<void> => {};
  await member.whileRunning(member.replica.flush());
  const image = await openImage(member.engine, pace);
  const chunks: Uint8Array[] = [];
  for await (const chunk of image.read()) chunks.push(chunk);
  await image.close();
  async function* read(): AsyncGenerator<Uint8Array> {
    yield Buffer.concat(chunks).fill(9, 3 * 4096, 3 * 4096 + 1);
  }
  const digest = await writeBackup(path, { ...image, read }, []);
  await expect(verifyBackup(path, { bytes: image.bytes, digest }, pace)).rejects.toThrow('page ID');
});

it("a backup fails if the member's disk is full, but not if its size is unknown", async () => {
  await member.whileRunning(member.replica.flush());
  const image = await openImage(member.engine, async () => {});
  const statfs = vi.spyOn(fs.promises, 'statfs');
  syncBuiltinESMExports();
  onTestFinished(syncBuiltinESMExports);
  const backUp = (name: string, blocks: number) => {
    statfs.mockResolvedValue({ blocks, bavail: 0, bsize: 4096 } as never);
    return writeBackup(join(dir, name), image, [dir]);
  };
  await expect(backUp('full', 100)).rejects.toThrow('not enough space');
  const digest = await backUp('unknown', 0);
  await verifyBackup(join(dir, 'unknown'), { bytes: image.bytes, digest }, async () => {});
  await image.close();
});

it('a backup into a missing directory fails, and is retried after a minute', async () => {
  fs.rmdirSync(dir);
  const { advance, problems, lastSuccessMs } = schedule();
  await advance(0);
  await advance(MINUTE - 1);
  expect(problems).toEqual([expect.stringContaining('ENOENT')]);
  expect(lastSuccessMs()).toBe(0);
  fs.mkdirSync(dir);
  await advance(1);
  expect(numbers()).toEqual(['1']);
});

it('the backup scheduler closes even while the sync of a backup file hangs', async () => {
  const { advance, backups, problems } = schedule();
  const gate = new Gate();
  onFileSync(gate.pass);
  const running = advance(0);
  await expect.poll(() => gate.count).toBe(1);
  await backups.close();
  await gate.open();
  await running;
  expect([names(), problems]).toEqual([[], []]);
});

it('members can share a backup directory, and a partitioned member takes no new backup', async () => {
  const options = { extBackupDir: dir, extBackupInterval: 2000, extBackupRetention: 1 };
  await using cluster = await startCluster(3, { time: 'manual', ...options });
  const learner = await cluster.addMember({ isLearner: true });
  const filesOf = (name: string): string[] =>
    names().filter((file) => file.includes(cluster.member(name).memberId));
  const backedUp = (name: string): string[] => filesOf(name).filter((one) => one.endsWith('.db'));
  const advanceUntil = (holds: () => boolean | Promise<boolean>) =>
    expect.poll(() => cluster.advance('500ms').then(holds)).toBe(true);
  const hasFailed = async (): Promise<boolean> => {
    const metrics = await (await fetch(`${cluster.member('m1').clientUrls[0]}/metrics`)).text();
    return /^etcd_ext_backup_failures_total [1-9]/m.test(metrics);
  };
  await advanceUntil(() => cluster.names.every((name) => backedUp(name).length > 0));
  cluster.isolate('m1');
  await advanceUntil(hasFailed);
  const stale = filesOf('m1');
  expect(stale).toHaveLength(1);
  for (const name of ['m2', 'm3', learner.name]) {
    const before = backedUp(name);
    await advanceUntil(
      () => backedUp(name).length === 1 && !before.includes(backedUp(name)[0] ?? ''),
    );
  }
  expect(filesOf('m1')).toEqual(stale);
});
