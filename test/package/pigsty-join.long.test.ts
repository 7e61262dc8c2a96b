// Pigsty's procedures with `ext-join-may-found` in its template, under mutual TLS and authentication.
// The steps are those of its playbooks, run under real systemd but without Ansible.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { referenceProgram } from '../support/go-programs.mjs';
import { until } from '../support/until.ts';
import {
  Authority,
  asOperator,
  configuration,
  prepareHost,
  ROOT_PASSWORD,
} from './pigsty-hosts.ts';
import { buildPackages } from './staged.ts';
import { type Host, Network } from './systemd-hosts.ts';

// The setup may have to build and compress the packages.
vi.setConfig({ hookTimeout: 600_000 });

const PREPARE_MS_MAX = 600_000;

let folder: string;
let one: Host;
let two: Host;
let three: Host;
let inventory: readonly Host[] = [];
let network: Network;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'etcd-pigsty-'));
  const [deb = ''] = await buildPackages(folder, 'deb');
  const etcdctl = await referenceProgram('etcdctl');
  const authority = await Authority.create(join(folder, 'ca'), 'pigsty-ca');
  network = await Network.open();
  const boot = () => network.boot({ 'etcd.deb': deb });
  [one, two, three] = [await boot(), await boot(), await boot()];
  for (const host of [one, two, three]) {
    await prepareHost(host, { etcdctl, authority, initialCluster: '', state: 'new' });
    await host.write('/etc/etcd/join-user', `root:${ROOT_PASSWORD}`);
  }
}, PREPARE_MS_MAX);

afterAll(async () => {
  await network?.[Symbol.asyncDispose]();
  if (folder !== undefined) await rm(folder, { recursive: true, force: true });
}, PREPARE_MS_MAX);

const operate = (script: string, host = one) => host.sh(asOperator(script));

/** The cluster refuses a change until its members have been connected for five seconds. */
function change(command: string): Promise<string> {
  return until(command, async () => {
    const said = await operate(`etcdctl member ${command} 2>&1 || true`);
    return said.includes('unhealthy cluster') ? null : said;
  });
}

/** The member's ID and whether it is a learner. */
async function listed({ name }: Host): Promise<string[]> {
  return (await operate(`etcdctl member list | grep ', ${name},' | cut -d, -f1,6`)).split(', ');
}

/** The tasks etcd_conf and etcd_launch. */
async function launch(host: Host, state: 'new' | 'existing' = 'new'): Promise<void> {
  const initialCluster = inventory.map(({ name, ip }) => `${name}=https://${ip}:2380`).join();
  const lines = [
    configuration({ ...host, initialCluster, state }),
    `ext-join: ${inventory.map(({ ip }) => `https://${ip}:2379`)}`,
    'ext-join-may-found: true',
    'ext-join-user-file: /etc/etcd/join-user',
  ];
  await host.write('/etc/etcd/etcd.conf', lines.join('\n'));
  await host.sh('systemctl restart etcd');
}

async function purge(host: Host): Promise<void> {
  await host.sh('systemctl stop etcd; rm -r /data/etcd/*');
}

async function deploy(...hosts: readonly Host[]): Promise<void> {
  inventory = hosts;
  await Promise.all(hosts.map((host) => launch(host)));
  const auth = `etcdctl user add root --new-user-password='${ROOT_PASSWORD}' && etcdctl auth enable`;
  await one.sh(asOperator(auth, null));
  expect(await operate('etcdctl get kept')).toBe('');
  await operate('etcdctl put kept yes');
}

async function add(host: Host, isLearner: boolean): Promise<string> {
  inventory = [...inventory, host];
  const flags = `--learner=${isLearner} --peer-urls=https://${host.ip}:2380`;
  const [, id = ''] = /Member +(\w+) added/.exec(await change(`add ${host.name} ${flags}`)) ?? [];
  await launch(host, 'existing');
  expect(await listed(host)).toEqual([id, `${isLearner}`]);
  return id;
}

async function expectWhole(): Promise<void> {
  expect(await operate('etcdctl member list | cut -d, -f2,6 | sort | uniq -c | xargs')).toBe(
    `${inventory.length} started, false`,
  );
  for (const host of inventory) expect(await operate('etcdctl get kept', host)).toBe('kept\nyes');
}

it("Pigsty's procedure deploys a one-member cluster and adds a second voter", async () => {
  await deploy(one);
  await add(two, false);
  await expectWhole();
});

it('a member added as a learner can be promoted, and the cluster survives restarts of the other members', async () => {
  expect(await change(`promote ${await add(three, true)}`)).toContain('promoted');
  for (const host of [one, two]) await launch(host);
  await expectWhole();
});

it('a removed member exits with code 0, and can be added again after a purge', async () => {
  expect(await change(`remove ${(await listed(three))[0]}`)).toContain('removed');
  expect(await three.ending()).toBe('exited 0');
  await purge(three);
  inventory = [one, two];
  await expectWhole();
  await add(three, false);
  await expectWhole();
});

it('a cluster can be deployed again after all its members are purged', async () => {
  await Promise.all(inventory.map(purge));
  await deploy(one, two, three);
  await expectWhole();
});

it('a wiped member reports that it is waiting to join, and rejoins under a new ID once there is a quorum', async () => {
  const [before] = await listed(two);
  await purge(two);
  await three.sh('systemctl stop etcd');
  const launched = launch(two);
  await expect.poll(() => two.property('StatusText')).toMatch(/^waiting to join the cluster: /);
  await Promise.all([launched, launch(three)]);
  expect((await listed(two))[0]).not.toBe(before);
  await expectWhole();
});
