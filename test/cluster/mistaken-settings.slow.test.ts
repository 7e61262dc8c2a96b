// Member processes whose settings could split their cluster or lose writes. Expects a fresh build.
import { cpSync, rmSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ETCD_3_4, ETCD_3_7 } from '../support/etcd-programs.ts';
import { freeAddress, freeAddresses, initialClusterOf } from '../support/member-flags.ts';
import { mustPost } from '../support/post.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { Program } from '../support/program.ts';
import { Server, THIS_BUILD } from '../support/server.ts';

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

const FORCE = '--force-new-cluster';
const put = (to: Server, key: string) => mustPost(to, 'kv/put', { key: btoa(key) });
const has = async (at: Server, key: string) =>
  (await mustPost(at, 'kv/range', { key: btoa(key) })).count === '1';

async function expectRefusal(member: Server, says: string | RegExp): Promise<void> {
  expect(await member.ended()).toMatchObject({ code: 1 });
  expect(member.log).toMatch(says);
  expect(member.log).not.toContain('ready to serve client requests');
}

describe(FORCE, () => {
  async function oneOfThreeStopped() {
    const cluster = await ProcessCluster.of(await freeAddresses(3)).start();
    onTestFinished(() => cluster.close());
    const [first, second, third] = cluster.members as [Server, Server, Server];
    await put(first, 'early');
    await first.stop();
    await put(second, 'late');
    return { cluster, first, second, third };
  }

  it.each([
    ['its usual settings', []],
    ['the default peer URL', ['--initial-advertise-peer-urls=http://localhost:2380']],
  ])('on one member with %s does not stop the majority', async (_, flags) => {
    const { first, second } = await oneOfThreeStopped();
    first.spawn([FORCE, ...flags]);
    await expectRefusal(first, /still has a quorum \(m\d, m\d\).*without that setting/);
    expect(await has(second, 'late')).toBe(true);
    await first.start();
    expect(await has(first, 'late')).toBe(true);
  });

  it('works on a copy at another address, but not at one to which the member was moved', async () => {
    const { cluster, first, second } = await oneOfThreeStopped();
    const copyOfFirst = async () => {
      const address = await freeAddress(first.name);
      const initialCluster = initialClusterOf([address, ...cluster.followersOf(first)]);
      const copy = cluster.own(new Server({ ...address, initialCluster }));
      cpSync(first.dataDir, copy.dataDir, { recursive: true });
      return copy;
    };
    const copy = await copyOfFirst();
    await copy.start([FORCE]);
    expect([await has(copy, 'early'), await has(second, 'late')]).toEqual([true, true]);
    await copy.stop();
    await copy.start([FORCE]);

    const moved = await copyOfFirst();
    const { members } = await mustPost(second, 'cluster/member/list');
    const { ID } = members.find((one: { name: string }) => one.name === first.name);
    await mustPost(second, 'cluster/member/update', { ID, peerURLs: [moved.peerUrl] });
    moved.spawn([FORCE]);
    await expectRefusal(moved, 'still has a quorum');
  });

  it('on every member lets at most one serve', async () => {
    const { cluster, second, third } = await oneOfThreeStopped();
    await Promise.all([second.kill(), third.kill()]);
    for (const member of cluster.members) member.spawn([FORCE]);
    const starts = await Promise.allSettled(cluster.members.map((member) => member.ready()));
    const stopped = cluster.members.filter((_, at) => starts[at]?.status === 'rejected');
    expect(stopped.length).toBeGreaterThanOrEqual(2);
    for (const member of stopped)
      await expectRefusal(member, /is refused|runs the same cluster alone/);
  });
});

async function loneMember(): Promise<Server> {
  const member = new Server(await freeAddress('m1'));
  onTestFinished(() => member.close());
  return member;
}

describe('with a setting that a configuration file does not read', () => {
  function configOf({ name, url, peerUrl, dataDir }: Server, more: string): string[] {
    const file = `${dirname(dataDir)}/etcd.yml`;
    const urls = `listen-client-urls: ${url}\nadvertise-client-urls: ${url}`;
    const peerUrls = `listen-peer-urls: ${peerUrl}\ninitial-advertise-peer-urls: ${peerUrl}`;
    writeFileSync(file, `name: ${name}\n${urls}\n${peerUrls}\n${more}\n`);
    return [`--config-file=${file}`];
  }

  it('a member does not serve an empty store in place of its data', async () => {
    const member = await loneMember();
    await member.start();
    await member.stop();
    member.spawn(configOf(member, ''));
    await expectRefusal(member, '--data-dir is ignored with a configuration file');
    await member.start(configOf(member, `data-dir: ${member.dataDir}`));
  });

  it('a member does not bootstrap alone, but restarts once it has data', async () => {
    const member = await loneMember();
    const list = initialClusterOf([member, await freeAddress('m2')]);
    const flags = configOf(member, `data-dir: ${member.dataDir}\ninitial_cluster: ${list}`);
    member.spawn(flags);
    await expectRefusal(member, 'line 7: initial_cluster is misspelled');
    await member.start();
    await member.stop();
    await member.start(flags);
  });
});

describe('after a restore that does not replace the WAL in --wal-dir', () => {
  const ourTool = (name: string) =>
    THIS_BUILD.map((word) => word.replace(/etcd\.js$/, `${name}.js`));
  const TOOLS = { our: ourTool('etcdutl'), "Go's": [`${dirname(ETCD_3_7)}/etcdutl`] };

  async function run(...words: string[]): Promise<void> {
    const program = new Program(words, {});
    expect(await program.ended, program.log).toMatchObject({ code: 0 });
  }

  function restore(tool: readonly string[], member: Server, backup: string, ...more: string[]) {
    const identity = [
      '--name=m1',
      `--initial-advertise-peer-urls=${member.peerUrl}`,
      ...alone(member),
    ];
    return run(
      ...tool,
      'snapshot',
      'restore',
      backup,
      `--data-dir=${member.dataDir}`,
      ...identity,
      ...more,
    );
  }

  async function restored(tool: readonly string[], flags: string[], restoreWalDir?: string) {
    const member = await loneMember();
    const [walDir, backup] = [`${member.dataDir}-wal`, `${member.dataDir}.db`];
    const settings = [`--wal-dir=${walDir}`, ...flags];
    await member.start(settings);
    await put(member, 'kept');
    await run(...ourTool('etcdctl'), `--endpoints=${member.url}`, 'snapshot', 'save', backup);
    for (let i = 0; i < 20; i++) await put(member, 'discarded');
    await member.stop();
    await member.wipe();
    const more = restoreWalDir ? [`--wal-dir=${member.dataDir}-${restoreWalDir}`] : [];
    await restore(tool, member, backup, ...more);
    return { member, walDir, settings };
  }

  it.each([
    ['our', 'no --wal-dir', [], undefined],
    ['our', 'no --wal-dir, beside a WAL with snapshots', ['--snapshot-count=5'], undefined],
    ['our', 'another --wal-dir', [], 'other'],
    ["Go's", 'no --wal-dir', [], undefined],
  ] as const)('by %s etcdutl with %s, the start is refused', async (tool, _, flags, other) => {
    const { member, settings } = await restored(TOOLS[tool], [...flags], other);
    member.spawn(settings);
    await expectRefusal(member, /which would undo it.*restore again with the same --wal-dir/);
  });

  it("a directory from Go's etcdutl is taken over after etcd 3.4 has run on it", async () => {
    const old = await loneMember();
    const backup = `${old.dataDir}.db`;
    const runOld = async () => {
      old.spawn([], [ETCD_3_4]);
      await old.ready();
    };
    await runOld();
    await run(...ourTool('etcdctl'), `--endpoints=${old.url}`, 'snapshot', 'save', backup);
    await old.stop();
    await old.wipe();
    await restore(TOOLS["Go's"], old, backup);
    await runOld();
    await put(old, 'later');
    await old.stop();
    await old.start();
    expect(await has(old, 'later')).toBe(true);
  });

  it("the member starts once the restore's WAL is copied there", async () => {
    const { member, walDir, settings } = await restored(TOOLS.our, []);
    rmSync(walDir, { recursive: true });
    member.spawn(settings);
    await expectRefusal(member, 'has no WAL');
    cpSync(`${member.dataDir}/member/wal`, walDir, { recursive: true });
    await member.start(settings);
    await member.kill();
    await member.start(settings);
    expect([await has(member, 'kept'), await has(member, 'discarded')]).toEqual([true, false]);
  });
});
