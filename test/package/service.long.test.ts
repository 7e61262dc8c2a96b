// The packaged service under real systemd: its start, its status and its upgrades.
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { commandsOf } from '../support/markdown.ts';
import { run } from './installation.ts';
import {
  APT,
  buildDebVariant,
  NEXT_VERSION,
  packagesOf,
  RELEASE_0_7,
  RPM,
} from './package-files.ts';
import { buildPackages } from './staged.ts';
import { DEBIAN_ETCD, type Host, Network, provideNode } from './systemd-hosts.ts';

// The setup may have to build and compress the packages.
vi.setConfig({ hookTimeout: 600_000 });

const CONFIG = '/etc/etcd/etcd.conf.yml';
const INSTALL = { deb: `${APT} install /srv/etcd.deb`, rpm: `${RPM} --install /srv/etcd.rpm` };
const settingsOf = ({ name, ip }: Host) => `name: ${name}
data-dir: /var/lib/etcd/default.etcd
listen-client-urls: http://0.0.0.0:2379
advertise-client-urls: http://${ip}:2379
listen-peer-urls: http://${ip}:2380
initial-advertise-peer-urls: http://${ip}:2380`;
const JOIN = 'ext-join: http://10.10.10.10:2379,http://10.10.10.11:2379';

let directory: string;
let files: Record<'etcd.deb' | 'next.deb' | 'etcd.rpm' | 'old.deb' | 'old.rpm', string>;
let network: Network;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'etcd-service-'));
  const [deb = '', rpm = ''] = await buildPackages(directory, 'deb', 'rpm');
  const next = await buildDebVariant(deb, directory, NEXT_VERSION);
  const old = await packagesOf(RELEASE_0_7);
  files = {
    'etcd.deb': deb,
    'next.deb': next,
    'etcd.rpm': rpm,
    'old.deb': old.deb,
    'old.rpm': old.rpm,
  };
});
afterAll(() => rm(directory, { recursive: true, force: true }));
beforeEach(async () => {
  network = await Network.open();
});
afterEach(() => network[Symbol.asyncDispose]());

async function boot(install = INSTALL.deb): Promise<Host> {
  const host = await network.boot(files);
  await host.sh(install);
  return host;
}

async function override(host: Host, ...settings: string[]): Promise<void> {
  const path = '/etc/systemd/system/etcd.service.d/override.conf';
  await host.write(path, ['[Service]', ...settings].join('\n'));
  await host.sh('systemctl daemon-reload');
}

describe.each(Object.entries(INSTALL))('the %s package', (kind, install) => {
  it('starts no member on install, runs one when the service is started, and stops it on removal', async () => {
    const host = await boot(install);
    expect(await host.property('UnitFileState')).toBe('disabled');
    expect(await host.property('ActiveState')).toBe('inactive');
    expect(await host.sh('systemd-analyze verify --man=no etcd.service 2>&1')).toBe('');
    await host.sh('systemctl enable --now etcd; etcdctl put a b');
    expect(await host.sh(`ps -o user=,comm= ${await host.property('MainPID')}`)).toMatch(
      /^etcd +etcd$/,
    );
    await host.sh('systemctl stop etcd');
    expect(await host.property('Result')).toBe('success');
    expect(await host.sh('systemctl start etcd; etcdctl get a')).toBe('a\nb');
    await host.sh(kind === 'deb' ? `${APT} remove etcd` : `${RPM} --erase etcd`);
    expect(await host.property('ActiveState')).toBe('inactive');
    expect(await host.sh('find /etc/systemd -name "etcd*"')).toBe('');
    expect(await host.sh('stat -c "%a %n" /var/lib/etcd/*')).toBe('700 /var/lib/etcd/default.etcd');
    await host.sh(`test -f ${CONFIG}`);
  });

  it('says that it ignores /etc/default/etcd, and still ignores it after an upgrade', async () => {
    const host = await network.boot(files);
    expect(await host.sh(install)).toContain('/etc/default/etcd is not read');
    await host.write('/etc/default/etcd', 'ETCD_NAME=guide\nETCD_DATA_DIR=/var/lib/etcd/guide');
    await host.sh('systemctl start etcd; etcdctl put a b');
    expect(await host.journal()).toMatch(RegExp(`settings in /etc/default/etcd.*only ${CONFIG}`));
    await host.sh(
      kind === 'deb' ? `${APT} install /srv/next.deb` : `${RPM} --upgrade --force /srv/etcd.rpm`,
    );
    expect(await host.sh('systemctl restart etcd; etcdctl get a')).toBe('a\nb');
    expect(await host.sh('etcdctl member list')).toContain(', default,');
  });

  it('runs a member on a new disk mounted at /var/lib/etcd', async () => {
    const host = await boot(install);
    await host.sh('mount -t tmpfs -o mode=755 disk /var/lib/etcd');
    expect(await host.sh('systemctl start etcd; etcdctl put a b')).toBe('OK');
  });
});

it("packages built with --node host depend on the host's Node and run on it", async () => {
  const flags = ['--node=host', '--only=deb', '--only=rpm', `--out=${join(directory, 'host')}`];
  const built = await run([process.execPath, 'scripts/package.mjs', ...flags]);
  const [deb = '', rpm = ''] = built.split('\n');
  expect(await run(['dpkg-deb', '--field', deb, 'Depends'])).toBe('nodejs (>= 26.15)');
  expect(await run(['rpm', '--query', '--requires', rpm])).toContain('nodejs >= 26.15');
  for (const install of Object.values(INSTALL)) {
    const host = await network.boot({ 'etcd.deb': deb, 'etcd.rpm': rpm });
    await provideNode(host);
    await host.sh(install);
    await host.sh(`sed -i 's#^log-outputs:.*#log-outputs: [systemd/journal]#' ${CONFIG}`);
    expect(await host.sh('systemctl start etcd; etcdctl put a b')).toBe('OK');
    const pid = await host.property('MainPID');
    expect(await host.sh(`readlink /proc/${pid}/exe`)).toBe('/usr/bin/node');
    expect(
      await host.sh(`journalctl --sync; journalctl -a _PID=${pid} _TRANSPORT=journal`),
    ).toContain('serving client traffic');
    // Without node:ffi, the member notifies through systemd-notify.
    await override(host, 'MemoryDenyWriteExecute=yes', 'Environment=NODE_OPTIONS=--jitless');
    expect(await host.sh('systemctl restart etcd; etcdctl get a')).toBe('a\nb');
  }
});

it('the documented commands set up the service from the archive', async () => {
  const [archive = ''] = await buildPackages(directory, 'archive');
  const host = await network.boot({ [basename(archive)]: archive });
  const page = await readFile('docs/operating/install.md', 'utf8');
  const commands = ['tar xzf', 'useradd'].flatMap((containing) => commandsOf(page, { containing }));
  // A running program is in the way, as Go's etcd would be.
  await host.sh('cp /usr/bin/sleep /usr/local/bin/etcd; systemd-run -p Type=exec etcd 600');
  await host.sh(`cd /tmp; ln -s /srv packages; ${commands.join('\n').replaceAll('sudo ', '')}`);
  await host.sh('systemctl enable --now etcd; etcdctl put a b');
  await host.reboot();
  expect(await host.sh('systemctl start etcd; etcdctl get a')).toBe('a\nb');
  // Copying the former programs back must not make all three the last one.
  await host.sh(`systemctl stop etcd; mkdir /tmp/saved; cd /tmp/saved
    for name in etcd etcdctl etcdutl; do echo $name >$name; done; cp * /usr/local/bin/`);
  expect(await host.sh('head -qc 20 /usr/local/bin/etcd*')).toBe('etcd\netcdctl\netcdutl');
});

it('the package installs on a system that excludes documentation files', async () => {
  const host = await boot("dpkg --path-exclude='/usr/share/doc/*' --install /srv/etcd.deb");
  expect(await host.sh('systemctl start etcd; etcdctl put a b')).toBe('OK');
});

it('the service starts without netlink sockets, a writable /proc or executable memory', async () => {
  const host = await boot();
  for (const settings of [
    'ReadOnlyPaths=/proc',
    'MemoryDenyWriteExecute=yes\nEnvironment=NODE_OPTIONS=--jitless',
    'RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX',
  ]) {
    await override(host, settings);
    expect
      .soft(await host.sh('systemctl restart etcd; etcdctl put a b').catch(String), settings)
      .toBe('OK');
  }
  expect(await host.journal()).toContain('failed to detect default host');
});

it('the service starts its program once, unless a drop-in has replaced a setting', async () => {
  const host = await boot();
  const variables = async (): Promise<string[]> => {
    await host.sh('systemctl restart etcd');
    return (await host.sh(`cat /proc/${await host.property('MainPID')}/environ`)).split('\0');
  };
  const RESTARTED = 'RESTARTED_WITH_MEMORY_SETTINGS=1';
  expect(await variables()).not.toContain(RESTARTED);
  await override(host, 'Environment=MALLOC_ARENA_MAX=4 NODE_OPTIONS=--no-deprecation');
  const options = 'NODE_OPTIONS=--max-semi-space-size=8 --no-deprecation';
  expect(await variables()).toEqual(
    expect.arrayContaining([RESTARTED, 'MALLOC_ARENA_MAX=4', options]),
  );
});

it('the service logs a hint if part of the data directory belongs to root', async () => {
  const host = await boot();
  await override(host, 'Restart=no');
  await host.sh('systemctl start etcd; systemctl stop etcd');
  for (const part of ['.', 'member', 'member/wal/*', 'member/snap', 'member/snap/db/*']) {
    await host.sh(`cd /var/lib/etcd/default.etcd; chown -R etcd .; chown -R root ${part}`);
    await expect(host.sh('systemctl reset-failed; systemctl start etcd')).rejects.toThrow(
      'control process exited',
    );
    const log = await host.sh(
      `journalctl --sync; journalctl --all -o cat _PID=${await host.property('ExecMainPID')}`,
    );
    expect(JSON.parse(log.split('\n').at(-1) ?? ''), part).toMatchObject({
      error: expect.stringMatching(/^.*permission denied.*$/),
      hint: expect.stringContaining('change its owner'),
    });
  }
});

it('systemd restarts a member that has crashed, but not one that was removed', async () => {
  const leader = await boot();
  const host = await boot();
  await leader.write(
    CONFIG,
    `${settingsOf(leader)}\ninitial-cluster: etcd-1=http://${leader.ip}:2380\nstrict-reconfig-check: false`,
  );
  await leader.sh('systemctl start etcd');
  await host.write(CONFIG, `${settingsOf(host)}\n${JOIN}`);
  // This is a deployment tool's unit, to which only the drop-ins of the package apply.
  await host.write(
    '/etc/systemd/system/etcd.service',
    `[Service]\nType=notify\nRestart=on-failure\nExecStart=/usr/bin/etcd --config-file ${CONFIG}`,
  );
  // systemd forgets the exit status of a unit that nothing wants.
  await host.sh('systemctl add-wants multi-user.target etcd; systemctl start etcd');
  await host.write(CONFIG, settingsOf(host));
  await host.sh('systemctl kill --signal=KILL etcd');
  await expect.poll(() => host.property('NRestarts')).toBe('1');
  await host.sh('systemctl start etcd');
  await leader.sh('etcdctl member remove "$(etcdctl member list | grep etcd-2 | cut -d, -f1)"');
  expect(await host.ending()).toBe('exited 0');
  // Without its backend, the member learns of its removal when it asks its peer for a snapshot.
  for (const before of [':', 'rm -r /var/lib/etcd/default.etcd/member/snap/db']) {
    await host.sh(before);
    await expect(host.sh('systemctl start etcd')).rejects.toThrow(
      'did not take the steps required',
    );
    expect(await host.property('SubState')).toBe('failed');
  }
});

it('the service logs to the journal with priorities, if it is configured to', async () => {
  const host = await boot();
  await host.sh(`sed -i 's#^log-outputs:.*#log-outputs: [systemd/journal]#' ${CONFIG}`);
  await host.sh('systemctl start etcd');
  const pid = await host.property('MainPID');
  const text = await host.sh(`journalctl --sync; journalctl --all -o json _PID=${pid}`);
  const entries: Record<string, string>[] = text.split('\n').map((line) => JSON.parse(line));
  expect(new Set(entries.map((entry) => entry['_TRANSPORT']))).toEqual(new Set(['journal']));
  expect(
    entries.find((entry) => entry['MESSAGE']?.includes('"serving client traffic')),
  ).toMatchObject({
    MESSAGE: expect.stringMatching(/^\{"level":"info",/),
    PRIORITY: '6',
    PACKAGE: expect.stringMatching(/^\w+$/),
    SYSLOG_IDENTIFIER: 'etcd',
  });
  expect(entries.map((entry) => entry['PRIORITY'])).toContain('4');
});

describe('an upgrade', () => {
  async function restarts(host: Host, upgrade: string): Promise<boolean> {
    await host.sh('systemctl start etcd');
    const before = await host.property('InvocationID');
    await host.sh(upgrade);
    expect(await host.sh('etcdctl put a b')).toBe('OK');
    return (await host.property('InvocationID')) !== before;
  }

  it('of the deb restarts the member, unless policy-rc.d forbids it', async () => {
    const host = await boot();
    const upgrade = `${APT} install --reinstall /srv/next.deb`;
    expect(await restarts(host, upgrade)).toBe(true);
    await host.write('/usr/sbin/policy-rc.d', '#!/bin/sh\nexit 101');
    await host.sh('chmod 755 /usr/sbin/policy-rc.d');
    expect(await restarts(host, upgrade)).toBe(false);
  });

  it.each([
    ['deb', `${APT} install`],
    ['rpm', `${RPM} --upgrade`],
  ])("from 0.7.0's %s keeps the data, the settings and NODE_OPTIONS", async (kind, install) => {
    const host = await network.boot(files);
    await provideNode(host);
    await host.sh(`${install} /srv/old.${kind}; sed -i 's/: default/: mine/' ${CONFIG}`);
    const options = '--max-old-space-size=500 --max-semi-space-size=16';
    await override(host, `Environment="NODE_OPTIONS=${options}"`);
    await host.sh(`systemctl start etcd; etcdctl put a b; ${install} /srv/etcd.${kind}`);
    await host.sh('dpkg --purge nodejs; rm /usr/bin/node; test ! -e /usr/lib/etcd-node');
    expect(await host.sh(`readlink /proc/${await host.property('MainPID')}/exe`)).toBe(
      '/usr/bin/etcd',
    );
    expect(await host.sh('etcdctl get a; etcdctl member list')).toMatch(/^a\nb\n.*, mine,/);
    const metrics = await host.sh('curl -fsS http://127.0.0.1:2379/metrics');
    const limit = Number(/^go_gc_gomemlimit_bytes (.+)$/m.exec(metrics)?.[1]);
    expect(limit / 2 ** 20).toBe(500 + 3 * 16);
    expect(await host.sh('stat -c %h /usr/bin/etcd')).toBe('3');
  });

  it.each([
    ['deb', `${APT} install`, 'dpkg --configure etcd', 'failed'],
    ['rpm', `${RPM} --upgrade`, ':', 'installed'],
  ])(
    'of the %s leaves a member running whose settings it refuses',
    async (kind, install, finish, outcome) => {
      const host = await network.boot(files);
      await provideNode(host);
      await host.sh(`${install} /srv/old.${kind}; echo 'client-cert-auth: true' >>${CONFIG}`);
      const upgrade = `${install} /srv/etcd.${kind} >/root/said 2>&1 && echo installed >>/root/said ||
      echo failed >>/root/said`;
      expect(await restarts(host, upgrade)).toBe(false);
      expect(await host.sh('cat /root/said')).toMatch(
        new RegExp(
          `client-cert-auth is misspelled or misplaced.*was not restarted.*${outcome}$`,
          's',
        ),
      );
      const cure = `sed -i /^client-cert-auth/d ${CONFIG}; systemctl restart etcd; ${finish}`;
      expect(await restarts(host, cure)).toBe(true);
    },
  );

  it('of the deb does not start a member that was stopped', async () => {
    const host = await boot();
    await host.sh(`systemctl enable etcd; ${APT} install /srv/next.deb`);
    expect(await host.property('ActiveState')).toBe('inactive');
  });

  it.each([
    ['restarts a member of the packaged unit', ':', true],
    [
      'does not restart one with a unit in /etc',
      'cp /usr/lib/systemd/system/etcd.service /etc/systemd/system',
      false,
    ],
  ])('of the RPM %s', async (_, setup, isRestarted) => {
    const host = await boot(`${INSTALL.rpm}; ${setup}; systemctl daemon-reload`);
    await provideNode(host);
    // Only a change of version runs this package's %postun.
    expect(await restarts(host, `${RPM} --upgrade --force /srv/old.rpm`)).toBe(isRestarted);
    expect(await host.sh(`rpm --query --qf '%{EPOCH}' etcd`)).toBe('(none)');
  });
});

it("lintian accepts the deb's maintainer scripts and units", async () => {
  const checks = 'scripts,maintainer-scripts/systemctl,maintainer-scripts/diversion,init-d,systemd';
  // The added line shows that lintian reports a fault. The programs would only take it longer.
  const change = `rm usr/bin/*; echo 'systemctl start etcd' >>DEBIAN/postrm`;
  const deb = await buildDebVariant(files['etcd.deb'], directory, change);
  expect(await run(['lintian', '--fail-on=none', `--check-part=${checks}`, deb])).toMatch(
    /^W: etcd: maintainer-script-calls-systemctl \[postrm:\d+\]$/,
  );
});

describe("systemd's start timeout", () => {
  const TWO = 'initial-cluster: etcd-1=http://10.10.10.10:2380,etcd-2=http://10.10.10.11:2380';
  const TIMEOUT_SECONDS = 10;

  it.each([
    ['a plain member', '', /^waiting for a leader/],
    ['a founder', `${JOIN}\next-join-may-found: true`, /^waiting to join the cluster: \w/],
  ])(
    "expires for %s that reaches no peer, and the unit's status says what it waited for",
    async (_, more, status) => {
      const [host, peer] = [await boot(), await boot()];
      for (const each of [host, peer])
        await each.write(CONFIG, `${settingsOf(each)}\n${TWO}\n${more}`);
      await override(host, `TimeoutStartSec=${TIMEOUT_SECONDS}`, 'Restart=no');
      // An extension would last for a minute.
      await expect(host.sh('timeout 40 systemctl start etcd')).rejects.toThrow(
        'a timeout was exceeded',
      );
      expect(await host.property('StatusText')).toMatch(status);

      await override(host);
      await host.sh('systemctl start --no-block etcd');
      await expect.poll(() => host.property('StatusText')).toMatch(status);
      await Promise.all([host, peer].map((each) => each.sh('systemctl start etcd')));
      expect(await host.property('StatusText')).toBe('');
    },
  );

  // Our leader sends a new member a snapshot, and Go's sends the whole log.
  const GO = `${APT} install ${DEBIAN_ETCD}; systemctl stop etcd
    echo ETCD_CONFIG_FILE=${CONFIG} >/etc/default/etcd`;
  it.each([
    ['entries', GO],
    ['a snapshot', INSTALL.deb],
  ])('is extended while a joining member receives %s', async (what, install) => {
    const [leader, host] = [await boot(install), await boot()];
    await leader.write(
      CONFIG,
      `${settingsOf(leader)}\ninitial-cluster: etcd-1=http://${leader.ip}:2380\nenable-grpc-gateway: true`,
    );
    // These 8 MB take 16 s on the slow link.
    await leader.sh(`systemctl start etcd
      for i in $(seq 80); do
        echo "{\\"key\\":\\"$(echo $i | base64)\\",\\"value\\":\\"$(head -c 100000 /dev/urandom | base64 -w0)\\"}" |
          curl -fsS -d @- http://127.0.0.1:2379/v3/kv/put
      done`);
    await network.limitRate(host, '4mbit');
    await host.write(CONFIG, `${settingsOf(host)}\n${JOIN}`);
    await override(host, `TimeoutStartSec=${TIMEOUT_SECONDS}`, 'Restart=no');
    const seconds = await host.sh('systemctl start etcd; echo $SECONDS');
    expect(Number(seconds)).toBeGreaterThan(TIMEOUT_SECONDS);
    expect((await host.journal()).includes('receiving database snapshot')).toBe(
      what === 'a snapshot',
    );
  });
});
