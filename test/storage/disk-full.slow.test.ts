// Runs the real server on a small tmpfs that fills up, in a temporary mount namespace. Acknowledged
// writes must survive. Needs root and Linux.
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { nodeCommand } from '../compat/binaries.ts';
import { type Address, freeAddress } from '../support/member-flags.ts';
import { post, postJson, postText } from '../support/post.ts';
import { Server } from '../support/server.ts';
import { until } from '../support/until.ts';

const DISK_MIB = 48;
const VALUE_BYTES = 64 * 1024;
const KEYS = 50;

/** Whether this user can mount a tmpfs in a private mount namespace. */
function canMount(): boolean {
  try {
    execFileSync('unshare', ['-m', 'mount', '-t', 'tmpfs', 'none', '/mnt'], { stdio: 'ignore' });
    return true;
  } catch {
    return false;
  }
}

const base64 = (text: string): string => Buffer.from(text).toString('base64');

class SmallDisk {
  readonly #path = mkdtempSync(join(tmpdir(), 'etcd-small-disk-'));
  readonly #holder: ChildProcess;
  readonly member: Server;
  readonly acknowledged = new Map<string, string>();
  /** The value of a put that got no response, and may have been applied. */
  readonly #unanswered = new Map<string, string>();

  private constructor(address: Address) {
    // The shell exits when its stdin closes.
    const mount = `mount -t tmpfs -o size=${DISK_MIB}m none "$1" && echo mounted && cat`;
    this.#holder = spawn('unshare', ['-m', 'sh', '-c', mount, 'sh', this.#path]);
    this.member = new Server({
      ...address,
      command: ['nsenter', ...this.#inside(), ...nodeCommand()],
      dataDir: `${this.#path}/data`,
      flags: ['--snapshot-count=20'],
    });
  }

  static async make(): Promise<SmallDisk> {
    const disk = new SmallDisk(await freeAddress());
    await new Promise<void>((resolve) => {
      disk.#holder.stdout?.once('data', () => resolve());
    });
    return disk;
  }

  /** Runs a script with the mount point as $1, and returns its output. */
  shell(script: string): string {
    const args = [...this.#inside(), 'sh', '-c', script, 'sh', this.#path];
    return execFileSync('nsenter', args, { encoding: 'utf8', stdio: 'pipe' });
  }

  /** Flushes the backend and waits for its background writes. */
  async settle(): Promise<void> {
    await post(this.member, 'maintenance/hash');
    const sizes: string[] = [];
    await until('nothing is written any more', () => {
      sizes.push(this.shell('du -sk "$1"'));
      return sizes.length > 20 && new Set(sizes.slice(-20)).size === 1;
    });
  }

  /** Leaves at most `kib` KiB free; the member may be writing too. */
  fill(kib: number): void {
    const free = Number(this.shell('df -k --output=avail "$1" | tail -1'));
    this.shell(`dd if=/dev/zero of="$1/filler" bs=1k count=${free - kib} 2>&1 || true`);
  }

  async start(): Promise<void> {
    await this.member.start();
    // Unlike the harness, this does not accept a NOSPACE alarm.
    expect((await fetch(`${this.member.url}/health`)).status).toBe(200);
  }

  /** Whether it was acknowledged. */
  async put(i: number): Promise<boolean> {
    const key = base64(`k${i % KEYS}`);
    const value = randomBytes(VALUE_BYTES).toString('base64');
    const answer = await post(this.member, 'kv/put', { key, value }).catch(() => null);
    if (answer?.status !== 200) {
      this.#unanswered.set(key, value);
      return false;
    }
    this.acknowledged.set(key, value);
    return true;
  }

  /** Keys that do not hold what was acknowledged last. */
  async lost(): Promise<string[]> {
    const lost: string[] = [];
    for (const [key, value] of this.acknowledged) {
      const { kvs } = await postJson(this.member, 'kv/range', { key });
      const found = kvs?.[0]?.value;
      if (found !== value && found !== this.#unanswered.get(key)) lost.push(key);
    }
    return lost;
  }

  async remove(): Promise<void> {
    try {
      await this.member.close();
    } finally {
      this.#holder.stdin?.end();
      await once(this.#holder, 'close');
      rmSync(this.#path, { recursive: true });
    }
  }

  #inside(): string[] {
    return ['-t', String(this.#holder.pid), '-m', `--wd=${process.cwd()}`];
  }
}

describe.runIf(canMount())('when the disk fills up', { timeout: 120_000 }, () => {
  let disk: SmallDisk;

  beforeEach(async () => {
    disk = await SmallDisk.make();
    await disk.start();
  }, 60_000);

  afterEach(() => disk.remove());

  async function putMany(count: number): Promise<void> {
    for (let i = 0; i < count; i++) expect(await disk.put(i)).toBe(true);
  }

  it('during puts, the member logs the cause, exits, and loses no write', async () => {
    for (let i = 0; await disk.put(i); i++) expect(i).toBeLessThan(10_000);
    expect((await disk.member.ended()).code).toBe(1);
    expect(disk.member.log).toMatch(/"fatal".*"member failed".*no space left on device/i);
    disk.shell(`mount -o remount,size=${4 * DISK_MIB}m "$1"`);
    await disk.start();
    expect(await disk.lost()).toEqual([]);
    expect(await disk.put(0)).toBe(true);
  });

  it('during a compaction, the member stops, and compacts after a restart', async () => {
    await putMany(4 * KEYS);
    disk.fill(0);
    const compaction = { revision: String(4 * KEYS), physical: true };
    await post(disk.member, 'kv/compaction', compaction).catch(() => null);
    // The WAL is preallocated, so puts succeed until the backend is flushed.
    for (let i = 0; i < 1000 && (await disk.put(i)); i++);
    expect((await disk.member.ended()).code).toBe(1);
    expect(disk.member.log).toMatch(/"fatal".*"member failed".*no space left on device/i);
    disk.shell('rm "$1/filler"');
    await disk.start();
    expect(await disk.lost()).toEqual([]);
    await post(disk.member, 'kv/compaction', compaction);
    const early = await postText(disk.member, 'kv/range', { key: base64('k0'), revision: '3' });
    expect(early).toContain('required revision has been compacted');
  });

  it('a compaction succeeds and loses nothing, even without space to move large values', async () => {
    await putMany(4 * KEYS);
    // After a restart, new values go to another file.
    await disk.member.stop();
    await disk.start();
    disk.fill(2500);
    const compaction = { revision: String(4 * KEYS), physical: true };
    expect((await post(disk.member, 'kv/compaction', compaction)).status).toBe(200);
    await disk.settle();
    expect(await disk.put(0)).toBe(true);
    disk.shell('rm "$1/filler"');
    expect(await disk.lost()).toEqual([]);
  });

  it('a defragmentation fails for lack of space, and the member keeps serving', async () => {
    await putMany(4 * KEYS);
    const revision = String(3 * KEYS);
    await post(disk.member, 'kv/compaction', { revision, physical: true });
    await disk.settle();
    disk.fill(2000);
    const refused = await post(disk.member, 'maintenance/defragment');
    expect(refused.status).toBe(500);
    expect(await refused.text()).toContain('no space left on device');
    expect(disk.member.log).toMatch(/"warn".*"failed to defragment"/);
    expect(await disk.put(0)).toBe(true);
    disk.shell('rm "$1/filler"');
    expect((await post(disk.member, 'maintenance/defragment')).status).toBe(200);
    expect(await disk.lost()).toEqual([]);
  });
});
