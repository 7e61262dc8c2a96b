// Replacing another package of etcd with ours, under real systemd: no data or setting may be lost.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import type { Program } from '../support/program.ts';
import { until } from '../support/until.ts';
import { goBackBySnapshot, LOGIN, manual, PREPARE_FOR_MANUAL } from './debian-procedures.ts';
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

// The setup may have to build and compress the packages.
vi.setConfig({ hookTimeout: 600_000 });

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

  /** Adds a key with a lease, and a user who may read only that key. */
  const addTenant = (name: string) => `lease=$(etcdctl lease grant 3600 | cut -d' ' -f2)
    etcdctl put --lease=$lease ${name} leased
    etcdctl role add ${name}; etcdctl role grant-permission ${name} read ${name}
    etcdctl user add ${name}:secret; etcdctl user grant-role ${name} ${name}`;

  /** All keys with their revisions, the leases with their keys, and the users. */
  const contentOf = (host: Host) =>
    host.sh(`${LOGIN}
    etcdctl get --prefix '' -w json | grep -o '"kvs":.*]'
    for lease in $(etcdctl lease list | tail -n +2 | sort); do
      etcdctl lease timetolive --keys $lease | sed 's/remaining([0-9]*s)//'
    done
    etcdctl user list`);

  it('loses no data in a package swap, a purge, a reboot, an upgrade and a rollback', {
    timeout: STORY_MS_MAX,
  }, async () => {
    const hosts = [await boot(), await boot(), await boot()] as const;
    for (const host of hosts) {
      expect(await host.sh('command -v node nodejs || true')).toBe('');
      await host.sh(PREPARE_FOR_MANUAL);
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
    await hosts[0].sh(addTenant('early'));
    const writer = network.start(WRITER);
    await everyMemberTakesWrites(writer);

    // While Go's members remain, one can go back in place.
    await hosts[0].sh(manual('./etcd_*.deb'));
    expect(await hosts[0].sh(`exec 2>&1; ${manual('--to-etcd')}`)).toContain('start on it is 3.4');
    await hosts[0].sh(manual('etcd-server etcd-client'));
    await everyMemberTakesWrites(writer);

    for (const host of hosts) {
      expect(await versionOf(host)).not.toMatch(OWN_VERSION);
      expect(await host.sh(manual('./etcd_*.deb'))).toContain('takes a snapshot restore');
      expect(await host.journal()).toContain('takes a snapshot restore');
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

    // Now that way is closed, and a member that has tried it starts again.
    await expect.poll(() => versionOf(hosts[0])).toContain('"etcdcluster":"3.7.0"');
    expect(await hosts[0].sh(`exec 2>&1; ${manual('--to-etcd')}`)).toContain('start on it is 3.7');
    await hosts[0].sh(`systemctl start etcd; ${addTenant('late')}
      etcdctl user add root:secret; etcdctl auth enable`);
    expect(await hosts[0].journal()).not.toContain('takes a snapshot restore');
    const content = await contentOf(hosts[0]);
    expect(content.match(/TTL\(3600s\).*keys\(\[(early|late)\]\)/g)).toHaveLength(2);

    await goBackBySnapshot(hosts);
    for (const host of hosts) await host.sh(PURGE);
    await Promise.all(hosts.map(rebootAndServe));
    for (const host of hosts) {
      expect(await versionOf(host)).toContain('"etcdserver":"3.4.');
      expect(await contentOf(host)).toBe(content);
      for (const name of ['early', 'late']) {
        const get = `etcdctl --user=${name}:secret get`;
        expect(await host.sh(`${get} ${name}`)).toBe(`${name}\nleased`);
        await expect(host.sh(`${get} key-0`)).rejects.toThrow('permission denied');
      }
      expect(await host.sh('dpkg-divert --list "*etcd*"')).toBe('');
    }
    expect(await hosts[0].sh(`${LOGIN}; etcdctl put a b`)).toBe('OK');
  });
});

describe('a single member migrated from Debian’s etcd-server package', () => {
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
  ])('serves after a reboot if the package was replaced by %s', async (_, script) => {
    const host = await bootMember();
    if (script.includes('old.deb')) await provideNode(host);
    await host.sh(script);
    expect(await host.sh('dpkg --get-selections etcd-server')).toBe('');
    await rebootAndServe(host);
    expect(await versionOf(host)).toMatch(OWN_VERSION);
    await expectMember(host);
    expect(await host.sh('find /etc/rc?.d -name "*etcd"')).toBe('');
  });

  it('keeps the data directory that a systemd drop-in sets', async () => {
    const host = await boot();
    const dropIn = '[Service]\nEnvironment=ETCD_NAME=mine ETCD_DATA_DIR=/home/etcd/data';
    await host.write('/etc/systemd/system/etcd.service.d/override.conf', dropIn);
    await host.sh(`useradd --system --create-home etcd; ${APT} install ${DEBIAN_ETCD}
      etcdctl put leader pg1
      ${APT} install /srv/etcd.deb; systemctl start etcd`);
    await expectMember(host);
  });

  it("keeps using the data directory that 0.7.0 created if Debian's directory exists too", async () => {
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

  it('keeps using the etcd.conf.yml that an operator edited under 0.7.0', async () => {
    const host = await bootMember();
    await provideNode(host);
    await host.sh(`${APT} install /srv/old.deb
      sed -i 's/default.etcd$/default/; s/^name: default/name: mine/' /etc/etcd/etcd.conf.yml
      echo ETCD_NAME=outdated >/etc/default/etcd
      systemctl start etcd; ${APT} install /srv/etcd.deb`);
    await expectMember(host);
  });

  it('does not start until it is configured, if the old package has masked its unit', async () => {
    const host = await bootMember();
    // Debian 11's package does this.
    await host.sh(
      `echo '[ "$1" != remove ] || deb-systemd-helper mask etcd.service' >>/var/lib/dpkg/info/etcd-server.postrm`,
    );
    const said = await host.sh(`${APT} install /srv/etcd.deb`);
    await host.sh(`systemctl unmask etcd`);
    await expect(host.sh('systemctl start etcd')).rejects.toThrow('Assertion failed');
    expect(said).toMatch(/will not start.*\/var\/lib\/etcd\/default\/member/s);
    expect(await host.sh('systemctl status etcd || true')).toContain('unrecognized-etcd.txt');
    await host.sh(PURGE);
    await host.write('/etc/etcd/etcd.conf.yml', 'name: mine\ndata-dir: /var/lib/etcd/default');
    await host.sh(manual('unmask'));
    await expectMember(host);
  });

  it('keeps every configuration file of the old package in a purge', async () => {
    const host = await boot();
    await host.sh(`dpkg-deb --raw-extract /srv/etcd-server_*.deb /tmp/vendor; cd /tmp/vendor
      printf 'name: mine\\ndata-dir: /var/lib/etcd/vendor\\n' >etc/vendor.yml
      echo /etc/vendor.yml >>DEBIAN/conffiles
      echo ETCD_CONFIG_FILE=/etc/vendor.yml >etc/default/etcd
      dpkg-deb -Znone --build /tmp/vendor
      ${APT} install /tmp/vendor.deb /srv/etcd-client_*.deb; etcdctl put leader pg1
      ${APT} install /srv/etcd.deb; ${PURGE}; systemctl start etcd`);
    await expectMember(host);
    await host.sh(`${APT} remove etcd`);
    expect(await host.sh('dpkg-divert --list etcd')).toBe('');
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
    // Without its settings, the unit would serve an empty store from its working directory.
    await host.sh('chown etcd /var/lib/etcd; mv /etc/etcd/etcd.conf /root');
    await expect(host.sh('systemctl restart etcd')).rejects.toThrow('unavailable resources');
    await host.sh('mv /root/etcd.conf /etc/etcd');
    await host.sh(`${RPM} --erase etcd`);
    expect(await host.sh('head -n 1 /etc/etcd/etcd.conf; ls /home/etcd')).toBe(
      'ETCD_NAME=mine\ndata',
    );
  });

  it("cannot replace our deb without apt's --allow-downgrades", async () => {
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
