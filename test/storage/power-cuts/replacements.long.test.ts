// Power cuts while a member installs a snapshot or repairs its backend.
import { existsSync } from 'node:fs';
import { cp, readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { fill, readAll } from '../member.ts';
import { cluster, damageValue, type Node, remove } from '../nodes.ts';
import {
  expectRecovery,
  hasState,
  member,
  type Operation,
  onEachFileSystem,
  sweep,
  volume,
} from './sweep.ts';

const PEERS = { snapshotCatchupEntries: 1, heartbeatInterval: 30, electionTimeout: 300 };
const REBUILT = 'rebuilt the backend';

/** Returns a function that restarts the peers with the data that they have now. */
async function rewinding(...peers: Node[]): Promise<() => Promise<void>> {
  const stop = () => Promise.all(peers.map(({ etcd }) => etcd.close()));
  await stop();
  for (const { dataDir } of peers) await cp(dataDir, `${dataDir}.saved`, { recursive: true });
  return async () => {
    await stop();
    for (const { dataDir } of peers) {
      await remove(dataDir);
      await cp(`${dataDir}.saved`, dataDir, { recursive: true });
    }
    await Promise.all(peers.map((peer) => peer.start(PEERS)));
  };
}

async function damageManifest({ db }: Node): Promise<void> {
  for (const name of await readdir(db, { recursive: true })) {
    if (name.includes('MANIFEST')) await writeFile(join(db, name), 'not a manifest');
  }
}

function rebuild(node: Node, source: string, expected: unknown): Operation {
  return {
    template: node.dataDir,
    command: member(node),
    begun: 'backend is damaged; rebuilding it',
    from: '/db.rebuilding',
    until: '/snap/db/',
    commits: ['rename .*/db.next$', 'rename .*/db.damaged$', 'rename .*/db$'],
    needs: '/db.rebuilding/.*large/',
    async perform(server) {
      await server.saw(REBUILT);
      await server.saw(`"source":"${source}"`);
    },
    check: ({ isFinished }) => expectRecovery(node, hasState(expected), { mayRepair: !isFinished }),
  };
}

onEachFileSystem(() => {
  it('a member survives a power cut during a snapshot install', async () => {
    const { leader, follower, third } = await cluster(3, 'restored', PEERS);
    await follower.etcd.close();
    await fill(leader.etcd.client, 0);
    await readAll(third.etcd.client);
    const expected = await readAll(leader.etcd.client);
    await sweep({
      template: follower.dataDir,
      command: member(follower),
      begun: 'receiving database snapshot',
      from: '/db/2/',
      commits: ['rename .*/FORMAT$'],
      needs: '/db/2/.*ldb',
      prepare: await rewinding(leader, third),
      async perform(server, signal) {
        await server.saw('applied snapshot');
        const former = volume.outside('data/member/snap/db/1');
        await expect.poll(() => signal.aborted || !existsSync(former), { interval: 5 }).toBe(true);
      },
      async check({ isFinished }) {
        const log = await expectRecovery(follower, hasState(expected));
        if (isFinished) expect(log).not.toContain('applied snapshot');
      },
    });
  });

  it('a member survives a power cut during a repair from the WAL', async () => {
    const { leader: node } = await cluster(1, 'new');
    const expected = await readAll(node.etcd.client);
    await node.etcd.close();
    await damageManifest(node);
    await sweep(rebuild(node, 'wal', expected));
  });

  it('a member survives a power cut during a repair from a peer', async () => {
    const { leader, follower, third } = await cluster(3, 'restored', PEERS);
    const expected = await readAll(leader.etcd.client);
    await follower.etcd.close();
    await damageManifest(follower);
    await sweep({
      ...rebuild(follower, 'peer', expected),
      prepare: await rewinding(leader, third),
    });
  });

  it('a member survives a power cut while replacing a damaged value', async () => {
    const { leader, follower, third } = await cluster(3, 'restored', PEERS);
    const expected = await readAll(leader.etcd.client);
    await follower.etcd.close();
    await damageValue(follower);
    const flags = ['--ext-scrub-interval=100ms'];
    await sweep({
      template: follower.dataDir,
      command: member(follower, ...flags),
      begun: 'found damage in the backend',
      from: 'sync .*/large/',
      commits: [],
      needs: '/large/',
      prepare: await rewinding(leader, third),
      perform: (server) => server.saw('replaced damaged values'),
      check: ({ isFinished }) =>
        expectRecovery(
          follower,
          (client) => follower.healed().then(() => hasState(expected)(client)),
          { mayRepair: !isFinished, flags },
        ),
    });
  });
});
