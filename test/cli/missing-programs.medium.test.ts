// Commands that start a user's program report a missing one as missing, whatever else is on the
// PATH. Expects a fresh build.
import { execFile, spawnSync } from 'node:child_process';
import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  rmdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startEtcd } from '../support/kit.ts';

const [ETCD, ETCDCTL] = [resolve('dist/etcd.js'), resolve('dist/etcdctl.js')];
const isRoot = process.getuid?.() === 0;
/** Root reads any directory unless it gives up these capabilities. */
const AS_USER = isRoot ? ['setpriv', '--bounding-set=-dac_override,-dac_read_search'] : [];
const COMMAND = [...AS_USER, 'env'];
const canRun = spawnSync(COMMAND[0] ?? '', COMMAND.slice(1)).status === 0;

const directory = mkdtempSync(join(tmpdir(), 'missing-programs-'));
mkdirSync(join(directory, 'unreadable'), { mode: 0 });
writeFileSync(join(directory, 'file'), '');
chmodSync(directory, 0o755);
beforeAll(() => {
  if (!canRun) return;
  symlinkSync('/bin/sh', join(directory, 'sh'));
  symlinkSync('/usr/bin/id', join(directory, 'id'));
  writeFileSync(join(directory, 'postgres'), '#!/bin/sh\necho 15\n', { mode: 0o755 });
});
afterAll(() => {
  rmdirSync(join(directory, 'unreadable'));
  rmSync(directory, { recursive: true });
});

describe.runIf(canRun && process.platform !== 'win32').each(['unreadable', 'file'])(
  'with an unusable entry (%s) on the PATH',
  (entry) => {
    const [program = '', ...args] = [...COMMAND, `PATH=${directory}:${join(directory, entry)}`];
    const node = (...words: string[]) =>
      promisify(execFile)(program, [...args, process.execPath, ...words], { timeout: 60_000 });

    it.each([
      ['missing', 127, 'command not found'],
      ['file', 127, 'command not found'],
      [join(directory, 'file'), 126, 'permission denied'],
    ])(
      'etcd-node run gives a shell\'s error and exit code if it cannot execute the program "%s"',
      async (name, code, cause) => {
        const stderr = `${name}: ${cause}\n`;
        await expect(node(ETCD, 'run', '--', name)).rejects.toMatchObject({ code, stderr });
      },
    );

    it.each(['lock a', 'watch a --rev=1 --'])(
      'etcdctl %s prints Go\'s "executable file not found" error for a missing program',
      async (words) => {
        await using etcd = await startEtcd({ seed: { a: '1' } });
        const ended = node(
          ETCDCTL,
          `--endpoints=${etcd.clientUrls}`,
          ...words.split(' '),
          'missing',
        );
        await expect(ended).rejects.toMatchObject({
          code: 1,
          stderr: expect.stringContaining('exec: "missing": executable file not found in $PATH'),
        });
      },
    );

    // Under root, the lab first looks up the user postgres.
    const hasUser = !isRoot || spawnSync('id', ['postgres']).status === 0;
    it.runIf(hasUser)('the Patroni lab reports that Patroni is not installed', async () => {
      const flags = ['--dir', join(directory, 'lab'), '--postgres-bin', directory];
      await expect(node(ETCD, 'lab', 'patroni', ...flags)).rejects.toThrow(
        'Patroni is not installed',
      );
    });
  },
);
