// Power cuts while a backup is written or restored. Go's etcdutl judges the files.
import { existsSync, readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { expect, it } from 'vitest';
import { referenceProgram } from '../../support/go-programs.mjs';
import { cluster, remove, root } from '../nodes.ts';
import { noise } from '../rows.ts';
import {
  expectRecovery,
  flagsOf,
  member,
  onEachFileSystem,
  program,
  succeeds,
  sweep,
  volume,
} from './sweep.ts';

async function filled() {
  const { leader: node } = await cluster(1, 'new');
  await node.etcd.client.put('several syncs', noise('value', 200_000).toString('hex'));
  const keys = await node.etcd.client.getAll({ prefix: '' });
  const { hash } = await node.etcd.client.rpc.hashKV({ revision: 0 });
  const save = [...program('etcdctl'), `--endpoints=${node.url}`, 'snapshot', 'save'];
  return { node, keys, hash, save };
}

/** The names of the finished backups, each of which must restore to the given hash. */
async function restorable(hash: number): Promise<string[]> {
  const [etcdutl, target] = [await referenceProgram('etcdutl'), join(root, 'restored')];
  const names = readdirSync(volume.outside('backups')).filter((name) => name.endsWith('.db'));
  for (const name of names) {
    const path = join(volume.path, 'backups', name);
    await volume.run(etcdutl, 'snapshot', 'restore', path, `--data-dir=${target}`);
    expect(await volume.run(etcdutl, 'hashkv', join(target, 'member/snap/db'))).toContain(
      `${hash},`,
    );
    await remove(target);
  }
  return names;
}

onEachFileSystem(() => {
  it('a power cut while a scheduled backup replaces the last one leaves a valid backup', async () => {
    const { node, keys, hash } = await filled();
    await node.etcd.close();
    const dir = `--ext-backup-dir=${volume.path}/backups`;
    await sweep({
      template: node.dataDir,
      command: member(node, dir, '--ext-backup-interval=1s', '--ext-backup-retention=1'),
      begun: 'saved backup',
      from: '-2.db.part',
      until: '-3.db.part',
      commits: ['rename .*-2.db$'],
      needs: 'part$',
      perform: (server) => server.saw('-2.db"'),
      async check({ log }) {
        const reported = [...log.matchAll(/"saved backup".*"path":"(.*?)"/g)].at(-1)?.[1];
        expect(await restorable(hash)).toContain(basename(reported ?? ''));
        await expectRecovery(node, async (client) =>
          expect(await client.getAll({ prefix: '' })).toEqual(keys),
        );
      },
    });
  });

  it('a power cut during snapshot save leaves a valid snapshot or none', async () => {
    const { hash, save } = await filled();
    await sweep({
      command: [...save, `${volume.path}/backups/saved.db`],
      begun: 'fetching snapshot',
      from: 'saved.db.part',
      commits: ['rename .*/saved.db$'],
      needs: 'part$',
      perform: succeeds,
      async check({ isFinished }) {
        const names = await restorable(hash);
        if (isFinished) expect(names).toEqual(['saved.db']);
      },
    });
  });

  it('a power cut during snapshot restore never leaves partial data that a member serves', async () => {
    const { node, keys, save } = await filled();
    const file = join(root, 'saved.db');
    await volume.run(...save, file);
    await node.etcd.close();
    const flags = flagsOf(node).filter((flag) => /^--(name|data-dir|initial)/.test(flag));
    await sweep({
      command: [...program('etcdutl'), 'snapshot', 'restore', file, ...flags],
      begun: 'restoring snapshot',
      from: '/member.restoring',
      commits: ['rename .*/member$'],
      needs: 'ldb$',
      perform: succeeds,
      async check({ isFinished }) {
        if (isFinished || existsSync(volume.outside('data/member'))) {
          await expectRecovery(node, async (client) =>
            expect(await client.getAll({ prefix: '' })).toEqual(keys),
          );
        } else if (existsSync(volume.outside('data/member.restoring'))) {
          // A service that starts at boot must not take the remains for a new, empty member.
          await expect(volume.spawn(member(node)).ready()).rejects.toThrow(
            /ended before.*has not finished/s,
          );
        }
      },
    });
  });
});
