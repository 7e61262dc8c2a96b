// The debs and RPMs that tests install besides those of this build, and the commands that do so.
import { mkdtemp, readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import manifest from '../../package.json' with { type: 'json' };
import pinned from '../../packaging/node.json' with { type: 'json' };
import { must } from '../../src/base/assert.ts';
import { cached } from '../support/cache.mjs';
import { builtRelease, commitOf } from '../support/releases.mjs';
import { run } from './installation.ts';

/** The full version of this build's deb and RPM. */
export const VERSION = `1:3.7.5+node${manifest.version}-1.nodejs${pinned.version}`;

export const APT = 'apt-get --yes -o Dpkg::Use-Pty=0';
/** The RPM database of a Debian host knows none of the installed packages. */
export const RPM = 'rpm --nodeps';

/** The last release whose packages neither kept a replaced member nor obeyed policy-rc.d. */
export const RELEASE_0_7 = '0.7.0';

/** The packages of a release, made by its own script. */
export async function packagesOf(version: string): Promise<Record<'deb' | 'rpm', string>> {
  const checkout = await builtRelease(version);
  const directory = await cached(
    `etcd-node-release-packages/${commitOf(version)}`,
    async (path) => {
      await run([process.execPath, 'scripts/package.mjs', '--out', path], checkout);
    },
  );
  const paths = (await readdir(directory)).map((name) => join(directory, name));
  const find = (suffix: string) => paths.find((path) => path.endsWith(suffix));
  return { deb: must(find('.deb'), 'there is a deb'), rpm: must(find('.rpm'), 'there is an RPM') };
}

/** A change for `buildDebVariant` that raises the version. */
export const NEXT_VERSION = `sed -i '/^Version:/s/$/.1/' DEBIAN/control`;

/** Unpacks `deb`, runs the shell script `change` in its tree, and packs it again. */
export async function buildDebVariant(deb: string, out: string, change: string): Promise<string> {
  const tree = join(await mkdtemp(join(out, 'variant-')), 'etcd');
  await run(['dpkg-deb', '--raw-extract', deb, tree]);
  await run(['sh', '-ec', change], tree);
  await run(['dpkg-deb', '-Znone', '--build', tree]);
  return `${tree}.deb`;
}

/**
 * Builds an RPM that is laid out like those of Go's etcd: a unit that takes its variables from the
 * configuration file /etc/etcd/etcd.conf. Its program is a link into /opt/go.
 */
export async function buildStandInRpm(out: string): Promise<string> {
  const spec = `Name: etcd
Version: 3.7.6
Release: 1
Summary: -
License: MIT
BuildArch: noarch
%description
%install
cd %{buildroot}
mkdir -p usr/bin usr/lib/systemd/system etc/etcd var/lib/etcd
ln -s /opt/go/usr/bin/etcd usr/bin/etcd
echo ETCD_NAME=default >etc/etcd/etcd.conf
cat >usr/lib/systemd/system/etcd.service <<END
[Service]
Type=notify
User=etcd
WorkingDirectory=/var/lib/etcd
EnvironmentFile=-/etc/etcd/absent.conf
EnvironmentFile=-/etc/etcd/etcd.conf
ExecStart=/usr/bin/etcd
[Install]
WantedBy=multi-user.target
END
%files
%dir /var/lib/etcd
/usr/bin/etcd
/usr/lib/systemd/system/etcd.service
%config(noreplace) /etc/etcd/etcd.conf
`;
  const top = await mkdtemp(join(out, 'stand-in-'));
  await writeFile(join(top, 'spec'), spec);
  await run(['rpmbuild', '-bb', '--define', `_topdir ${top}`, 'spec'], top);
  return join(top, 'RPMS/noarch/etcd-3.7.6-1.noarch.rpm');
}
