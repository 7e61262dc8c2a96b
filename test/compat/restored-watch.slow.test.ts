// A client that resumes its watch on a cluster whose revision has gone back.
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/index.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { freeAddresses, initialClusterOf } from '../support/member-flags.ts';
import { gatewayPut } from '../support/post.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import type { Server } from '../support/server.ts';

const ours = (name: string) => [process.execPath, `dist/${name}.js`];
const run = ([file = '', ...args]: readonly string[]) => promisify(execFile)(file, args);
const WRITES = 50;

async function firstEvent({ url }: Server, revision: number) {
  const client = await connect(url);
  onTestFinished(() => client.close());
  for await (const event of await client.watch('k', { from: revision })) return event;
  throw new Error('the watch has ended');
}

it.each(["Go's", 'our'])(
  'is told to list again after a restore by %s etcdutl, also by a member that joined later',
  async (maker) => {
    await using cluster = ProcessCluster.of(await freeAddresses(2));
    const [first, second] = cluster.members as [Server, Server];
    const alone = `--initial-cluster=${initialClusterOf([first])}`;
    const backup = `${first.dataDir}.db`;
    await first.start([alone]);
    for (let i = 0; i < WRITES; i++) await gatewayPut(first, 'k');
    await run([...ours('etcdctl'), `--endpoints=${first.url}`, 'snapshot', 'save', backup]);
    await first.kill();
    await first.wipe();
    await run([
      ...(maker === 'our' ? ours('etcdutl') : [await referenceProgram('etcdutl')]),
      ...['snapshot', 'restore', backup, alone, `--name=${first.name}`],
      ...[`--data-dir=${first.dataDir}`, `--initial-advertise-peer-urls=${first.peerUrl}`],
    ]);
    await first.start([alone]);
    await second.start([`--ext-join=${first.url}`]);
    for (const member of [first, second]) {
      await expect(firstEvent(member, 2 * WRITES)).rejects.toThrow('compacted');
      expect(await firstEvent(member, WRITES)).toMatchObject({ key: 'k' });
    }

    // The first member remembers the restore after the log has outgrown the revisions.
    const client = await connect(first.url);
    onTestFinished(() => client.close());
    for (let i = 0; i < WRITES; i++) await client.delete('missing');
    await first.stop();
    await first.start();
    await expect(firstEvent(first, 2 * WRITES)).rejects.toThrow('compacted');
  },
);
