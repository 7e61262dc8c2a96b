// The v2 API against etcd 3.4: the same responses alone, across kills, in a mixed cluster and after
// a takeover; and clusters with members that have no v2 store. SEED and ROUNDS vary the requests.
import { execFile, spawnSync } from 'node:child_process';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { type V2Options, v2 } from '../support/v2.ts';
import { type Cluster, ENTRIES_KEPT, withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms, type Program } from './support/programs.ts';
import { V2Differential } from './support/v2-differential.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const ROUNDS = Number(process.env['ROUNDS'] ?? 5);
const { tested, others, ctl } = await findPrograms();
const goOf = (release: string): Program =>
  must(
    others.find(({ version }) => version.startsWith(release)),
    `etcd ${release} is installed`,
  );
const withFlags = (program: Program, ...flags: string[]): Program => ({
  ...program,
  command: [...program.command, ...flags],
});
const ours = withFlags(tested, '--enable-v2');
const go = withFlags(goOf('3.4'), '--enable-v2', '--pre-vote');
const options = { ctl, flags: ['--snapshot-count=100'] };

function compared(
  programs: readonly Program[],
  story: (cluster: Cluster, both: V2Differential, reference: string) => Promise<void>,
): Promise<void> {
  return withCluster(options, async (cluster) => {
    const reference = await cluster.newMember(go);
    reference.launch(reference.entry, 'new');
    await cluster.bootstrap(programs);
    await reference.ready();
    const { endpoint } = reference;
    await story(cluster, new V2Differential(endpoint, cluster, SEED), endpoint);
  });
}

function memberOf(cluster: Cluster, position: number): Member {
  return must(cluster.members[position], 'the cluster has that member');
}

async function replace(cluster: Cluster, member: Member, program: Program): Promise<void> {
  await member.kill();
  if (program === go) {
    await promisify(execFile)(process.execPath, [
      'dist/etcdutl.js',
      'migrate',
      '--to-etcd',
      member.dataDir,
    ]);
  }
  member.program = program;
  await cluster.restart(member);
}

/** Repeats a write until it gets the expected response, for use while members come and go. */
function expectWrite({ endpoint }: Member) {
  return expect.poll(async () => (await v2(endpoint, 'PUT /keys/k?value=v')).text);
}

it("the v2 API responds as etcd 3.4's does, before and after kill -9", () =>
  compared([ours], async (cluster, both) => {
    for (let life = 0; life < 3; life++) {
      await both.run(ROUNDS * 8);
      await replace(cluster, memberOf(cluster, 0), ours);
    }
    await both.align();
    while ((await both.same('PUT /keys/filler')).index <= 1000);
    await both.same('GET /keys/a?wait=true&waitIndex=1');
    const actions = 'get set create update delete compareAndSwap compareAndDelete expire';
    const codes = '100 101 102 104 105 107 108 201 202 203 209 210 211 212 401';
    expect([...both.seen]).toEqual(expect.arrayContaining(`${actions} ${codes}`.split(' ')));
  }));

it('v2 data replicates to and from etcd 3.4 members, including through snapshots', () =>
  compared([go, go, go], async (cluster, both) => {
    await both.align();
    await replace(cluster, memberOf(cluster, 1), ours);
    await both.run(ROUNDS);
    const [theirs, mine] = [memberOf(cluster, 0), memberOf(cluster, 1)];
    for (const [leader, behind] of [
      [theirs, mine],
      [mine, theirs],
    ] as const) {
      await cluster.moveLeader(leader);
      await behind.kill();
      await both.run(ROUNDS);
      await cluster.fill(leader, ENTRIES_KEPT + 500);
      await cluster.restart(behind);
      await expect.poll(() => cluster.snapshotsTaken(behind)).toBeGreaterThan(0);
      await both.run(ROUNDS);
    }
    await cluster.remove(memberOf(cluster, 2));
    await cluster.promote(await cluster.join(ours, true));
    await both.run(1);
  }));

it('v2 data survives migrating every member of an etcd 3.4 cluster to etcd-node and back', () =>
  compared([go, go], async (cluster, both) => {
    await both.run(ROUNDS);
    await both.same('PUT /auth/users/u', { body: { user: 'u', password: 'p' } });
    for (const program of [ours, go]) {
      for (const member of cluster.members) {
        await replace(cluster, member, program);
        await both.run(ROUNDS);
        expect((await both.same('GET /auth/users/u', {}, member.endpoint)).status).toBe(200);
      }
    }
  }));

it('a member keeps its v2 data when it rebuilds its lost backend', () =>
  compared([ours, ours, ours], async (cluster, both) => {
    await both.run(ROUNDS);
    const member = memberOf(cluster, 0);
    await cluster.fill(member, 200);
    await member.stop();
    await rm(join(member.dataDir, 'member/snap/db'), { recursive: true });
    await cluster.restart(member);
    await both.run(1);
  }));

it('the v2 API handles users, roles and members as etcd 3.4 does', () =>
  compared([ours], async (_, both) => {
    await both.align();
    const kv = (read: string[], write?: string[]) => ({ kv: { read, write } });
    const script: readonly (readonly [string, V2Options['body']?])[] = [
      ['GET /auth/users'],
      ['PUT /auth/enable'],
      ['DELETE /auth/enable'],
      ['DELETE /auth/users/x'],
      ['PUT /auth/users/root', { user: 'root' }],
      ['PUT /auth/users/root', { User: 'root', password: 'r' }],
      ['PUT /auth/users/u', { user: 'other' }],
      ['PUT /auth/users/u', '{'],
      ['PUT /auth/users/u', { user: 'u', grant: ['app'] }],
      ['PUT /auth/users/u', { user: 'u', password: 'p', roles: ['app'] }],
      ['PUT /auth/users/u', { user: 'u', password: 'p', roles: ['app'] }],
      ['PUT /auth/users/u', { user: 'u', grant: ['app'] }],
      ['PUT /auth/users/u', { user: 'u', revoke: ['none'] }],
      ['PUT /auth/users/u', { user: 'u' }],
      ['GET /auth/users/u'],
      ['GET /auth/users/u/x'],
      ['PUT /auth/roles/app', { role: 'app', permissions: kv(['/app/*']) }],
      ['PUT /auth/roles/app', { role: 'app', grant: kv(['/one'], ['/app/*']) }],
      ['PUT /auth/roles/app', { role: 'app', grant: kv(['/one']) }],
      ['PUT /auth/roles/app', { role: 'app', revoke: kv(['/none']) }],
      ['PUT /auth/roles/root', { role: 'root' }],
      ['DELETE /auth/roles/none'],
      ['PUT /auth/enable'],
      ['PUT /auth/roles/guest', { role: 'guest', revoke: kv(['/*'], ['/*']) }],
      ['GET /auth/users'],
      ['GET /auth/roles/'],
      ['DELETE /auth/users/root'],
      ['POST /auth/enable'],
      ['POST /members', 'a=b'],
      ['POST /members', {}],
      ['DELETE /members'],
      ['DELETE /members/1'],
      ['PUT /members/1', { peerURLs: ['http://127.0.0.1:1'] }],
      ['GET /members/x'],
      ['PUT /machines'],
      ['PATCH /keys/a'],
      ['GET /none'],
    ];
    for (const [line, body] of script) await both.same(line, { body, auth: 'root:r' });
    for (const auth of [undefined, 'u:p', 'u:wrong']) {
      for (const line of [
        ...['PUT /keys/app/a', 'PUT /keys/one', 'GET /keys/one', 'GET /keys/one?recursive=true'],
        ...['PUT /keys/app/%2e%2e/one', 'PUT /keys//app/a?b=c', 'GET /keys/app/?recursive=true'],
        ...['GET /auth/enable', 'DELETE /auth/enable', 'GET /auth/users', 'DELETE /members/1'],
      ]) {
        await both.same(line, { auth });
      }
    }
  }));

it('ETCDCTL_API=2 etcdctl prints what etcdctl 3.4 prints', () =>
  compared([ours], async (cluster, both, reference) => {
    await both.align();
    const { endpoint } = memberOf(cluster, 0);
    const run = (command: string, at: string) => {
      const env = {
        PATH: process.env['PATH'],
        ETCDCTL_API: '2',
        ETCDCTL_ENDPOINTS: `http://${at}`,
      };
      const [file = '', ...args] = command.split(' ');
      const { status, stdout, stderr } = spawnSync(file, args, {
        env,
        input: 'in\n',
        encoding: 'utf8',
        timeout: 60_000,
      });
      // Go's client decodes the roles twice, and prints an empty name for each.
      return { status, stdout: stdout.replace(/^Roles: +/m, 'Roles: '), stderr };
    };
    const compare = (line: string, theirs: string): void =>
      expect(run(`node dist/etcdctl.js ${line}`, endpoint), line).toEqual(
        run(`etcdctl ${line}`, theirs),
      );
    for (const line of ['cluster-health', 'member list', 'member remove 1'])
      compare(line, endpoint);
    for (const line of [
      ...['set d/a? 1', 'mk d/a? 2', 'mk --in-order q', '-o extended update d/a? 3', 'get d'],
      ...['set d/a? 4 --swap-with-value 1', 'get -q d/a?', 'mkdir e --ttl 600', 'ls -r -p --sort'],
      ...['-o json ls d', 'watch -r --after-index 1 d', 'rmdir d', 'rm d/a?', 'rm -r d', 'get'],
      ...['user add root:r', 'role add app', 'role grant app -path /a/* -rw', 'role get app'],
      ...['user grant root --roles app', 'user get root', 'auth enable', 'user list'],
      ...['-u root:r role list', '-u root:r role remove app', '-u root:r auth disable'],
    ]) {
      compare(line, reference);
    }
  }));

it('v2 writes are refused while an etcd 3.7 member is present, which can join despite earlier v2 data', () =>
  withCluster(options, async (cluster) => {
    await cluster.bootstrap([ours]);
    const leader = await cluster.leader();
    for (const entries of [0, ENTRIES_KEPT + 500]) {
      await expectWrite(leader).toContain('"set"');
      await cluster.fill(leader, entries);
      const joiner = await cluster.join(goOf('3.7'), true);
      await expectWrite(leader).toContain('has no v2 store');
      expect((await v2(leader.endpoint, 'GET /keys/k?quorum=true')).status).toBe(200);
      expect((await cluster.snapshotsTaken(joiner)) > 0).toBe(entries > 0);
      await cluster.remove(joiner);
    }
  }));
