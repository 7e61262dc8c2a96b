// Power cuts of a single member under load: every acknowledged write survives, and none by half.
import { expect, it } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import type { EtcdClient } from '../../../src/index.ts';
import { fill, readAll } from '../member.ts';
import { cluster, newNodes } from '../nodes.ts';
import { noise } from '../rows.ts';
import {
  attempt,
  expectRecovery,
  flagsOf,
  hasState,
  member,
  type Operation,
  onEachFileSystem,
  program,
  READY,
  sweep,
  volume,
  withClient,
} from './sweep.ts';

const WRITERS = [0, 1, 2, 3];
const LOST = 'acknowledged writes survive';

interface Load {
  readonly rounds: number;
  readonly bytes?: number;
  readonly flags?: readonly string[];
  readonly isNew?: boolean;
  readonly afterwards?: (client: EtcdClient, signal: AbortSignal) => Promise<unknown>;
}

/** Each transaction of a writer adds a key and overwrites that writer's counter. */
async function load({ rounds, bytes, flags = [], isNew = false, afterwards }: Load) {
  const node = must((await newNodes(1))[0], 'a member');
  if (!isNew) {
    const first = volume.spawn([...program('etcd'), ...flagsOf(node, node.dataDir)]);
    await first.ready();
    await first.stop();
  }
  let acknowledged: number[] = [];
  // Blocks of an earlier attempt must not pass for those of this one.
  let attempts = 0;
  const valueAt = (writer: number, i: number) =>
    noise(`${attempts}/${writer}/${i}`, (bytes ?? (i % 3 === 0 ? 6000 : 100)) / 2).toString('hex');
  const put = (key: string, value: string) => ({
    request: {
      case: 'requestPut' as const,
      value: { key: Buffer.from(key), value: Buffer.from(value) },
    },
  });
  async function write(client: EtcdClient, writer: number, signal: AbortSignal): Promise<void> {
    for (let i = 1; i <= rounds; i++) {
      const success = [put(`${writer}/${i}`, valueAt(writer, i)), put(`count${writer}`, `${i}`)];
      await client.rpc.txn({ success }, { signal });
      acknowledged[writer] = i;
    }
  }
  async function compare(client: EtcdClient): Promise<void> {
    let revision = 1;
    for (const writer of WRITERS) {
      const count = Number((await client.get(`count${writer}`)) ?? 0);
      expect(count - (acknowledged[writer] ?? 0), LOST).toBeOneOf([0, 1]);
      expect(await client.count({ prefix: `${writer}/` })).toBe(count);
      for (let i = 1; i <= count; i++) {
        expect((await client.get(`${writer}/${i}`)) === valueAt(writer, i), LOST).toBe(true);
      }
      revision += count;
    }
    expect((await client.rpc.status({})).header?.revision).toBe(revision);
  }
  return {
    ...(isNew ? {} : { template: node.dataDir, begun: READY }),
    command: member(node, '--snapshot-count=20', ...flags),
    async perform(server, signal) {
      acknowledged = [];
      attempts++;
      await server.ready();
      await withClient(node, async (client) => {
        const results = await Promise.allSettled(
          WRITERS.map((writer) => write(client, writer, signal)),
        );
        for (const result of results) if (result.status === 'rejected') throw result.reason;
        await afterwards?.(client, signal);
      });
    },
    needs: '/wal/',
    check: () => expectRecovery(node, compare),
  } satisfies Partial<Operation>;
}

onEachFileSystem(() => {
  it('a member survives a power cut during the first start', async () => {
    const commits = ['rename .*/CREATING', 'rename .*/wal'];
    await sweep({ ...(await load({ rounds: 1, isNew: true })), from: '.', commits });
  });

  it('a member survives a power cut during the recovery from a kill', async () => {
    const { leader: node } = await cluster(1, 'restored');
    await node.etcd.close();
    const first = volume.spawn([
      ...program('etcd'),
      ...flagsOf(node, node.dataDir),
      '--snapshot-count=10',
    ]);
    await first.ready();
    const expected = await withClient(node, (client) =>
      fill(client, 0).then(() => readAll(client)),
    );
    // So the backend's log holds a flush, which the next start turns into a table.
    await first.saw('saved snapshot to disk');
    await first.stop('SIGKILL');
    await sweep({
      template: node.dataDir,
      command: member(node),
      from: '.',
      commits: ['rename .*/db/.*CURRENT$'],
      needs: 'ldb$',
      async perform(server) {
        await server.ready();
        // As the next flush would. Until then XFS falls back to the log, and needs no new table.
        await volume.run('sync', `${volume.dataDir}/member/snap/db/1`);
      },
      check: () => expectRecovery(node, hasState(expected)),
    });
  });

  it('a member survives a power cut during writes and flushes', async () => {
    const from = 'sync .*/large/';
    await sweep({ ...(await load({ rounds: 40 })), from, commits: [from] });
  });

  it('a member survives a power cut during a defragmentation after a compaction', async () => {
    const writes = await load({
      rounds: 20,
      isNew: true,
      async afterwards({ rpc }, signal) {
        await rpc.compact({ revision: 70, physical: true }, { signal });
        await rpc.defragment({}, { signal });
      },
    });
    // A new backend has table 2, and this little data makes no other.
    const from = '/db/0*([3-9]|[1-9][0-9]).ldb';
    await sweep({ ...writes, begun: 'defragment', from, needs: from, commits: ['unlink .*ldb'] });
  });

  it('a member survives a power cut during the change to a new WAL segment', async () => {
    const from = 'rename .*/0000000000000001-.*wal$';
    const writes = await load({ rounds: 19, bytes: 1_000_000 });
    await sweep({ ...writes, from, commits: [], until: 'sync .*/0000000000000001-' });
  });

  it('a member loses data in a power cut with --unsafe-no-fsync', async () => {
    const writes = await load({ rounds: 40, flags: ['--unsafe-no-fsync'] });
    const operation = { ...writes, from: '.', commits: [] };
    await expect(attempt(operation, operation, 0)).rejects.toThrow(LOST);
  });
});
