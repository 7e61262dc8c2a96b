import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { Program } from './program.ts';
import { SlowDisk } from './slow-disk.ts';

async function started(delayMs: number, script: string) {
  const directory = mkdtempSync(join(tmpdir(), 'slow-disk-test-'));
  const disk = await SlowDisk.create(directory);
  disk.delaySyncs(delayMs);
  const command = [process.execPath, '-e', `const fd = fs.openSync('file', 'w'); ${script}`];
  const program = new Program(disk.within(command), {
    cwd: directory,
    env: { UV_USE_IO_URING: '1' },
  });
  onTestFinished(async () => {
    await program.close();
    rmSync(directory, { recursive: true });
  });
  return { disk, program };
}

describe.runIf(process.platform === 'linux')('the slow-disk test helper', () => {
  it.each(['fsyncSync(fd)', 'fdatasyncSync(fd)', 'fdatasync(fd, () => {})'])(
    'delays and counts a call of %s',
    async (call) => {
      const timer = "const t = Date.now(); process.on('exit', () => console.log(Date.now() - t));";
      const { disk, program } = await started(300, `${timer} fs.${call}`);
      expect((await program.end()).code).toBe(0);
      expect(Number(program.output)).toBeGreaterThanOrEqual(295);
      expect(disk.delayedSyncs).toBe(1);
    },
  );

  it('blocks an fsync until the delay is lifted, and counts only the delayed fsyncs', async () => {
    const { disk, program } = await started(Infinity, 'fs.fsyncSync(fd); fs.fsyncSync(fd)');
    await expect.poll(() => disk.delayedSyncs).toBe(1);
    expect(program.isRunning).toBe(true);
    disk.delaySyncs(0);
    expect((await program.end()).code).toBe(0);
    expect(disk.delayedSyncs).toBe(1);
  });

  it('runs the real sync after the delay', async () => {
    const { program } = await started(1, 'fs.fsyncSync(999)');
    await program.end();
    expect(program.log).toContain('EBADF');
  });
});
