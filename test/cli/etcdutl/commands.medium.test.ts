// No command reports success for a file that cannot be restored, or for work that it has not done.
import { createHash } from 'node:crypto';
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { type Command, nameOf, type Program } from '../../../src/cli/commands/command.ts';
import { etcdctl } from '../../../src/cli/etcdctl/program.ts';
import { executeV2 } from '../../../src/cli/etcdctl/v2/program.ts';
import { etcdutl } from '../../../src/cli/etcdutl/commands.ts';
import { runCommand } from '../../support/command.ts';
import { startEtcd } from '../../support/kit.ts';
import { Program as Process } from '../../support/program.ts';
import { v2 } from '../../support/v2.ts';
import { copyOf, DB, newPath, utl } from './support.ts';

describe('snapshot status and restore', () => {
  const VALUE = 'a value that is easy to find';
  let backup: string;

  beforeAll(async () => {
    backup = newPath('backup.db');
    const etcd = await startEtcd();
    await etcd.client.put('key', VALUE);
    await runCommand(etcdctl, ['--endpoints', etcd.clientUrls.join(), 'snapshot', 'save', backup]);
    await etcd.close();
  });

  const replaced = (bytes: Buffer, from: string, to: string): Buffer =>
    Buffer.from(bytes.toString('latin1').replaceAll(from, to), 'latin1');
  const withHash = (bytes: Buffer): Buffer =>
    Buffer.concat([bytes, createHash('sha256').update(bytes).digest()]);

  it.each<[string, (bytes: Buffer) => Buffer, string]>([
    ['a changed value', (bytes) => replaced(bytes, 'easy', 'hard'), 'expected sha256'],
    ['no hash', (bytes) => bytes.subarray(0, -32), 'missing hash'],
    ['a cut hash', (bytes) => bytes.subarray(0, -1), 'missing hash'],
    [
      'no bucket for leases',
      (bytes) => withHash(replaced(bytes.subarray(0, -32), 'lease', 'least')),
      'no bucket lease',
    ],
    ['other content', () => Buffer.from('not a snapshot'), 'invalid'],
  ])('both refuse a file with %s', async (_, change, reason) => {
    const path = newPath('bad.db');
    writeFileSync(path, change(readFileSync(backup)));
    const refused = { code: 1, stdout: '', stderr: expect.stringContaining(reason) };
    for (const program of [etcdutl, etcdctl]) {
      expect(await runCommand(program, ['snapshot', 'status', path])).toEqual(refused);
      expect(
        await runCommand(program, ['snapshot', 'restore', path, '--data-dir', newPath()]),
      ).toEqual(refused);
    }
  });

  it('status accepts a snapshot without a hash if --skip-hash-check is set', async () => {
    const path = newPath('copied.db');
    writeFileSync(path, readFileSync(backup).subarray(0, -32));
    const expected = await utl('snapshot', 'status', backup);
    expect(await utl('snapshot', 'status', path, '--skip-hash-check')).toEqual({
      ...expected,
      code: 0,
    });
  });

  it('are available as etcdctl subcommands', async () => {
    const dataDir = newPath();
    const { stdout } = await runCommand(etcdctl, ['snapshot', 'status', backup]);
    expect(stdout).toMatch(/^[0-9a-f]+, 2, \d+, \d+ kB\n$/);
    const words = ['--endpoints=127.0.0.1:1', 'snapshot', 'restore', backup, '--data-dir', dataDir];
    expect((await runCommand(etcdctl, words)).code).toBe(0);
    const etcd = await startEtcd({ dataDir });
    expect(await etcd.dump().finally(() => etcd.close())).toEqual({ key: VALUE });
  });
});

describe('an unknown subcommand', () => {
  function groups({ commands }: Command, path: readonly string[] = []): (readonly string[])[] {
    if (commands === undefined) return [];
    return [path, ...commands.flatMap((one) => groups(one, [...path, nameOf(one)]))];
  }

  it.each<[string, Program]>([
    ['etcdctl', etcdctl],
    ['etcdutl', etcdutl],
  ])('makes %s exit with 1 in every command group', async (_, program) => {
    for (const path of groups(program)) {
      const endings = [['nosuch'], ['nosuch', '--help'], ['--', 'nosuch'], ['']];
      for (const words of [
        ...endings.map((end) => [...path, ...end]),
        ['help', ...path, 'nosuch'],
      ]) {
        const failed = { code: 1, stdout: '', stderr: expect.stringMatching(/unknown/i) };
        expect(await runCommand(program, words), words.join(' ')).toEqual(failed);
      }
      expect((await runCommand(program, path)).code).toBe(0);
    }
  });

  it.each(['', 'member', 'user', 'role', 'auth'])(
    'makes the v2 etcdctl exit with 1 in the command group "%s"',
    async (group) => {
      const words = [group, 'nosuch'].filter((word) => word !== '');
      expect(await executeV2(words, { out() {}, err() {} })).toBe(1);
    },
  );

  it.each(['', 'lab', 'lab patroni', 'gateway', 'grpc-proxy'])(
    'makes etcd-node exit with an error in the command group "%s"',
    async (group) => {
      const words = `${group} nosuch`.trim().split(' ');
      const program = new Process([process.execPath, 'dist/etcd.js', ...words]);
      const { code } = await program.end().finally(() => program.close());
      expect(code).toBeGreaterThan(0);
      expect(program.log).toContain('nosuch');
    },
  );

  it('is not reported for an abbreviation of a known subcommand', async () => {
    expect((await utl('s', 's')).stderr).toContain('snapshot status requires');
    expect((await runCommand(etcdctl, ['snapshot', 's'])).stderr).toContain(
      'snapshot save expects',
    );
  });
});

describe('migrate --to-etcd', () => {
  it.each(['the backend', 'the WAL only'])(
    'requires --force to drop v2 keys that are stored in %s',
    async (place) => {
      const dataDir = newPath();
      await (await startEtcd({ dataDir })).close();
      const earlier = copyOf(join(dataDir, DB));
      const first = await startEtcd({ dataDir, enableV2: true });
      await v2(first.clientUrls.join(), 'PUT /keys/key?value=kept').finally(() => first.close());
      if (place === 'the WAL only') {
        rmSync(join(dataDir, DB), { recursive: true });
        cpSync(earlier, join(dataDir, DB), { recursive: true });
      }
      rmSync(join(dataDir, `${DB}.digest`));
      expect(await utl('migrate', '--to-etcd', dataDir)).toMatchObject({
        code: 1,
        stderr: expect.stringMatching(/v2 keys.*cluster version 3\.7.*--force/),
      });
      expect(readdirSync(join(dataDir, 'member/snap'))).toEqual(['db']);
      const second = await startEtcd({ dataDir, enableV2: true });
      const { text } = await v2(second.clientUrls.join(), 'GET /keys/key').finally(() =>
        second.close(),
      );
      expect(text).toContain('kept');
      expect(await utl('migrate', '--to-etcd', dataDir, '--force')).toMatchObject({
        code: 0,
        stderr: expect.stringContaining('without the v2 data'),
      });
    },
  );
});
