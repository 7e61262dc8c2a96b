// Real Patroni keeps a primary and its synchronous standby while members with mutual TLS and a
// password are added, restarted and replaced. Needs root, to run as `postgres`.
import { execFile, execFileSync } from 'node:child_process';
import { chmod, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { needsOlderEtcd } from '../../src/base/patroni-version.ts';
import { freeAddresses, initialClusterOf } from '../support/member-flags.ts';
import { LEADS, PATRONI, type PatroniNode, startPatroni } from '../support/patroni-node.ts';
import type { Server } from '../support/server.ts';
import { commandOf } from '../support/shipped.ts';
import { testServer } from '../support/test-server.ts';
import { until } from '../support/until.ts';

const run = promisify(execFile);
const WAIT_MS_MAX = 90_000;
/** Patroni takes one of three members at random after each restart. */
const RESTARTS_MAX = 40;
const DYNAMIC = { ttl: 30, loop_wait: 2, retry_timeout: 10, synchronous_mode: true };
const DEMOTION = /demot(ed|ing) self/i;
const MAKE_SECRETS = `openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt \\
    -addext keyUsage=critical,keyCertSign,cRLSign
  echo subjectAltName=IP:127.0.0.1 >names
  for name in member operator; do
    openssl req -newkey rsa:2048 -nodes -subj /CN=$name -keyout $name.key -out $name.csr
    openssl x509 -req -in $name.csr -CA ca.crt -CAkey ca.key -CAcreateserial -extfile names -out $name.crt
  done
  chmod 644 operator.key; umask 077; echo root:secret >join-user`;
const ENABLE_AUTH = [
  'role add patroni',
  'role grant-permission patroni readwrite --prefix /service/',
  'user add patroni:secret',
  'user grant-role patroni patroni',
  'user add root:secret',
  'auth enable',
];

const waitFor = <T>(what: string, probe: () => Promise<T | null | false> | T | false) =>
  until<T>(what, probe, WAIT_MS_MAX, () => sleep(500));

/** Starts three members as docs/operating/cluster.md does. Two further addresses are for learners. */
async function startCluster() {
  const cwd = await mkdtemp(join(tmpdir(), 'etcd-membership-'));
  onTestFinished(() => rm(cwd, { recursive: true }));
  await chmod(cwd, 0o755);
  await run('sh', ['-ec', MAKE_SECRETS], { cwd });
  const version = `${execFileSync(PATRONI, ['--version'])}`.replace('patroni', '').trim();
  const common = [
    ...['', 'peer-'].flatMap((kind) => [
      `--${kind}cert-file=member.crt`,
      `--${kind}key-file=member.key`,
      `--${kind}trusted-ca-file=ca.crt`,
    ]),
    `--ext-old-patroni=${needsOlderEtcd(version)}`,
    '--bcrypt-cost=4',
  ];
  const addresses = await freeAddresses(5, 'https');
  const founders = addresses.splice(0, 3);
  const joining = [
    `--ext-join=${founders.map(({ url }) => url)}`,
    '--ext-join-may-found',
    '--ext-join-user-file=join-user',
  ];
  const serverAt = (address: (typeof founders)[number], peers: typeof founders, more: string[]) =>
    testServer({
      ...address,
      cwd,
      command: commandOf('etcd'),
      initialCluster: initialClusterOf(peers),
      flags: [...common, ...more],
    });
  const voters = await Promise.all(founders.map((one) => serverAt(one, founders, joining)));
  for (const voter of voters) voter.spawn();
  await Promise.all(voters.map((voter) => voter.ready()));

  const files = { cacert: 'ca.crt', cert: 'operator.crt', key: 'operator.key' };
  const login = Object.entries(files).map(([name, file]) => `--${name}=${file}`);
  const [program, ...words] = commandOf('etcdctl');
  /** Members refuse a change of membership until they have been connected for 5 s and caught up. */
  const ctl = (line: string): Promise<string> =>
    waitFor(line, () => {
      const endpoints = `--endpoints=${voters.map(({ url }) => url)}`;
      return run(program, [...words, endpoints, ...login, ...line.split(' ')], { cwd }).then(
        ({ stdout }) => stdout,
        ({ stderr }) => {
          expect(stderr).toMatch(/unhealthy cluster|in sync with leader/);
          return null;
        },
      );
    });
  for (const line of ENABLE_AUTH) await ctl(line);
  login.push('--user=root:secret');
  const addLearner = async () => {
    const address = must(addresses.shift(), 'a free address');
    const added = await ctl(`member add ${address.name} --learner --peer-urls ${address.peerUrl}`);
    const peers = [...voters, address];
    const learner = await serverAt(address, peers, ['--initial-cluster-state=existing']);
    learner.spawn();
    await learner.ready();
    return { learner, id: /Member +(\w+) added/.exec(added)?.[1] };
  };
  const etcd3 = {
    ...Object.fromEntries(Object.entries(files).map(([name, file]) => [name, join(cwd, file)])),
    hosts: voters.map(({ endpoint }) => endpoint),
    protocol: 'https',
    username: 'patroni',
    password: 'secret',
  };
  return { voters, ctl, addLearner, etcd3 };
}

/** Inserts a row each second. The returned function stops that, and returns each row's outcome. */
function startWriting(node: PatroniNode): () => Promise<boolean[]> {
  const outcomes: boolean[] = [];
  let isOver = false;
  const writing = (async () => {
    for (; !isOver; await sleep(1000))
      outcomes.push((await node.sql('insert into t values (1)')) === '');
  })();
  const stop = async (): Promise<boolean[]> => {
    isOver = true;
    await writing;
    return outcomes;
  };
  onTestFinished(async () => void (await stop()));
  return stop;
}

it('no write fails while members join, restart and are replaced', {
  timeout: 900_000,
}, async () => {
  const { voters, ctl, addLearner, etcd3 } = await startCluster();
  const primary = await startPatroni({ etcd3 }, DYNAMIC);
  const { patroni } = primary;
  await patroni.saw(LEADS, WAIT_MS_MAX);
  const standby = await startPatroni({ etcd3 }, DYNAMIC, 'pg2');
  const synchronous = "select count(*) from pg_stat_replication where sync_state = 'sync'";
  await waitFor('a synchronous standby', async () => (await primary.sql(synchronous)) === '1');
  await primary.sql('create table t (i int)');
  const stopWriting = startWriting(primary);

  const isUsed = ({ url }: Server): boolean =>
    patroni.log.match(/(?<=Selected new etcd server )\S+/g)?.at(-1) === url;
  const usedVoter = (): Server => must(voters.find(isUsed), 'Patroni uses a voter');
  const expectToLead = async (): Promise<void> => {
    const cycles = (): number => patroni.log.split(LEADS).length;
    const wanted = cycles() + 2;
    await waitFor('two cycles', () => cycles() >= wanted || DEMOTION.test(patroni.log));
    expect(patroni.log).not.toMatch(DEMOTION);
    expect(await primary.ctl('list')).toMatch(/pg1 .* Leader .* running/);
  };
  const restart = async (
    member: Server,
    stop: () => Promise<unknown> = () => member.stop(),
  ): Promise<void> => {
    await stop();
    await expectToLead();
    member.spawn();
    await member.ready();
  };

  const { learner, id } = await addLearner();
  for (let restarts = 0; !isUsed(learner); restarts++) {
    expect(restarts, 'Patroni chooses the learner').toBeLessThan(RESTARTS_MAX);
    await restart(usedVoter());
  }
  for (const [i, voter] of voters.entries()) {
    await restart(voter, i === 1 ? () => voter.kill() : undefined);
  }
  await ctl(`member promote ${id}`);
  voters.push(learner);
  await expectToLead();

  const old = usedVoter();
  const { learner: successor } = await addLearner();
  await ctl(`member replace ${old.name} ${successor.name}`);
  voters.splice(voters.indexOf(old), 1);
  voters.push(successor);
  await old.ended();
  await expectToLead();

  // Only the first members have --ext-join, with which they replace themselves.
  const emptied = must(voters.slice(0, 2).find(isUsed) ?? voters[0], 'a first member');
  await restart(emptied, async () => {
    await emptied.kill();
    await rm(emptied.dataDir, { recursive: true });
  });
  await expectToLead();

  const outcomes = await stopWriting();
  expect(new Set(outcomes)).toEqual(new Set([true]));
  await expect.poll(() => standby.sql('select count(*) from t')).toBe(`${outcomes.length}`);
});
