// Power cuts while a data directory is converted: from an earlier format, or from or to Go's etcd.
import { expect, it } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import { referenceProgram } from '../../support/go-programs.mjs';
import { builtRelease } from '../../support/releases.mjs';
import { fill, readAll } from '../member.ts';
import { newNodes } from '../nodes.ts';
import {
  expectRecovery,
  flagsOf,
  hasState,
  member,
  onEachFileSystem,
  program,
  succeeds,
  sweep,
  volume,
  withClient,
} from './sweep.ts';

const EXCHANGE = ['rename .*/db.old$', 'rename .*/db$'];
const goEtcd = async () => [
  await referenceProgram('etcd'),
  '--heartbeat-interval=10',
  '--election-timeout=100',
];

async function writtenBy(command: readonly string[]) {
  const node = must((await newNodes(1))[0], 'a member');
  const server = volume.spawn([...command, ...flagsOf(node, node.dataDir), '--snapshot-count=10']);
  await server.ready();
  const expected = await withClient(node, (client) => fill(client, 0).then(() => readAll(client)));
  await server.stop();
  return { node, template: node.dataDir, isWhole: hasState(expected) };
}

onEachFileSystem(() => {
  it.each(['0.1.0', '0.2.0'])(
    'a member survives a power cut while migrating a data directory of release %s',
    async (version) => {
      const { node, template, isWhole } = await writtenBy(
        program('etcd', await builtRelease(version)),
      );
      const begun = 'migrating the backend';
      await sweep({
        template,
        command: member(node),
        begun,
        from: '/db/1/',
        until: '/wal',
        needs: '/db/1/.*ldb',
        commits: ['rename .*/FORMAT$', 'rename .*/db/CURRENT$'],
        perform: (server) => server.ready(),
        async check({ log }) {
          const next = await expectRecovery(node, isWhole);
          if (log.includes('migrated the backend')) expect(next).not.toContain(begun);
        },
      });
    },
  );

  it("a member survives a power cut while taking over a directory of Go's etcd", async () => {
    const { node, template, isWhole } = await writtenBy(await goEtcd());
    const begun = 'taking over the data directory';
    await sweep({
      template,
      command: member(node),
      begun,
      from: '/db.next',
      until: '/snap/db/',
      needs: '/db.next/.*ldb',
      commits: EXCHANGE,
      perform: (server) => server.saw('took over the data directory'),
      async check({ isFinished }) {
        const next = await expectRecovery(node, isWhole);
        if (isFinished) expect(next).not.toContain(begun);
      },
    });
  });

  it('a data directory survives a power cut during migrate --to-etcd', async () => {
    const { node, template, isWhole } = await writtenBy(program('etcd'));
    const command = [...program('etcdutl'), 'migrate', '--to-etcd', volume.dataDir];
    await sweep({
      template,
      command,
      from: '/db.next',
      commits: EXCHANGE,
      needs: '/db.next$',
      perform: succeeds,
      async check({ isFinished }) {
        if (!isFinished) await volume.run(...command);
        await volume.spawn([...(await goEtcd()), ...flagsOf(node)]).ready();
        await withClient(node, isWhole);
      },
    });
  });
});
