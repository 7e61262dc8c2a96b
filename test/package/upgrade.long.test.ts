// Upgrades the deb and RPM of earlier releases, made by its own script, to this build. Needs root.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { PREVIOUS_RELEASE } from '../support/releases.mjs';
import { packagesOf, RELEASE_0_7, VERSION } from './package-files.ts';
import { Sandbox } from './sandbox.ts';
import { buildPackages } from './staged.ts';

const RPM = 'rpm --dbpath /tmp/rpmdb';
/** Both refuse a lower version. Node need not have come as a package. */
const MANAGERS = {
  deb: {
    install: 'dpkg --force-depends --refuse-downgrade --install',
    version: `dpkg-query -Wf '\${Version}' etcd`,
    verify: 'dpkg --verify etcd',
  },
  rpm: {
    // Between releases, this build has the version of the newest one.
    install: `${RPM} --nodeps --upgrade --replacepkgs --replacefiles`,
    version: `${RPM} -q --qf '%{EPOCH}:%{VERSION}-%{RELEASE}' etcd`,
    verify: `${RPM} --verify --nodeps etcd`,
  },
};
const CONFIG = '/etc/etcd/etcd.conf.yml';

let folder: string;
let current: string[];

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'etcd-upgrade-'));
  current = await buildPackages(folder, 'deb', 'rpm');
});
afterAll(() => rm(folder, { recursive: true, force: true }));

/** Starts the member as its unit does, and returns the response to one request. */
async function request(machine: Sandbox, method: string, body: object): Promise<string> {
  const user = ['setpriv', '--reuid=etcd', '--regid=etcd', '--init-groups'];
  const member = machine.start([...user, '/usr/bin/etcd', '--config-file', CONFIG]);
  try {
    await member.saw('successfully notified init daemon');
    const url = `http://127.0.0.1:2379/v3/kv/${method}`;
    return await machine.sh(`curl -fsS -m 30 -d '${JSON.stringify(body)}' ${url}`);
  } finally {
    await member.stop();
  }
}

// The maintainer scripts have a branch of their own for releases up to 0.7.0.
describe.each([RELEASE_0_7, PREVIOUS_RELEASE])('an upgrade from release %s', (version) => {
  it.each(Object.entries(MANAGERS))(
    'with the %s package keeps data and settings',
    async (kind, manager) => {
      const machine = await Sandbox.open(await mkdtemp(join(folder, 'machine-')));
      onTestFinished(() => machine.close());
      const install = async (paths: string[]) => {
        const path = paths.find((each) => each.endsWith(`.${kind}`)) ?? `no ${kind}`;
        await machine.copy(path, '/tmp/');
        await machine.sh(`${manager.install} /tmp/${basename(path)} </dev/null`);
      };
      await machine.sh(`dpkg --purge --force-all etcd-client etcd-server
      rm -rf /etc/etcd /var/lib/etcd
      ${RPM} --initdb`);

      await install(Object.values(await packagesOf(version)));
      expect(await machine.sh(manager.version)).toContain(`+node${version}-1`);
      await machine.sh(`echo '# mine' >>${CONFIG}`);
      await request(machine, 'put', { key: 'aw==', value: 'dg==' });

      await install(current);
      expect(await machine.sh(manager.version)).toBe(VERSION);
      expect(await machine.sh(manager.verify)).toBe('');
      expect(await machine.sh(`tail -n 1 ${CONFIG}`)).toBe('# mine');
      expect(await request(machine, 'range', { key: 'aw==' })).toContain('"value":"dg=="');
      expect(await machine.sh('etcdctl version')).toMatch(/^etcdctl version: 3\.7\.5\n/);
    },
  );
});
