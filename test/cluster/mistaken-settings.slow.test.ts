// Member processes whose settings could split their cluster or lose writes. Expects a fresh build.
import { rmSync } from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import { freeAddresses, initialClusterOf } from '../support/member-flags.ts';
import { mustPost } from '../support/post.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import type { Server } from '../support/server.ts';

const SPLIT = 'this member is a cluster of its own, and';
const alone = (member: Server) => [`--initial-cluster=${initialClusterOf([member])}`];
/** The identity that every member has after a start without settings. */
const DEFAULTS = [
  '--name=default',
  '--initial-advertise-peer-urls=http://localhost:2380',
  '--initial-cluster=default=http://localhost:2380',
];

async function twoMembers() {
  const cluster = ProcessCluster.of(await freeAddresses(2));
  onTestFinished(() => cluster.close());
  return cluster.members as [Server, Server];
}

async function ranAlone(flagsOf: (member: Server) => readonly string[] = alone) {
  const members = await twoMembers();
  await Promise.all(members.map((member) => member.start(flagsOf(member))));
  await Promise.all(members.map((member) => member.stop()));
  return members;
}

async function expectSplit(member: Server): Promise<void> {
  expect(await member.ended()).toMatchObject({ code: 1 });
  expect(member.log).toContain(SPLIT);
}

async function addAsLearner(to: Server, member: Server): Promise<void> {
  await mustPost(to, 'cluster/member/add', { peerURLs: [member.peerUrl], isLearner: true });
  member.spawn(['--initial-cluster-state=existing']);
  await member.ready();
}

describe('of two members that first ran alone', () => {
  it.each([
    ['their own addresses', alone],
    ['the default settings', () => DEFAULTS],
  ])('with %s, the second to get the list never serves', async (_, flagsOf) => {
    const [first, second] = await ranAlone(flagsOf);
    await first.start();
    second.spawn();
    await expectSplit(second);
    expect(second.log).not.toContain('ready to serve client requests');
    await mustPost(first, 'kv/put', { key: btoa('k') });

    // A service manager keeps starting it, also while the other is down.
    await first.stop();
    second.spawn();
    await expectSplit(second);
    await second.start(alone(second));
  });

  it('at most one serves if they start together, and the advice joins them', async () => {
    const members = await ranAlone();
    for (const member of members) member.spawn();
    await Promise.allSettled(members.map((member) => member.ready()));
    expect(members.filter(({ log }) => log.includes(SPLIT)).length).toBeGreaterThan(0);

    const [keeper, other] = members;
    for (const member of members) if (!member.log.includes(SPLIT)) await member.stop();
    await Promise.all(members.map((member) => member.ended()));
    rmSync(`${keeper.dataDir}/member/split`, { force: true });
    await keeper.start();
    await other.wipe();
    await addAsLearner(keeper, other);
  });

  it('one that already serves stops once it reaches the other', async () => {
    const [first, second] = await ranAlone();
    await first.start();
    await second.start(alone(second));
    await expectSplit(first);
  });

  it('one that has stopped for a namesake serves again once its list is corrected', async () => {
    const [first, second] = await ranAlone();
    await second.start(alone(second));
    first.spawn([`--ext-join=${first.url},${second.url}`]);
    await expectSplit(first);
    expect(first.log).toContain('take its members out of --initial-cluster and --ext-join');
    rmSync(`${first.dataDir}/member/split`);
    await first.start([...alone(first), `--ext-join=${first.url}`]);
  });

  it('the second does not serve if it only gets --ext-join', async () => {
    const [first, second] = await ranAlone(() => DEFAULTS);
    await first.start(alone(first));
    second.spawn([...alone(second), `--ext-join=${first.url}`]);
    await expectSplit(second);
  });
});

it('a member that has run alone starts beside an unrelated etcd at a listed address', async () => {
  const [first, second] = await ranAlone();
  await second.start(['--name=scratch', `--initial-cluster=scratch=${second.peerUrl}`]);
  await first.start([`--ext-join=${first.url},${second.url}`]);
  await mustPost(first, 'kv/put', { key: btoa('k') });
});

it('an empty member does not bootstrap beside a listed peer that runs alone, but can be added', async () => {
  const [first, second] = await twoMembers();
  await first.start(alone(first));
  second.spawn();
  expect(await second.ended()).toMatchObject({ code: 1 });
  expect(second.log).toContain('runs a cluster without this member');
  await addAsLearner(first, second);
});
