// A failing block device under the real disk: ext4 in a sparse image that is larger than its
// backing store, in a temporary mount namespace. Needs root, Linux and loop devices.

import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { systemDisk } from '../../src/platform/disk.ts';

const MAKE = `
  mount -t tmpfs -o size=6m none "$1" && truncate -s 64M "$1/image" &&
  dd if=/dev/zero of="$1/filler" bs=1M count=1 status=none &&
  mkfs.ext4 -q -O ^has_journal "$1/image" && mkdir "$1/disk" && mount -o loop "$1/image" "$1/disk"`;

function canMake(): boolean {
  const path = mkdtempSync(join(tmpdir(), 'etcd-no-device-'));
  try {
    execFileSync('unshare', ['-m', 'sh', '-c', MAKE, 'sh', path], { stdio: 'ignore' });
    return true;
  } catch {
    return false;
  } finally {
    rmSync(path, { recursive: true });
  }
}

describe.runIf(canMake())('a write error of the device', () => {
  const path = mkdtempSync(join(tmpdir(), 'etcd-failing-device-'));
  let holder: ChildProcess;

  beforeAll(async () => {
    // It ends when its input does.
    holder = spawn('unshare', ['-m', 'sh', '-c', `${MAKE} && echo made && exec cat`, 'sh', path]);
    await new Promise<void>((resolve) => {
      holder.stdout?.once('data', () => resolve());
    });
  });
  afterAll(async () => {
    const ended = new Promise((resolve) => holder.once('exit', resolve));
    holder.stdin?.end();
    await ended;
    rmSync(path, { recursive: true });
  });

  it('fails the next sync, even if preallocation has already reported the error', async () => {
    const inside = `/proc/${holder.pid}/root${path}`;
    const file = await systemDisk.open(`${inside}/disk/log`, 'create');
    file.write(0, Buffer.alloc(8192, 1));
    await file.sync();
    file.write(8000, Buffer.alloc(100, 2));
    await expect(file.allocate(32 * 1024 * 1024)).rejects.toThrow(/ENOSPC|EIO/);
    // From now on it works again, but what it has lost is lost.
    rmSync(`${inside}/filler`);
    expect(() => file.syncNow()).toThrow(/ENOSPC|EIO/);
    await file.close();
  });
});
