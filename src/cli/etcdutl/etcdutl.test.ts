// Tests that have no differential counterpart against etcd's tool.
import { existsSync } from 'node:fs';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { utl } from '../../../test/cli/etcdutl/support.ts';
import { metaRows } from '../../base/buckets.ts';
import { limits } from '../../base/limits.ts';
import { LevelEngine } from '../../storage/level-engine.ts';
import { snapshotStatus } from './snapshot-status.ts';

describe('shell completion', () => {
  it.each([
    [['snap'], 'snapshot\tManages etcd node snapshots\n:4\n'],
    [['snapshot', 'restore', '--data-dir', ''], ':16\n'],
    [['snapshot', 'status', ''], ':0\n'],
    [['version', '-w', 'j'], 'fields\njson\nprotobuf\nsimple\ntable\n:0\n'],
    [['completion', 'b'], 'bash\n:4\n'],
    [['bogus', ''], ':0\n'],
  ])('suggests completions for %j', async (words, proposals) => {
    expect(await utl('__complete', ...words)).toEqual({ code: 0, stdout: proposals, stderr: '' });
  });

  it.each(['bash', 'zsh', 'fish', 'powershell'])('has a script for %s', async (shell) => {
    const { code, stdout } = await utl('completion', shell);
    expect(code).toBe(0);
    expect(stdout).toContain('__complete');
  });
});

describe('migrate', () => {
  it('accepts the current storage version and rejects any other', async () => {
    const dir = await mkdtemp(join(tmpdir(), 'etcdutl-'));
    try {
      const engine = await LevelEngine.open(join(dir, 'member/snap/db'));
      await engine.write([{ key: metaRows.storageVersion, value: Buffer.from('3.7.0') }]);
      await engine.close();
      const to = (version: string) =>
        utl('migrate', '--data-dir', dir, '--target-version', version);
      expect((await to('3.7')).stderr).toMatch(
        /storage version up-to-date\t\{"storage-version": "3\.7"\}\n$/,
      );
      expect(await to('3.6')).toMatchObject({
        code: 1,
        stderr: 'Error: a database of storage version "3.7" cannot be migrated to "3.6"\n',
      });
    } finally {
      await rm(dir, { recursive: true, force: true });
    }
  });
});

describe('a snapshot file', () => {
  const SNAPSHOT = join(import.meta.dirname, '../../../test/fixtures/bbolt/snapshot-3keys.db');

  it('is not restored if the key of a revision is malformed', async () => {
    const dir = await mkdtemp(join(tmpdir(), 'etcdutl-'));
    onTestFinished(() => rm(dir, { recursive: true }));
    const [path, target] = [join(dir, 'snapshot.db'), join(dir, 'restored')];
    const text = await readFile(SNAPSHOT, 'latin1');
    await writeFile(path, text.replaceAll('\0\0\x04_', '\0\0\x04^'), 'latin1');
    const { code, stderr } = await utl(
      'snapshot',
      'restore',
      path,
      '--skip-hash-check',
      '--data-dir',
      target,
    );
    expect([code, existsSync(target)]).toEqual([1, false]);
    expect(stderr).toContain('named by a revision');
  });

  it('lets the event loop run while its status is computed, so that a signal can end that', async () => {
    let [batches, turns] = [0, 0];
    await snapshotStatus(SNAPSHOT, true, () => {
      batches++;
      setImmediate(() => turns++);
      // This uses up the turn's time for long work.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2 * limits.longWorkMsPerTurn);
      expect(turns).toBeGreaterThanOrEqual(batches - 2);
    });
    expect(batches).toBeGreaterThan(2);
  });
});
