// The power cut itself: it loses what was not synced, and reaches only the test's own mount.
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { onEachFileSystem, volume } from './sweep.ts';

onEachFileSystem(() => {
  it.each([
    ['sync b', 'sync /b'],
    ['unlink "$0/a"', 'unlink /a'],
  ])(
    'a simulated power cut at the command "%s" keeps synced data and loses unsynced data',
    async (last, cut) => {
      const script = `cd "$0"; echo kept >a; sync a .; echo lost >b; exec ${last}`;
      const shell = volume.spawnToCut(['sh', '-c', script, volume.path], { from: '.' }, 3);
      expect((await shell.end()).signal).toBe('SIGKILL');
      expect(await volume.powerCycle()).toEqual({ calls: ['sync /a', 'sync /', cut], cut });
      const [a, b] = [volume.outside('a'), volume.outside('b')];
      expect(readFileSync(a, 'utf8')).toBe('kept\n');
      expect(existsSync(b) ? readFileSync(b, 'utf8') : '').not.toContain('lost');
    },
  );

  // Both targets are mounts of this test, so a broken guard could harm nothing else.
  it("the power-cut helper refuses to cut the power of any file system but the test's own image", async () => {
    const other = join(volume.path, 'other');
    await volume.run('mount', '--mkdir', '-t', 'tmpfs', 'none', other);
    for (const [setting, target, reason] of [
      [`CUT_MOUNT=${other}`, other, 'not a loop device'],
      [`CUT_IMAGE=${other}`, volume.path, 'the loop device has another image'],
    ] as const) {
      const sync = volume.spawnToCut(['env', setting, 'sync', target], { from: '.' }, 1);
      expect((await sync.end()).code).toBe(99);
      expect(sync.log).toContain(reason);
      await volume.run('touch', join(target, 'still-writable'));
    }
  });
});
