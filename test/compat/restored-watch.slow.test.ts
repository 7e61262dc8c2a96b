// A client that resumes its watch on a cluster whose revision has gone back.
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { connect } from '../../src/index.ts';
import { referenceProgram } from '../support/go-programs.mjs';
import { freeAddresses, freeUrl, initialClusterOf } from '../support/member-flags.ts';
import { gatewayPut } from '../support/post.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { Program } from '../support/program.ts';
import { startProxy } from '../support/proxies.ts';
import type { Server } from '../support/server.ts';
import { testServer } from '../support/test-server.ts';
import { eventually } from '../support/until.ts';
import { watchOverGrpc } from '../support/watch-streams.ts';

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

it.each([
  ['its log', []],
  ['a snapshot', ['--snapshot-count=5', '--snapshot-catchup-entries=1']],
])(
  'is told to list again after a forced start, also by a member that rejoined from %s',
  async (source, flags) => {
    await using cluster = await ProcessCluster.of(await freeAddresses(3)).start();
    const [survivor, second, third] = cluster.members as [Server, Server, Server];
    await survivor.stop();
    await cluster.leader();
    for (let i = 0; i < WRITES; i++) await gatewayPut(second, 'k');
    await Promise.all([second.kill(), third.kill()]);
    await survivor.start(['--force-new-cluster', ...flags]);
    for (let i = 0; i < 10; i++) await gatewayPut(survivor, 'k');
    await second.wipe();
    await second.start([`--ext-join=${survivor.url}`]);
    const metrics = await (await fetch(`${second.url}/metrics`)).text();
    expect(/^etcd_network_snapshot_receive_success\S* [1-9]/m.test(metrics)).toBe(
      source === 'a snapshot',
    );

    const watch = ({ url }: Server, startRevision: number) =>
      watchOverGrpc(url, { from: 'k', to: '', startRevision });
    async function expectTold(member: Server, nextRevision: number): Promise<void> {
      const [next, ahead] = [await watch(member, nextRevision), await watch(member, WRITES + 2)];
      await expect.poll(() => ahead.ended, { timeout: 10_000 }).toBe('compacted');
      await gatewayPut(member, 'k');
      await eventually(() => next.events.length > 0 || next.ended !== null);
      expect(next).toMatchObject({ ended: null, events: [{ revision: nextRevision }] });
    }
    await expectTold(survivor, 12);
    await expectTold(second, 13);
    await second.kill();
    await second.start();
    await expectTold(second, 14);
  },
);

it('waits for its revision in a cluster that has never lost a member', async () => {
  await using cluster = ProcessCluster.of(await freeAddresses(2));
  const [first, second] = cluster.members as [Server, Server];
  await first.start([`--initial-cluster=${initialClusterOf([first])}`]);
  await second.start([`--ext-join=${first.url}`, '--watch-progress-notify-interval=200ms']);
  const ahead = await watchOverGrpc(second.url, { from: 'k', to: '', startRevision: WRITES });
  // The member has had time to judge that watch once it has sent another one its progress twice.
  const other = await watchOverGrpc(second.url, { from: 'k', to: '', progressNotify: true });
  await eventually(() => other.responses > 2);
  for (let i = 1; i < WRITES; i++) await gatewayPut(first, 'k');
  await eventually(() => ahead.events.length > 0 || ahead.ended !== null);
  expect(ahead).toMatchObject({ ended: null, events: [{ revision: WRITES }] });
});

/** Saves a backup, and restarts the member from it after `meanwhile`. */
async function restoreAfter(member: Server, meanwhile?: () => Promise<void>): Promise<void> {
  const backup = `${member.dataDir}.db`;
  await run([...ours('etcdctl'), `--endpoints=${member.url}`, 'snapshot', 'save', backup]);
  await meanwhile?.();
  await member.kill();
  await member.wipe();
  await run([
    ...[...ours('etcdutl'), 'snapshot', 'restore', backup, `--data-dir=${member.dataDir}`],
    `--initial-cluster=${initialClusterOf([member])}`,
    `--initial-advertise-peer-urls=${member.peerUrl}`,
  ]);
  await member.start();
}

it('is told to list again through our grpc-proxy, which has run during the restore', async () => {
  const member = await testServer();
  await member.start();
  await using proxy = await startProxy('grpc-proxy', `--endpoints=${member.url}`);
  const watch = (startRevision: number) =>
    watchOverGrpc(proxy.url, { from: 'k', to: '', startRevision });
  const staying = await watch(0);
  await restoreAfter(member, async () => {
    for (let i = 0; i < WRITES; i++) await gatewayPut(member, 'k');
    await eventually(() => staying.events.length === WRITES);
  });
  // The member cancels the proxy's watch, unless the proxy notices the rollback first.
  await expect.poll(() => staying.ended, { timeout: 10_000 }).toMatch(/compacted|gRPC status 14/);
  const resumed = await watch(WRITES + 2);
  await expect.poll(() => resumed.ended, { timeout: 10_000 }).toBe('compacted');
});

it("the watch by which Go's grpc-proxy follows the leader stays open on a restored member", async () => {
  const member = await testServer();
  await member.start();
  await restoreAfter(member);
  const proxy = new Program([
    ...[await referenceProgram('etcd'), 'grpc-proxy', 'start', `--endpoints=${member.endpoint}`],
    ...[`--listen-addr=${new URL(await freeUrl()).host}`, `--data-dir=${member.dataDir}.proxy`],
  ]);
  onTestFinished(() => proxy.close());
  const streamsOpened = async (): Promise<number> => {
    const text = await (await fetch(`${member.url}/metrics`)).text();
    return Number(/^grpc_server_started_total\{grpc_method="Watch".* (\d+)$/m.exec(text)?.[1]);
  };
  await expect.poll(streamsOpened, { timeout: 30_000 }).toBeGreaterThan(0);

  // Each of these watches is cancelled by a check that also covers the proxy's.
  const checks = 5;
  for (let i = 0; i < checks; i++) {
    await expect(firstEvent(member, WRITES)).rejects.toThrow('compacted');
  }
  expect(await streamsOpened()).toBe(1 + checks);
});
