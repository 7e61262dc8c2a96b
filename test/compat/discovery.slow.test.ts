// Cluster bootstrap through an etcd discovery service and through SRV records from a small DNS
// server, with members of either implementation and of both. Errors are compared with etcd's.
import { rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type Address, freeAddresses } from '../support/member-flags.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { Server } from '../support/server.ts';
import { findBinaries } from './binaries.ts';
import { GrpcClient } from './client.ts';
import { type Start, start } from './config-run.ts';
import { type Answers, DnsServer } from './dns-server.ts';
import { decode, type Message, method } from './proto.ts';

const { node, go, exact } = await findBinaries();
const reference = go ?? [];
const mixes: readonly (readonly [string, readonly (readonly string[])[]])[] = [
  ['three of ours', [node]],
  ['two of ours and one of etcd', [node, reference, node]],
  ['one of ours and two of etcd', [reference, node, reference]],
];
const LISTEN = [
  '--listen-client-urls=http://127.0.0.1:0',
  '--advertise-client-urls=http://127.0.0.1:2379',
  '--listen-peer-urls=http://127.0.0.1:0',
];

async function membersAt(server: Server): Promise<readonly Message[]> {
  const client = new GrpcClient(server.endpoint);
  try {
    const asked = 'Cluster/MemberList';
    const { messages, text } = await client.unary(asked, {});
    const [answer] = messages;
    if (answer === undefined) throw new Error(text);
    return decode(method(asked).response, answer)['members'] as Message[];
  } finally {
    client.close();
  }
}

/** Starts members that find each other by discovery. They take the commands in turn. */
function discover(
  commands: readonly (readonly string[])[],
  addresses: readonly Address[],
  flags: readonly string[],
): Promise<ProcessCluster> {
  const commandOf = (i: number) => commands[i % commands.length] ?? [];
  const members = addresses.map((address, i) => ({ ...address, command: commandOf(i) }));
  return ProcessCluster.of(members, { flags, initialCluster: '' }).start();
}

const named = (members: readonly Message[]) => members.map((member) => member['name']).sort();

/** The exit code, and the log lines about discovery. */
async function refusal(command: readonly string[], tried: Start) {
  const { exitCode, lines } = await start(command, tried);
  const said = lines.filter((line) => /SRV|discover|DNS/.test(line) && !line.includes('Running: '));
  expect(said.length).toBeGreaterThan(0);
  return { exitCode, said };
}

describe.runIf(exact)('a discovery service of etcd 3.7', { timeout: 120_000 }, () => {
  let service: Server;
  let client: GrpcClient;

  beforeAll(async () => {
    service = await Server.start({ label: 'discovery', command: reference });
    client = new GrpcClient(`127.0.0.1:${service.port}`);
  }, 60_000);
  afterAll(async () => {
    client.close();
    await service.close();
  });

  const put = async (key: string, value: string): Promise<void> => {
    const pair = { key: Buffer.from(`/_etcd/registry/${key}`), value: Buffer.from(value) };
    const { code } = await client.unary('KV/Put', pair);
    expect(code).toBe(0);
  };
  const flags = (token: string) => [
    `--discovery-token=${token}`,
    `--discovery-endpoints=127.0.0.1:${service.port}`,
  ];

  it.each(mixes)('lets %s bootstrap a cluster', async (label, commands) => {
    const token = `mix-${label.replaceAll(' ', '-')}`;
    await put(`${token}/_config/size`, '3');
    await using cluster = await discover(commands, await freeAddresses(3), flags(token));
    const lists = await Promise.all(cluster.members.map(membersAt));
    expect(lists[0]).toHaveLength(3);
    for (const list of lists) expect(named(list)).toEqual(['m1', 'm2', 'm3']);
    // The cluster is full, so a fourth member is rejected.
    const late = { args: [...LISTEN, ...flags(token)] };
    expect(await refusal(node, late)).toEqual(await refusal(reference, late));
  });

  it.each([
    ['has no size', 'sizeless', {}],
    ['has a size that is none', 'bad', { 'bad/_config/size': 'x' }],
    ['has a size of 0', 'zero', { 'zero/_config/size': '0' }],
    ['has other members', 'full', { 'full/_config/size': '1', 'full/members/1': 'a=http://b:1' }],
    [
      'has a member twice',
      'twice',
      { 'twice/_config/size': '2', 'twice/members/1': 'a=http://localhost:2380' },
    ],
    ['has a URL that is none', 'url', { 'url/_config/size': '2', 'url/members/1': 'a=b:1' }],
    ['has an entry that is none', 'none', { 'none/_config/size': '1', 'none/members/1': 'x' }],
  ])('makes startup fail as in etcd if the discovery token %s', async (_, token, pairs) => {
    const outcomes = [];
    for (const [at, command] of [node, reference].entries()) {
      for (const [key, value] of Object.entries(pairs)) await put(`${at}${key}`, value);
      const outcome = await refusal(command, { args: [...LISTEN, ...flags(`${at}${token}`)] });
      outcomes.push(
        JSON.stringify(outcome)
          .replaceAll(new RegExp(`${at}(?=${token})`, 'g'), '')
          .replace(/members\/[0-9a-f]{16}/g, 'members/ID'),
      );
    }
    expect(outcomes[0]).toEqual(outcomes[1]);
  });
});

describe.runIf(exact && process.getuid?.() === 0)('DNS SRV discovery', { timeout: 120_000 }, () => {
  const resolvConf = join(tmpdir(), `etcd-resolv-${process.pid}.conf`);
  let dns: DnsServer;
  /** Makes one process use the test's DNS server. */
  const resolved = (command: readonly string[]): readonly string[] => [
    ...['unshare', '--mount', 'sh', '-c'],
    `mount --bind ${resolvConf} /etc/resolv.conf && exec "$@"`,
    'sh',
    ...command,
  ];

  beforeAll(async () => {
    dns = await DnsServer.listen('127.83.82.86');
    await writeFile(resolvConf, `nameserver ${dns.address}\n`);
  });
  afterAll(async () => {
    await dns.close();
    await rm(resolvConf, { force: true });
  });

  it.each(mixes)('lets %s bootstrap a cluster', async (_, commands) => {
    const addresses = (await freeAddresses(3)).map((address) => ({
      ...address,
      advertisedPeerUrl: address.peerUrl.replace('127.0.0.1', `${address.name}.found.test`),
    }));
    const targets = addresses.map(({ name, peerUrl }) => ({
      target: `${name}.found.test`,
      port: Number(new URL(peerUrl).port),
    }));
    dns.answers = {
      srv: { '_etcd-server-lab._tcp.found.test': targets },
      a: Object.fromEntries(targets.map(({ target }) => [target, '127.0.0.1'])),
    };
    const flags = ['--discovery-srv=found.test', '--discovery-srv-name=lab'];
    await using cluster = await discover(commands.map(resolved), addresses, flags);
    for (const server of cluster.members)
      expect(named(await membersAt(server))).toEqual(['m1', 'm2', 'm3']);
  });

  const own = ['--name=me', '--initial-advertise-peer-urls=http://me.found.test:7'];
  const me = { 'me.found.test': '127.0.0.1', 'you.found.test': '127.0.0.2' };
  const plain = '_etcd-server._tcp.found.test';
  const secure = '_etcd-server-ssl._tcp.found.test';
  const [toMe, toYou] = ['me', 'you'].map((name) => ({ target: `${name}.found.test`, port: 7 }));
  const tried: readonly (readonly [string, Answers, readonly string[]])[] = [
    ['nothing', { srv: {}, a: me }, own],
    ['no address of the member itself', { srv: {}, a: {} }, own],
    ['others only', { srv: { [plain]: [toYou] }, a: me }, own],
    ['names without an address', { srv: { [plain]: [toMe] }, a: { 'me.found.test': '' } }, own],
    [
      'a target without an address',
      { srv: { [plain]: [{ target: 'no.found.test', port: 7 }] }, a: me },
      own,
    ],
    ['the member with another scheme', { srv: { [secure]: [toMe] }, a: me }, own],
    ['the member and others', { srv: { [plain]: [toMe, toYou] }, a: me }, own],
    [
      'another address for the name',
      { srv: { [plain]: [toMe] }, a: me },
      ['--name=me', '--initial-advertise-peer-urls=http://127.0.0.1:7'],
    ],
    ['both schemes', { srv: { [plain]: [toMe], [secure]: [toYou] }, a: me }, own],
  ];
  it.each(tried)('makes startup fail as in etcd if there is %s', async (_, answers, flags) => {
    dns.answers = answers;
    const args = [...LISTEN, ...flags, '--discovery-srv=found.test'];
    const ours = await refusal(resolved(node), { args });
    expect(ours).toEqual(await refusal(resolved(reference), { args }));
  });
});
