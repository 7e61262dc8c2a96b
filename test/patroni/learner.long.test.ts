// Real Patroni keeps its primary on a cluster that has a learner. Needs root, to run as `postgres`.
import { createServer, type RequestListener, request } from 'node:http';
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { etcdctl } from '../../src/cli/etcdctl/program.ts';
import { listening } from '../server/settings/sockets.ts';
import { runCommand } from '../support/command.ts';
import { PATRONI_USER, ROOT_USER, startVoters } from '../support/learner-cluster.ts';
import { LEADS, startPatroni } from '../support/patroni-node.ts';
import type { Server } from '../support/server.ts';
import { until } from '../support/until.ts';

const LOGIN = { username: PATRONI_USER.name, password: PATRONI_USER.password };
const TIMING = { ttl: 30, loop_wait: 1, retry_timeout: 10 };
/** With four members, Patroni waits 8 s for each, which is longer than their request timeout. */
const PATIENT = { ttl: 70, loop_wait: 1, retry_timeout: 32 };

type Etcd = Awaited<ReturnType<typeof startVoters>>;

async function startPrimary(etcd: Etcd, dcs: object, timing = TIMING) {
  const { patroni, ctl } = await startPatroni(dcs, timing);
  await patroni.saw(LEADS, 90_000);
  /** Waits for a condition, and fails if the primary has ever stepped down. */
  const staysUntil = async (what: string, holds: () => boolean): Promise<void> => {
    const demotion = /demot(ed|ing)/i;
    await until(what, () => holds() || demotion.test(patroni.log), 60_000);
    expect(patroni.log).not.toMatch(demotion);
  };
  const cycles = (): number => patroni.log.split(LEADS).length;
  const keepsLeading = (): Promise<void> => {
    const wanted = cycles() + 3;
    return staysUntil('Patroni has led for three cycles', () => cycles() >= wanted);
  };
  const uses = (member: Server): boolean =>
    patroni.log.match(/(?<=Selected new etcd server http:..)\S+/g)?.at(-1) === etcd.hostOf(member);
  const moveTo = async (member: Server): Promise<void> => {
    etcd.reachOnly([member]);
    await staysUntil(`Patroni uses ${member.name}`, () => uses(member));
    await keepsLeading();
    etcd.reachOnly([...etcd.voters, etcd.learner]);
  };
  return { patroni, ctl, staysUntil, keepsLeading, uses, moveTo };
}

it.each(['promote', 'replace'])(
  'the primary stays while a learner is added, each voter restarts, and `member %s` runs',
  async (command) => {
    const etcd = await startVoters(3);
    const { cluster, voters, first, learner } = etcd;
    await etcd.enableAuth();
    const node = await startPrimary(etcd, { etcd3: { hosts: voters.map(etcd.hostOf), ...LOGIN } });
    const id = (await etcd.addLearner()).toString(16);
    const restartEach = async (before: (voter: Server) => Promise<void>): Promise<void> => {
      for (const voter of voters) {
        await before(voter);
        await voter.stop();
        await node.keepsLeading();
        await cluster.restart(voter);
      }
    };
    // Patroni loses its member each time, reads the member list, and chooses another by itself.
    await restartEach(node.moveTo);
    await node.moveTo(learner);
    await restartEach(node.keepsLeading);

    await node.moveTo(command === 'promote' ? learner : first);
    const operands = command === 'promote' ? [id] : [first.name, learner.name];
    const user = `--user=${ROOT_USER.name}:${ROOT_USER.password}`;
    const endpoints = `--endpoints=${must(voters[1], 'a voter that stays').url}`;
    // The command is refused until the restarted voter has been connected for 5 s.
    await until(`member ${command} succeeds`, async () => {
      const { stderr } = await runCommand(etcdctl, [
        'member',
        command,
        ...operands,
        user,
        endpoints,
      ]);
      if (stderr !== '') expect(stderr).toMatch(/unhealthy cluster|in sync with leader/);
      return stderr === '';
    });
    if (command === 'replace') await first.ended();
    await node.keepsLeading();
    expect(await node.ctl('list')).toMatch(/pg1 .* Leader .* running/);
  },
);

it('Patroni and patronictl start and work if they reach only a learner', async () => {
  const etcd = await startVoters(1);
  await etcd.enableAuth();
  await etcd.addLearner();
  etcd.reachOnly([etcd.learner]);
  const node = await startPrimary(etcd, {
    etcd3: { hosts: [etcd.hostOf(etcd.learner)], use_proxies: true, ...LOGIN },
  });
  await node.ctl('edit-config', '--force', '--set=loop_wait=2');
  await node.keepsLeading();
  expect(await node.ctl('show-config')).toContain('loop_wait: 2');
  expect(await node.ctl('list')).toMatch(/pg1 .* Leader .* running/);
});

it.each([
  ['etcd3', 'cutOff', TIMING],
  ['etcd3', 'fallBehind', TIMING],
  ['etcd3', 'fallBehind', PATIENT],
  ['etcd', 'fallBehind', PATIENT],
] as const)(
  'Patroni with `%s:` leaves a learner after %s, with %j',
  async (section, fault, timing) => {
    const etcd = await startVoters(3, ['--enable-v2']);
    const { voters, learner } = etcd;
    if (section === 'etcd3') await etcd.enableAuth();
    await etcd.addLearner();
    const hosts = [learner, ...voters].map(etcd.hostOf);
    const settings = { hosts, use_proxies: true, ...(section === 'etcd3' && LOGIN) };
    const node = await startPrimary(etcd, { [section]: settings }, timing);
    expect(node.uses(learner)).toBe(true);

    await etcd[fault]();
    await node.staysUntil('Patroni uses a voter', () => voters.some(node.uses));
    await node.keepsLeading();
    expect(etcd.hasSnapshot()).toBe(false);
  },
);

it.each(['member add', '--ext-join'] as const)(
  'Patroni passes over a learner that receives its first snapshot after %s',
  async (how) => {
    const etcd = await startVoters(2);
    const [first, second] = etcd.voters as [Server, Server];
    const hosts = [first, etcd.learner, second].map(etcd.hostOf);
    const node = await startPrimary(etcd, { etcd3: { hosts, use_proxies: true } });
    await etcd.beginJoin(how);

    etcd.reachOnly([etcd.learner, second]);
    await node.staysUntil('Patroni uses the other voter', () => node.uses(second));
    await node.keepsLeading();
    expect(node.patroni.log).toContain(`${etcd.hostOf(etcd.learner)} failed`);
    expect(etcd.hasSnapshot()).toBe(false);
  },
);

it('Patroni keeps its primary behind an HTTP proxy that also has a joining member', async () => {
  const etcd = await startVoters(1);
  await etcd.beginJoin('--ext-join');
  // The proxy takes the members in turn, and makes a 502 of a connection without a response.
  let members = [etcd.first];
  let turn = 0;
  const forward: RequestListener = (incoming, response) => {
    const { method, url, headers } = incoming;
    const target = `${members[turn++ % members.length]?.url}${url}`;
    const sent = request(target, { method, headers, agent: false }, (received) => {
      response.writeHead(received.statusCode ?? 502, received.headers);
      received.on('error', () => response.destroy()).pipe(response);
    });
    sent.on('error', () => response.headersSent || response.writeHead(502).end());
    incoming.pipe(sent);
  };
  const proxy = await listening(createServer(forward));
  onTestFinished(() => proxy[Symbol.dispose]());
  const node = await startPrimary(etcd, { etcd3: { hosts: [proxy.address], use_proxies: true } });
  members = [etcd.first, etcd.learner];
  await node.keepsLeading();
  await node.keepsLeading();
  expect(node.patroni.log).toContain(`${proxy.address} failed`);
  expect(etcd.hasSnapshot()).toBe(false);
});
