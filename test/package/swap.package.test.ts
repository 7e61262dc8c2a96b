// Replacing another package of etcd with ours, under real systemd: no data or setting may be lost.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import type { Program } from '../support/program.ts';
import { until } from '../support/until.ts';
import {
  APT,
  buildDebVariant,
  buildStandInRpm,
  NEXT_VERSION,
  packagesOf,
  RELEASE_0_7,
  RPM,
} from './package-files.ts';
import { buildPackages } from './staged.ts';
import { DEBIAN_ETCD, type Host, Network, provideNode } from './systemd-hosts.ts';

const OWN_VERSION = /"etcdserver":"3\.7\.5"/;
const PURGE = `${APT} purge '~c'`;
const STORY_MS_MAX = 600_000;

let directory: string;
let files: Record<'etcd.deb' | 'next.deb' | 'old.deb' | 'etcd.rpm' | 'go.rpm', string>;
let network: Network;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'etcd-swap-'));
  const [deb = '', rpm = ''] = await buildPackages(directory, 'deb', 'rpm');
  files = {
    'etcd.deb': deb,
    'next.deb': await buildDebVariant(deb, directory, NEXT_VERSION),
    'old.deb': (await packagesOf(RELEASE_0_7)).deb,
    'etcd.rpm': rpm,
    'go.rpm': await buildStandInRpm(directory),
  };
}, STORY_MS_MAX);
afterAll(() => rm(directory, { recursive: true, force: true }));
beforeEach(async () => {
  network = await Network.open();
});
afterEach(() => network[Symbol.asyncDispose]());

const boot = () => network.boot(files);
const versionOf = (host: Host) => host.sh('curl -fsS http://127.0.0.1:2379/version');

/** Waits for the start that the boot has begun. It never starts the service itself. */
async function rebootAndServe(host: Host): Promise<void> {
  await host.reboot();
  await host.sh('systemctl is-system-running --wait || true');
  expect(await host.property('ActiveState')).toBe('active');
}

describe('a cluster of Debian’s etcd-server', () => {
  /** Writes new keys to each member in turn, and prints those that were acknowledged. */
  const WRITER = `for ((i = 0; ; i++)); do
    body="{\\"key\\":\\"$(printf "key-$i" | base64)\\"}"
    if curl -fs -m 2 -d "$body" "http://10.10.10.1$((i % 3)):2379/v3/kv/put" | grep -q revision; then
      echo "key-$i"
    fi
    sleep 0.02
  done`;
  const acknowledged = (writer: Program) => writer.output.split('\n').slice(0, -1);

  async function everyMemberTakesWrites(writer: Program): Promise<void> {
    const { length } = acknowledged(writer);
    const memberOf = (key: string) => Number(key.slice('key-'.length)) % 3;
    const members = () => new Set(acknowledged(writer).slice(length).map(memberOf));
    await until('a write through each member', () => members().size === 3, 60_000);
  }

  it('loses no write in a swap, a purge, a reboot and an upgrade', {
    timeout: STORY_MS_MAX,
  }, async () => {
    const hosts = [await boot(), await boot(), await boot()] as const;
    for (const host of hosts) {
      expect(await host.sh('command -v node nodejs || true')).toBe('');
      await host.sh(
        `${APT} install ${DEBIAN_ETCD}; systemctl stop etcd; rm -r /var/lib/etcd/default`,
      );
      // The name and the data directory are the defaults of Debian's unit.
      const settings = `ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379
        ETCD_ADVERTISE_CLIENT_URLS=http://${host.ip}:2379
        ETCD_INITIAL_ADVERTISE_PEER_URLS=http://${host.ip}:2380
        ETCD_INITIAL_CLUSTER=${hosts.map(({ name, ip }) => `${name}=http://${ip}:2380`)}
        DAEMON_ARGS="--listen-peer-urls http://${host.ip}:2380"`;
      await host.write('/etc/default/etcd', settings);
    }
    await Promise.all(hosts.map((host) => host.sh('systemctl start etcd')));
    const members = await hosts[0].sh('etcdctl member list');
    const writer = network.start(WRITER);
    await everyMemberTakesWrites(writer);

    for (const host of hosts) {
      expect(await versionOf(host)).not.toMatch(OWN_VERSION);
      await host.sh(`${APT} install /srv/etcd.deb; systemctl start etcd`);
      expect(await versionOf(host)).toMatch(OWN_VERSION);
      await everyMemberTakesWrites(writer);
    }
    for (const host of hosts)
      expect(await host.sh(PURGE)).toContain('Purging configuration files for etcd-server');
    await everyMemberTakesWrites(writer);
    await Promise.all(hosts.map(rebootAndServe));
    await everyMemberTakesWrites(writer);
    for (const host of hosts) {
      const before = await host.property('InvocationID');
      await host.sh(`${APT} install /srv/next.deb`);
      expect(await host.property('InvocationID')).not.toBe(before);
      await everyMemberTakesWrites(writer);
    }

    await writer.stop();
    for (const host of hosts) {
      const stored = new Set((await host.sh('etcdctl get --prefix --keys-only key-')).split('\n'));
      expect(acknowledged(writer).filter((key) => !stored.has(key))).toEqual([]);
      expect(await host.sh('etcdctl member list')).toBe(members);
      expect(await host.sh('ls /var/lib/etcd')).toBe('default');
    }
  });
});

describe('a single member of Debian’s etcd-server', () => {
  /** Boots a host whose member has one key, and a name from /etc/default/etcd. */
  async function bootMember(): Promise<Host> {
    const host = await boot();
    await host.sh(`${APT} install ${DEBIAN_ETCD}
      echo ETCD_NAME=mine >>/etc/default/etcd
      systemctl restart etcd
      etcdctl put leader pg1`);
    return host;
  }

  async function expectMember(host: Host): Promise<void> {
    expect(await host.sh('etcdctl get leader')).toBe('leader\npg1');
    expect(await host.sh('etcdctl member list')).toContain(', mine,');
  }

  it.each([
    ['apt, and a later purge', `${APT} install /srv/etcd.deb; ${PURGE}`],
    ['apt, which purges at once', `${APT} install --purge /srv/etcd.deb`],
    ['dpkg', 'dpkg --install /srv/etcd.deb; dpkg --purge etcd-server'],
    ['0.7.0, then upgraded', `${APT} install /srv/old.deb; ${APT} install /srv/etcd.deb; ${PURGE}`],
  ])('comes back after a reboot when replaced by %s', async (_, script) => {
    const host = await bootMember();
    if (script.includes('old.deb')) await provideNode(host);
    await host.sh(script);
    expect(await host.sh('dpkg --get-selections etcd-server')).toBe('');
    await rebootAndServe(host);
    expect(await versionOf(host)).toMatch(OWN_VERSION);
    await expectMember(host);
    expect(await host.sh('find /etc/rc?.d -name "*etcd"')).toBe('');
  });

  it('keeps the data directory that a drop-in names', async () => {
    const host = await boot();
    const dropIn = '[Service]\nEnvironment=ETCD_NAME=mine ETCD_DATA_DIR=/home/etcd/data';
    await host.write('/etc/systemd/system/etcd.service.d/override.conf', dropIn);
    await host.sh(`useradd --system --create-home etcd; ${APT} install ${DEBIAN_ETCD}
      etcdctl put leader pg1
      ${APT} install /srv/etcd.deb; systemctl start etcd`);
    await expectMember(host);
  });

  it('is not put in place of a store that 0.7.0 has begun beside it', async () => {
    const host = await bootMember();
    await provideNode(host);
    await host.sh(`${APT} install /srv/old.deb; systemctl start etcd; etcdctl put leader pg2`);
    expect(await host.sh(`${APT} install /srv/etcd.deb`)).toContain(
      'both /var/lib/etcd/default and',
    );
    await host.sh(PURGE);
    await rebootAndServe(host);
    expect(await host.sh('etcdctl get leader')).toBe('leader\npg2');
    expect(await host.sh('ls /var/lib/etcd')).toBe('default\ndefault.etcd');
    // The manual's way back to the old member.
    await host.sh(`systemctl stop etcd; mv /etc/etcd/etcd.conf.yml /root
      ${APT} install --reinstall /srv/etcd.deb; systemctl start etcd`);
    await expectMember(host);
  });

  it('keeps the configuration file to which an operator moved it under 0.7.0', async () => {
    const host = await bootMember();
    await provideNode(host);
    await host.sh(`${APT} install /srv/old.deb
      sed -i 's/default.etcd$/default/; s/^name: default/name: mine/' /etc/etcd/etcd.conf.yml
      echo ETCD_NAME=outdated >/etc/default/etcd
      systemctl start etcd; ${APT} install /srv/etcd.deb`);
    await expectMember(host);
  });

  it('goes back to etcd-server, which a purge of our package then leaves alone', async () => {
    const host = await bootMember();
    // v2 data keeps the cluster version from rising, as a remaining member of Go's etcd would.
    await host.sh(`echo ETCD_ENABLE_V2=true >>/etc/default/etcd; systemctl restart etcd
      curl -fsS -X PUT -d value=kept http://127.0.0.1:2379/v2/keys/v2
      ${APT} install /srv/etcd.deb; systemctl start etcd; etcdctl put later yes
      systemctl stop etcd; etcdutl migrate --to-etcd /var/lib/etcd/default
      ${APT} install ${DEBIAN_ETCD}; systemctl enable --now etcd; ${PURGE}`);
    await rebootAndServe(host);
    expect(await versionOf(host)).not.toMatch(OWN_VERSION);
    await expectMember(host);
    expect(await host.sh('etcdctl get later; dpkg-divert --list "*etcd*"')).toBe('later\nyes');
  });
});

describe('another package named etcd, of version 3.7.6', () => {
  it('is replaced by the RPM, which keeps its unit, settings and data', async () => {
    const host = await boot();
    await host.sh(`useradd --system --create-home etcd
      dpkg-deb --extract /srv/etcd-server_*.deb /opt/go; dpkg-deb --extract /srv/etcd-client_*.deb /opt/go
      ${RPM} --install /srv/go.rpm
      printf 'ETCD_NAME=mine\\nETCD_DATA_DIR=/home/etcd/data\\n' >/etc/etcd/etcd.conf
      systemctl enable --now etcd; /opt/go/usr/bin/etcdctl put leader pg1
      ${RPM} --upgrade /srv/etcd.rpm`);
    await rebootAndServe(host);
    expect(await versionOf(host)).toMatch(OWN_VERSION);
    expect(await host.sh('etcdctl get leader')).toBe('leader\npg1');
    await expect(host.sh(`${RPM} --upgrade /srv/go.rpm`)).rejects.toThrow('which is newer than');
    await host.sh(`${RPM} --erase etcd`);
    expect(await host.sh('head -n 1 /etc/etcd/etcd.conf; ls /home/etcd')).toBe(
      'ETCD_NAME=mine\ndata',
    );
  });

  it('is no upgrade of the deb', async () => {
    const host = await boot();
    const control =
      'Package: etcd\nVersion: 3.7.6-1\nArchitecture: all\nMaintainer: -\nDescription: -';
    await host.write('/srv/go/DEBIAN/control', control);
    await host.sh(
      `dpkg-deb --build /srv/go; ${APT} install /srv/go.deb; ${APT} install /srv/etcd.deb`,
    );
    await expect(host.sh(`${APT} install /srv/go.deb`)).rejects.toThrow('--allow-downgrades');
  });
});
