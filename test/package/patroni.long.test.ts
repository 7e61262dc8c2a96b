// The manual's procedures under a real Patroni with a password and short-lived tokens. Each ends
// with the loss of the member that Patroni uses. PATRONI names another Patroni than Debian's.
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, beforeEach, expect, it, vi } from 'vitest';
import { parse, stringify } from 'yaml';
import { must } from '../../src/base/assert.ts';
import { IS_FULL } from '../support/full.ts';
import {
  goBackBySnapshot,
  initialClusterOf,
  LOGIN,
  manual,
  PREPARE_FOR_MANUAL,
  shareSnapshot,
} from './debian-procedures.ts';
import { APT, buildDebVariant, NEXT_VERSION, packagesOf } from './package-files.ts';
import { PatroniPrimary } from './patroni-primary.ts';
import { buildPackages } from './staged.ts';
import { DEBIAN_ETCD, type Host, Network } from './systemd-hosts.ts';

// The setup may have to build and compress the packages.
vi.setConfig({ hookTimeout: 600_000 });

const DEBIAN_PATRONI = '/usr/bin/patroni';
const { PATRONI = DEBIAN_PATRONI } = process.env;
const STORY = { timeout: 1_200_000 };
const TOKEN_SECONDS = 5;
const DATA = '/var/lib/etcd/default';
const DEMOTION = /demot(ed|ing) self/i;
/** The last release in which Debian's Patroni needed `ext-old-patroni`. */
const RELEASE_WITH_SETTING = '0.11.0';
const IGNORED = 'an older Patroni needs no setting';

type Form = 'variables' | 'a configuration file';

let directory: string;
let files: Record<'etcd.deb' | 'next.deb' | 'old.deb', string>;
let network: Network;
let hosts: readonly [Host, Host, Host];

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'etcd-procedures-'));
  const [deb = ''] = await buildPackages(directory, 'deb');
  const next = await buildDebVariant(deb, directory, NEXT_VERSION);
  const old = await packagesOf(RELEASE_WITH_SETTING);
  files = { 'etcd.deb': deb, 'next.deb': next, 'old.deb': old.deb };
});
afterAll(() => rm(directory, { recursive: true, force: true }));
beforeEach(async () => {
  network = await Network.open();
  hosts = [await network.boot(files), await network.boot(files), await network.boot(files)];
});
afterEach(() => network[Symbol.asyncDispose]());

const onAll = (script: string) => Promise.all(hosts.map((host) => host.sh(script)));

async function configure(host: Host, form: Form): Promise<void> {
  const settings = {
    name: host.name,
    'data-dir': DATA,
    'listen-client-urls': 'http://0.0.0.0:2379',
    'advertise-client-urls': `http://${host.ip}:2379`,
    'listen-peer-urls': `http://${host.ip}:2380`,
    'initial-advertise-peer-urls': `http://${host.ip}:2380`,
    'initial-cluster': initialClusterOf(hosts),
    'auth-token-ttl': TOKEN_SECONDS,
    'bcrypt-cost': 4,
  };
  if (form === 'variables') {
    const lines = Object.entries(settings).map(
      ([name, value]) => `ETCD_${name.toUpperCase().replaceAll('-', '_')}=${value}`,
    );
    return host.write('/etc/default/etcd', lines.join('\n'));
  }
  // Patroni works on Debian's etcd only if our sample turns the JSON API on.
  const sample = parse(await readFile('packaging/etcd.conf.yml', 'utf8'));
  await host.write('/etc/etcd/etcd.conf.yml', stringify({ ...sample, ...settings }));
  await host.write('/etc/default/etcd', 'ETCD_CONFIG_FILE=/etc/etcd/etcd.conf.yml');
}

async function startDebianCluster(form: Form): Promise<void> {
  await onAll(`${PREPARE_FOR_MANUAL}
    ${APT} install ${DEBIAN_ETCD}; systemctl stop etcd; rm -r ${DATA}`);
  for (const host of hosts) await configure(host, form);
  await onAll('systemctl start etcd');
  for (const host of hosts) {
    await expect.poll(() => host.sh('curl -s 127.0.0.1:2379/version')).toContain('cluster":"3.4');
  }
  await enableAuth();
}

async function enableAuth(): Promise<void> {
  await hosts[0].sh(`etcdctl role add patroni
    etcdctl role grant-permission patroni readwrite --prefix /service/
    etcdctl user add patroni:secret; etcdctl user grant-role patroni patroni
    etcdctl user add root:secret; etcdctl auth enable`);
}

/**
 * Freezes the member that Patroni uses, once its token has expired on the others. The member is
 * made a follower first, so that the others serve throughout.
 */
async function freezeMemberOf(patroni: PatroniPrimary): Promise<Host> {
  await sleep((TOKEN_SECONDS + 2) * 1000);
  const used = must(
    hosts.find(({ ip }) => ip === patroni.memberIp),
    'Patroni uses a member',
  );
  await used.sh(`${LOGIN}
    if curl -fsS 127.0.0.1:2379/metrics | grep -x 'etcd_server_is_leader 1'; then
      etcdctl move-leader $(etcdctl member list | grep -vm 1 ${used.name} | cut -d, -f1)
    fi
    systemctl kill --signal=STOP etcd`);
  return used;
}

async function expectToSurviveLoss(patroni: PatroniPrimary, after: string): Promise<void> {
  await patroni.takesWrites();
  const { length } = patroni.log;
  const lost = await freezeMemberOf(patroni);
  await patroni.takesWrites();
  expect(patroni.memberIp, after).not.toBe(lost.ip);
  expect(patroni.log.slice(length), after).not.toMatch(DEMOTION);
  await lost.sh('systemctl kill --signal=CONT etcd');
  await expect.poll(() => lost.sh('curl -s 127.0.0.1:2379/health')).toContain('"true"');
}

/** Restores a backup as docs/operating/recovery.md says. */
async function restore(patroni: PatroniPrimary): Promise<void> {
  await shareSnapshot(hosts);
  await patroni.stop();
  await onAll(`systemctl stop etcd; rm -r ${DATA}`);
  for (const host of hosts) {
    await host.sh(`etcdutl snapshot restore /srv/back.db --data-dir ${DATA} --name ${host.name} \\
        --initial-advertise-peer-urls http://${host.ip}:2380 \\
        --initial-cluster ${initialClusterOf(hosts)} --initial-cluster-token restored-1
      chown -R etcd: ${DATA}`);
  }
  await onAll('systemctl start etcd');
  await hosts[0].sh(`${LOGIN}; etcdctl del --prefix /service/main/`);
  patroni.startAgain();
}

/** Runs the manual's step for Patroni of the way back. This Patroni is not a service. */
async function resume(patroni: PatroniPrimary): Promise<void> {
  for (const command of manual('del --prefix').split('\n')) {
    if (command === 'systemctl stop patroni') await patroni.stop();
    else if (command === 'systemctl start patroni') patroni.startAgain();
    else await hosts[0].sh(`${LOGIN}; SCOPE=main; ${command}`);
  }
}

const CASES: [string, Form][] = [
  [DEBIAN_PATRONI, 'variables'],
  [PATRONI, 'a configuration file'],
];
if (IS_FULL) CASES.push([DEBIAN_PATRONI, 'a configuration file'], [PATRONI, 'variables']);

it.for(CASES)(
  '%s has a primary after a swap, an upgrade, a restore and the way back, with %s',
  STORY,
  async ([program, form]) => {
    await startDebianCluster(form);
    await using patroni = await PatroniPrimary.start(network, program, hosts);

    const rolling = { swap: manual('./etcd_*.deb'), upgrade: `${APT} install /srv/next.deb` };
    for (const [name, script] of Object.entries(rolling)) {
      for (const host of hosts) {
        await patroni.takesWrites();
        await host.sh(`${LOGIN}; ${script}`);
      }
      await expectToSurviveLoss(patroni, name);
    }
    expect(patroni.log).not.toMatch(DEMOTION);

    await restore(patroni);
    await expectToSurviveLoss(patroni, 'restore');

    await goBackBySnapshot(hosts);
    await resume(patroni);
    await expectToSurviveLoss(patroni, 'way back');
  },
);

it(
  'a rolling upgrade of debs that have ext-old-patroni set keeps the keys, the users and the primary',
  STORY,
  async () => {
    await onAll(`${APT} install /srv/old.deb`);
    for (const host of hosts) await configure(host, 'a configuration file');
    await onAll("echo 'ext-old-patroni: true' >>/etc/etcd/etcd.conf.yml; systemctl start etcd");
    await enableAuth();
    await using patroni = await PatroniPrimary.start(network, DEBIAN_PATRONI, hosts);

    for (const host of hosts) {
      await patroni.takesWrites();
      expect(await host.journal()).not.toContain(IGNORED);
      await host.sh(`${LOGIN}; etcdctl put /kept/${host.name} v; ${APT} install /srv/next.deb`);
      // Only the new release logs this, so the package has restarted the member.
      expect(await host.journal()).toContain(IGNORED);
    }
    await expectToSurviveLoss(patroni, 'upgrade');
    expect(patroni.log).not.toMatch(DEMOTION);

    const kept = hosts.map(({ name }) => `/kept/${name}\nv`).join('\n');
    for (const host of hosts) {
      expect(await host.sh(`${LOGIN}; etcdctl get --prefix /kept/`)).toBe(kept);
      await expect(host.sh('etcdctl get --prefix /kept/')).rejects.toThrow('user name is empty');
    }
  },
);
