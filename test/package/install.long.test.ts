// The packages: what they put where, and that neither installing nor removing touches what belongs
// to the operator. On a machine of their own, as root. service.long.test.ts runs their unit.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest';
import manifest from '../../package.json' with { type: 'json' };
import { buildStandInRpm, VERSION } from './package-files.ts';
import { Sandbox } from './sandbox.ts';
import { buildPackages } from './staged.ts';

// The setup may have to build and compress the packages.
vi.setConfig({ hookTimeout: 600_000 });

const UNIT = '/usr/lib/systemd/system/etcd.service';
const READY = 'successfully notified init daemon';

let folder: string;
let machine: Sandbox;
const open: { close(): Promise<void> }[] = [];

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'etcd-install-'));
  const packages = await buildPackages(folder);
  machine = await Sandbox.open(await mkdtemp(join(folder, 'machine-')));
  for (const path of packages) await machine.copy(path, '/tmp/');
  await machine.sh('cd /tmp; ln -s etcd_*.deb etcd.deb; ln -s etcd-3*.rpm etcd.rpm');
});
afterEach(async () => {
  for (const each of open.splice(0)) await each.close();
});
afterAll(async () => {
  await machine?.close();
  await rm(folder, { recursive: true, force: true });
});

/** As a machine that has never seen any etcd. */
async function forgetEtcd(): Promise<void> {
  await machine.sh(`
    dpkg --purge --force-all etcd etcd-client etcd-server >/tmp/purge.log 2>&1 || true
    userdel etcd 2>/dev/null || true
    groupdel etcd 2>/dev/null || true
    rm -rf /etc/etcd /var/lib/etcd /etc/default/etcd /usr/local/bin/etcd /etc/systemd/system/etcd.*`);
}

function install(): Promise<string> {
  return machine.sh('dpkg --install /tmp/etcd.deb </dev/null >/tmp/dpkg.log 2>&1');
}

it('the deb depends on libraries but not on Node, and provides etcd-client and etcd-server', async () => {
  const field = (name: string) => machine.sh(`dpkg-deb --field /tmp/etcd.deb ${name}`);
  expect(await field('Package')).toBe('etcd');
  expect(await field('Depends')).toBe('libatomic1, libc6 (>= 2.28), libgcc-s1, libstdc++6');
  expect(await field('Provides')).toBe('etcd-client, etcd-server');
});

it('the package version includes the Node version', async () => {
  expect(await machine.sh('dpkg-deb --field /tmp/etcd.deb Version')).toBe(VERSION);
  expect(await machine.sh(`rpm -qp --qf '%{EVR}' /tmp/etcd.rpm`)).toBe(VERSION);
});

it('SHA256SUMS lists every built file', async () => {
  const { version } = manifest;
  expect((await machine.sh('cd /tmp; sha256sum --check SHA256SUMS')).split('\n')).toEqual([
    `etcd-node-${version}.tgz: OK`,
    `pytest_etcd_node-${version}-py3-none-any.whl: OK`,
    `pytest_etcd_node-${version}-py3-none-manylinux_2_28_x86_64.whl: OK`,
    `pytest_etcd_node-${version}-py3-none-manylinux_2_28_aarch64.whl: OK`,
    'etcd-v3.7.5-linux-amd64.tar.gz: OK',
    'etcd-v3.7.5-linux-arm64.tar.gz: OK',
    expect.stringMatching(/^etcd_.*\.deb: OK$/),
    expect.stringMatching(/^etcd-.*\.rpm: OK$/),
    `etcd-node-${version}.cdx.json: OK`,
  ]);
});

it('the SBOM lists exactly Node and the packages in the deb and in the web UI', async () => {
  const sbom = JSON.parse(await machine.sh('cat /tmp/*.cdx.json'));
  expect(sbom.metadata.component).toMatchObject({ name: 'etcd-node', version: manifest.version });
  const licenses = await machine.sh(
    'dpkg-deb --fsys-tarfile /tmp/etcd.deb | tar xO ./usr/share/doc/etcd/licenses.txt',
  );
  const found = [...licenses.matchAll(/^([@a-z]\S*) \d+\.\d+\.\d+\S*$/gm)];
  const shipped = new Set([...found.map(([, name]) => name), 'node']);
  expect(shipped).toContain('preact');
  expect(shipped).not.toContain('vitest');
  expect(shipped).toContain('yaml');
  expect(new Set(sbom.components.map(({ name }: { name: string }) => name))).toEqual(shipped);
});

it('the deb installs the programs, user, unit and sample configuration, and starts nothing', async () => {
  await forgetEtcd();
  await install();
  const paths = ['/usr/bin/etcd', '/etc/etcd/etcd.conf.yml', UNIT, '/var/lib/etcd'];
  expect((await machine.sh(`stat --format='%A %U:%G %n' ${paths.join(' ')}`)).split('\n')).toEqual([
    '-rwxr-xr-x root:root /usr/bin/etcd',
    '-rw-r--r-- root:root /etc/etcd/etcd.conf.yml',
    `-rw-r--r-- root:root ${UNIT}`,
    'drwx------ etcd:etcd /var/lib/etcd',
  ]);
  expect(await machine.sh('getent passwd etcd')).toMatch(/:\/var\/lib\/etcd:\/usr\/sbin\/nologin$/);
  expect(await machine.sh('etcd --version')).toMatch(/^etcd Version: 3\.7\.5\n/);
  expect(await machine.sh('etcdctl version')).toMatch(/^etcdctl version: 3\.7\.5\n/);
  expect(await machine.sh('ls -A /var/lib/etcd')).toBe('');
  expect(await machine.sh('cd / && md5sum --quiet -c /var/lib/dpkg/info/etcd.md5sums')).toBe('');
});

it('the installed server writes scheduled backups', async () => {
  await machine.sh('mkdir /tmp/backups');
  const flags = ['--data-dir=/tmp/data', '--ext-backup-dir=/tmp/backups'];
  const program = machine.start(['etcd', ...flags, '--ext-backup-interval=1s']);
  open.push(program);
  await program.saw(READY);
  await machine.sh('etcdctl put a b');
  await expect.poll(() => machine.sh('ls /tmp/backups')).toMatch(/\.db$/m);
});

it('removal and purge delete the programs, but keep data and an edited configuration', async () => {
  await machine.sh(`mkdir /var/lib/etcd/default.etcd; echo '# mine' >>/etc/etcd/etcd.conf.yml`);
  await machine.sh('dpkg --remove etcd >/tmp/remove.log 2>&1');
  expect(await machine.sh('ls /usr/bin/etcd* 2>/dev/null || true')).toBe('');
  expect(await machine.sh('ls /etc/etcd /var/lib/etcd')).toContain('etcd.conf.yml');
  await machine.sh('dpkg --purge etcd >/tmp/purge.log 2>&1');
  expect(await machine.sh('ls /etc/etcd')).toBe('etcd.conf.yml');
  expect(await machine.sh('ls /var/lib/etcd')).toBe('default.etcd');
  expect(await machine.sh('getent passwd etcd | cut -d: -f1')).toBe('etcd');
});

it('the deb keeps an existing user, directories and configuration when it replaces etcd-server', async () => {
  await forgetEtcd();
  await machine.sh(`
    groupadd --system etcd
    useradd --system --gid etcd --home-dir /data/etcd --shell /bin/bash etcd
    install -d -o etcd -g etcd -m 0750 /etc/etcd
    install -d -o etcd -g etcd -m 0770 /var/lib/etcd
    echo 'name: mine' >/etc/etcd/etcd.conf.yml
    echo secret >/etc/etcd/etcd.pass
    mkdir -p /tmp/other/DEBIAN /tmp/other/usr/bin
    echo '#!/bin/sh' >/tmp/other/usr/bin/etcd
    printf 'Package: etcd-server\\nVersion: 1\\nArchitecture: all\\n' >/tmp/other/DEBIAN/control
    printf 'Maintainer: nobody\\nDescription: another etcd\\n' >>/tmp/other/DEBIAN/control
    dpkg-deb --build /tmp/other /tmp/other.deb >/dev/null
    dpkg --install /tmp/other.deb >/dev/null`);
  await install();
  const stat = `stat --format='%a %U:%G %n' /etc/etcd /var/lib/etcd`;
  expect((await machine.sh(stat)).split('\n')).toEqual([
    '750 etcd:etcd /etc/etcd',
    '770 etcd:etcd /var/lib/etcd',
  ]);
  expect(await machine.sh('cat /etc/etcd/etcd.*')).toBe('name: mine\nsecret');
  expect(await machine.sh('getent passwd etcd')).toMatch(/:\/data\/etcd:\/bin\/bash$/);
  expect(await machine.sh('dpkg -s etcd-server 2>/dev/null | grep ^Status: || true')).not.toContain(
    'ok installed',
  );
  await install();
  expect(await machine.sh('cat /etc/etcd/etcd.*')).toBe('name: mine\nsecret');
});

it('the RPM has the files of the deb, and can be installed and removed', async () => {
  await forgetEtcd();
  const list = 'rpm -qpl /tmp/etcd.rpm 2>/dev/null | sort';
  const files = (await machine.sh(list)).split('\n');
  const inDeb = await machine.sh(`dpkg-deb -c /tmp/etcd.deb | awk '!/^d/{print substr($6, 2)}'`);
  expect(files).toEqual(expect.arrayContaining(inDeb.split('\n').sort()));
  const rpm = 'rpm --dbpath /tmp/rpmdb --nodeps';
  await machine.sh(`rpm --dbpath /tmp/rpmdb --initdb; ${rpm} -i /tmp/etcd.rpm 2>&1`);
  expect(await machine.sh('etcd --version')).toMatch(/^etcd Version: 3\.7\.5\n/);
  expect(await machine.sh('stat -c "%a %U:%G" /var/lib/etcd')).toBe('700 etcd:etcd');
  await machine.sh('test -f /etc/etcd/etcd.conf.yml');
  await machine.sh(`${rpm} -e etcd 2>&1`);
  expect(await machine.sh('ls /usr/bin/etcd 2>/dev/null || true')).toBe('');
  expect(await machine.sh('ls -d /var/lib/etcd')).toBe('/var/lib/etcd');
});

it('a symlink at /var/lib/etcd survives when the RPM replaces another package or is removed', async () => {
  await machine.copy(await buildStandInRpm(folder), '/tmp/go.rpm');
  const rpm = 'rpm --dbpath /tmp/rpmdb --nodeps';
  await machine.sh(`${rpm} -i /tmp/go.rpm
    mv /var/lib/etcd /srv/disk; chown etcd /srv/disk; ln -s /srv/disk /var/lib/etcd
    ${rpm} -U /tmp/etcd.rpm; test -L /var/lib/etcd; ${rpm} -e etcd`);
  expect(await machine.sh('readlink /var/lib/etcd; stat -c %U /srv/disk')).toBe('/srv/disk\netcd');
});

describe.each([
  ['deb', 'dpkg-deb --info /tmp/etcd.deb preinst'],
  ['RPM', `rpm -qp --qf '%{PREIN}' /tmp/etcd.rpm`],
])('the pre-install script of the %s', (_, printScript) => {
  const CONFIG = '/etc/etcd/etcd.conf.yml';
  const DATA = { '/var/lib/etcd/s1/member/snap/db': '' };

  async function blocksStart(files: Record<string, string>): Promise<boolean> {
    await forgetEtcd();
    for (const [path, text] of Object.entries(files)) {
      await machine.sh(`mkdir -p "$(dirname ${path})"; echo '${text}' >${path}`);
    }
    await machine.sh(`sh -c "$(${printScript})" sh install; rm -f ${UNIT}`);
    return (await machine.sh('ls /etc/etcd || true')).includes('unrecognized-etcd.txt');
  }

  it.each<[string, Record<string, string>]>([
    ['a program', { '/usr/local/bin/etcd': '' }],
    ['data in another place', DATA],
    ['data of Go’s etcd without settings', { '/var/lib/etcd/default.etcd/member/snap/db': '' }],
    ['another configuration file', { '/etc/etcd/etcd.yaml': '' }],
    ['settings that name no data', { '/etc/default/etcd': '# ETCD_DATA_DIR=/a\nETCD_NAME=s1' }],
    ['a configuration that misses the data', { ...DATA, [CONFIG]: 'data-dir: /var/lib/etcd/new' }],
  ])(
    'blocks the service from starting if an earlier etcd installation left %s',
    async (_, files) => {
      expect(await blocksStart(files)).toBe(true);
    },
  );

  it.each<[string, Record<string, string>]>([
    [
      'files for a new member',
      { [CONFIG]: 'name: s1', '/etc/etcd/ca.crt': '', '/var/lib/etcd/lost+found/1': '' },
    ],
    ['a configuration that names the data', { ...DATA, [CONFIG]: 'data-dir: "/var/lib/etcd/s1"' }],
    ['data that our purge has left', { '/var/lib/etcd/default.etcd/member/snap/db/CURRENT': '' }],
    ['a unit in /etc', { ...DATA, '/etc/systemd/system/etcd.service': '[Service]' }],
    ['an earlier release of ours', { ...DATA, [UNIT]: 'Documentation=file:/usr/share/doc/etcd' }],
  ])('lets the service start on a host with %s', async (_, files) => {
    expect(await blocksStart(files)).toBe(false);
  });
});
