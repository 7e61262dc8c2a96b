import { expect, it } from 'vitest';
import { LoneReplica, SilentPeers } from '../../../test/support/lone-replica.ts';
import { must } from '../../base/assert.ts';
import { EMPTY_BYTES, hexId } from '../../base/types.ts';
import { openStorage } from '../../member/storage.ts';
import { bootstrapMembers } from '../bootstrap/new-cluster.ts';
import { hasMarker } from './markers.ts';

const start = {
  kind: 'new',
  name: 'm1',
  clusterToken: 'token',
  initialCluster: [1, 2, 3].map((n) => ({ name: `m${n}`, peerUrls: [`http://10.0.0.${n}:2380`] })),
} as const;
const idOf = (wanted: string) =>
  must(
    bootstrapMembers(start).find(({ name }) => name === wanted),
    'an initial member',
  ).id;
const [from, to] = [idOf('m2'), idOf('m1')];
const HEARTBEAT = { type: 'heartbeat', from, to, term: 2, context: EMPTY_BYTES } as const;

it('a member stops if its leader counts on entries that its log lacks', async () => {
  const peers = new SilentPeers();
  const lone = await LoneReplica.start({ start, peers });
  peers.events?.message({ ...HEARTBEAT, commit: 4 });
  await lone.clock.settle();
  expect(lone.fatal).toMatchObject([
    { message: expect.stringContaining('it ends at entry 3, but more was acknowledged') },
  ]);
  expect(await hasMarker({ disk: lone.disk, config: lone.options.config }, 'wal-lost')).toBe(true);
});

it('a blank member names the peer whose member list it awaits', async () => {
  const peers = new SilentPeers();
  const lone = await LoneReplica.start({ start, peers });
  await lone.close();
  const dataDir = { disk: lone.disk, engine: lone.engine.restart() };
  const membersAt = () => Promise.reject(new Error('unreachable'));
  const { replica } = await lone.whileRunning(openStorage({ ...lone.options, dataDir, membersAt }));
  replica.start();
  await lone.clock.settle();
  expect(replica.awaited).toBeNull();
  peers.events?.message({ ...HEARTBEAT, commit: 0 });
  await lone.clock.settle();
  expect(replica.awaited).toEqual({
    reason: expect.stringContaining("a peer's member list"),
    members: [`${hexId(from)}=http://10.0.0.2:2380`],
  });
});
