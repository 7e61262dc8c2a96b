// `etcdctl member replace` and `client.cluster.replace`, on members in this process.
import { mkdtempSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import type { Etcd } from '../../src/index.ts';
import { runCommand } from '../support/command.ts';
import { startCluster } from '../support/kit.ts';

async function start(settings: { extAuditLogPath?: string } = {}) {
  const cluster = await startCluster(3, {
    memory: true,
    bcryptCost: 4,
    electionTimeout: 5000,
    strictReconfigCheck: false,
    ...settings,
  });
  const leader = await cluster.leader();
  const others = cluster.names.filter((name) => name !== leader.name);
  const [a, b] = others.map((name) => cluster.member(name)) as [Etcd, Etcd];
  const learner = await cluster.addMember({ isLearner: true });
  return { cluster, leader, a, b, learner, [Symbol.asyncDispose]: () => cluster.close() };
}

const replace = ({ clientUrls }: Etcd, ...words: string[]) =>
  runCommand(etcdctl, [
    'member',
    'replace',
    ...words,
    `--endpoints=${clientUrls}`,
    '--command-timeout=30s',
  ]);

async function expectVoters(...voters: [Etcd, ...Etcd[]]): Promise<void> {
  const members = await voters[0].client.cluster.members();
  const names = members.filter(({ isLearner }) => !isLearner).map(({ name }) => name);
  expect(names.sort()).toEqual(voters.map(({ name }) => name).sort());
}

describe('member replace', () => {
  it.each(['leader', 'a', 'b'] as const)(
    'replaces %s by name through the follower a',
    async (role) => {
      await using site = await start();
      const { leader, a, b, learner } = site;
      const old = site[role];
      const { code, stdout, stderr } = await replace(a, old.name, learner.name);
      expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
      expect(stdout).toMatch(
        new RegExp(`^Member +${old.memberId} replaced by +${learner.memberId} in cluster`),
      );
      await expectVoters(learner, ...[leader, a, b].filter((one) => one !== old));
    },
  );

  it('can be repeated, and prints the members in every other format', async () => {
    await using site = await start();
    const { leader, a, b, learner } = site;
    await a.client.cluster.replace(b.memberId, learner.memberId);
    for (const format of ['json', 'fields', 'table', 'protobuf']) {
      const list = ['member', 'list', `--endpoints=${a.clientUrls}`, '-w', format];
      const { stdout } = await runCommand(etcdctl, list);
      expect(stdout).toContain(learner.name);
      expect(await replace(a, b.memberId, learner.memberId, '-w', format)).toMatchObject({
        code: 0,
        stdout,
      });
    }
    expect(await replace(a, b.name, learner.name)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('may have been replaced already'),
    });
    await expectVoters(leader, a, learner);
  });

  it('names the cause of a refusal, and changes nothing', async () => {
    await using site = await start();
    const { cluster, leader, a, b, learner } = site;
    const status = () => leader.client.rpc.status();
    const { raftTerm } = await status();
    const expectRefusal = async (words: string[], text: string): Promise<void> => {
      const { code, stderr } = await replace(a, ...words);
      expect(stderr).toContain(text);
      expect(code).not.toBe(0);
      await expectVoters(leader, a, b);
      expect(await status()).toMatchObject({ raftTerm });
    };
    await expectRefusal([leader.name], 'needs a voter and a learner');
    await expectRefusal([leader.name, 'nobody'], 'no member is named "nobody"');
    await expectRefusal(['123', learner.name], 'member 123 is not in the cluster');
    await expectRefusal([leader.name, '0'], 'member 0 is not in the cluster');
    await expectRefusal([learner.name, leader.name], 'is not a voter');
    await expectRefusal([leader.name, a.name], 'is not a learner');
    await cluster.stop(b.name);
    await expectRefusal([leader.name, learner.name], `(${b.name}) does not respond`);
    await expectRefusal([b.name, learner.name], 'use member remove');
  });

  it('needs root, and is audited', async () => {
    const extAuditLogPath = join(mkdtempSync(join(tmpdir(), 'audit-')), 'audit.log');
    await using site = await start({ extAuditLogPath });
    const { leader, a, learner } = site;
    const { auth } = leader.client;
    for (const user of ['root', 'app']) await auth.addUser(user, 'secret');
    await auth.grantRole('root', 'root');
    await auth.enable();
    const as = (user: string) => replace(a, leader.name, learner.name, `--user=${user}:secret`);
    expect(await as('app')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('permission denied'),
    });
    expect(await as('root')).toMatchObject({ code: 0, stderr: '' });
    await site.cluster.close();
    const lines = readFileSync(extAuditLogPath, 'utf8')
      .split('\n')
      .filter((line) => line.includes('MemberReplace'));
    const decimal = ({ memberId }: Etcd): string => String(BigInt(`0x${memberId}`));
    const request = { voter_id: decimal(leader), learner_id: decimal(learner) };
    const entries = lines.map((line) => JSON.parse(line));
    expect(entries).toContainEqual(
      expect.objectContaining({ user: 'app', request, code: 'PERMISSION_DENIED' }),
    );
    expect(entries).toContainEqual(expect.objectContaining({ user: 'root', request, code: 'OK' }));
  });
});
