// Each kind of client call, with default options and auth, while the member in use fails.
// CLIENT_MATRIX=all adds leader faults, Go's etcd, and a grpc-proxy in front of each member.
import { setTimeout as pause } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { connect } from '../../src/index.ts';
import { callsDuring } from '../support/fault-stories.ts';
import { Program as Process } from '../support/program.ts';
import { type Cluster, withCluster } from './support/cluster.ts';
import type { Member } from './support/member.ts';
import { findPrograms } from './support/programs.ts';

const { tested, others, ctl } = await findPrograms();
const go = must(others.at(-1), 'an etcd');
const isFull = process.env['CLIENT_MATRIX'] === 'all';

const ROOT = { username: 'root', password: 'secret' };
const TOKEN_TTL = 3;
/** Longer than the TTL of a default lock. */
const OUTAGE_MS = 11_000;
const REST_MS = 200;

/** `meanwhile` resolves once every kind of call has worked during the fault. */
type Fault = (cluster: Cluster, victim: Member, meanwhile: () => Promise<unknown>) => Promise<void>;

const frozen: Fault = async (_cluster, victim, meanwhile) => {
  victim.freeze();
  await Promise.all([meanwhile(), pause(OUTAGE_MS)]);
  victim.thaw();
};

const frozenLeader: Fault = async (cluster, victim, meanwhile) => {
  if (victim.program !== go) return frozen(cluster, victim, meanwhile);
  victim.freeze();
  await Promise.all([meanwhile(), pause(OUTAGE_MS)]);
  // A Go leader that thaws may revoke the leases that it believes expired, whatever clients do.
  await victim.kill();
};

const partitioned: Fault = async (cluster, victim, meanwhile) => {
  await cluster.network.cutBothWays(
    [victim.host],
    cluster.followersOf(victim).map(({ host }) => host),
  );
  await Promise.all([meanwhile(), pause(OUTAGE_MS)]);
  await cluster.network.heal();
};

/** Idle tokens expire, and a password change revokes those in use. Then every stream breaks. */
const restarted: Fault = async (cluster, victim, meanwhile) => {
  await pause((TOKEN_TTL + 1) * 1000);
  await using admin = connect(victim.endpoint, ROOT);
  await admin.auth.changePassword(ROOT.username, ROOT.password);
  await meanwhile();
  for (const member of [victim, ...cluster.followersOf(victim)]) {
    await member.stop();
    await cluster.restart(member);
  }
};

const FAULTS = [
  ['token expiry and a rolling restart', restarted, false],
  ['a frozen follower', frozen, false],
  ['a partitioned follower', partitioned, false],
  ['a frozen leader', frozenLeader, true],
  ['a partitioned leader', partitioned, true],
] as const;

const SIDES = [
  ['this server', tested, false],
  ["Go's etcd", go, false],
  ["Go's proxy", go, true],
  ['this proxy', tested, true],
] as const;

for (const [side, program, isProxied] of isFull ? SIDES : SIDES.slice(0, 1)) {
  for (const [name, fault, hitsLeader] of FAULTS) {
    if (hitsLeader && !isFull) continue;
    // Not covered: the leader is killed, and Go's proxy then keeps an idle watch open but silent.
    if (isProxied && program === go && fault === frozenLeader) continue;
    const flags = ['--bcrypt-cost=4', `--auth-token-ttl=${TOKEN_TTL}`];
    it(`${side}: clients lose no lock or watch event after ${name}`, ({ onTestFinished }) =>
      withCluster({ ctl, flags }, async (cluster) => {
        await cluster.bootstrap([program, program, program]);
        for (const proxy of isProxied ? cluster.members.map(startProxy) : []) {
          onTestFinished(() => proxy.kill('SIGKILL'));
        }
        const leader = await cluster.leader();
        const victim = hitsLeader ? leader : must(cluster.followersOf(leader)[0], 'a follower');
        const urls = [victim, ...cluster.followersOf(victim)].map((member) =>
          isProxied ? proxyAddress(member) : member.endpoint,
        );
        // Go's proxy renews leases without a token, which etcd 3.7.5 rejects if auth is enabled.
        await addRoot(urls, !isProxied || program !== go);
        await survive(urls, (meanwhile) => fault(cluster, victim, meanwhile));
      }));
  }
}

async function survive(
  urls: readonly string[],
  fault: (meanwhile: () => Promise<unknown>) => Promise<void>,
): Promise<void> {
  // Separate clients, so that the busy one does not detect the fault for the quiet ones.
  await using busy = connect(urls.slice(0, 1), ROOT);
  await using rival = connect(urls, ROOT);
  await using holder = connect(urls.slice(0, 1), ROOT);
  await using idle = connect(urls.slice(0, 1), ROOT);
  await busy.get('a');
  const lock = await holder.lock('held');
  const seat = await holder.campaign('seat', 'before');
  const leaders = idle.observe('seat');
  await leaders.next();
  const mirror = await idle.mirror({ prefix: 'put/' });
  for (const client of [busy, holder, idle]) client.setEndpoints(urls);

  await callsDuring(busy, rival, [fault], REST_MS);

  expect([lock.signal.reason, seat.signal.reason]).toEqual([undefined, undefined]);
  expect((await rival.txn().if(lock.isHeld()).commit()).succeeded).toBe(true);
  const written = await rival.getAll({ prefix: 'put/' });
  await expect.poll(() => Object.fromEntries(mirror.entries())).toMatchObject(written);
  await seat.proclaim('after');
  expect((await leaders.next()).value?.value).toBe('after');
}

async function addRoot(urls: readonly string[], enablesAuth: boolean): Promise<void> {
  await using admin = connect(urls, { timeoutMs: 60_000 });
  for (const endpoint of urls) await admin.get('ready', { endpoint });
  await admin.auth.addUser(ROOT.username, ROOT.password);
  await admin.auth.grantRole(ROOT.username, 'root');
  if (enablesAuth) await admin.auth.enable();
}

function proxyAddress({ host }: Member): string {
  return `${host.address}:23790`;
}

function startProxy(member: Member): Process {
  const command = member.host.within([
    ...['setpriv', '--pdeathsig', 'KILL', '--', ...member.program.command, 'grpc-proxy', 'start'],
    `--endpoints=${member.endpoint}`,
    `--listen-addr=${proxyAddress(member)}`,
    '--advertise-client-url=',
  ]);
  return new Process(command);
}
