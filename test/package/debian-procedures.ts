// Runs the commands of docs/operating/migrating.md on Debian hosts.
import { readFile } from 'node:fs/promises';
import { commandsOf } from '../support/markdown.ts';
import type { Host } from './systemd-hosts.ts';

export const LOGIN = 'export ETCDCTL_USER=root:secret';

const page = await readFile('docs/operating/migrating.md', 'utf8');

/** The commands of the manual's first block that contains the text, as a script for root. */
export const manual = (containing: string) =>
  `cd /srv\n${commandsOf(page, { containing }).join('\n').replaceAll('sudo ', '')}`;

/** Gives the deb the manual's name, and apt a repository with Debian's etcd and the answer yes. */
export const PREPARE_FOR_MANUAL = `cd /srv; ln etcd.deb etcd_new.deb
  for deb in etcd-{server,client}_*.deb; do
    dpkg-deb --field $deb
    printf 'Filename: %s\\nSize: %s\\nSHA256: %.64s\\n\\n' $deb $(stat -c %s $deb) "$(sha256sum $deb)"
  done >Packages
  echo 'deb [trusted=yes] file:/srv ./' >/etc/apt/sources.list
  echo 'APT::Get::Assume-Yes "true"; Dpkg::Use-Pty "0";' >/etc/apt/apt.conf
  apt-get update`;

export const initialClusterOf = (hosts: readonly Host[]): string =>
  hosts.map(({ name, ip }) => `${name}=http://${ip}:2380`).join();

/** Saves a snapshot as /srv/back.db on every host. */
export async function shareSnapshot(hosts: readonly [Host, ...Host[]]): Promise<void> {
  await hosts[0].sh(`${LOGIN}; ${manual('snapshot save')}`);
  for (const host of hosts.slice(1))
    await host.copy(hosts[0].pathOf('/srv/back.db'), '/srv/back.db');
}

export async function goBackBySnapshot(hosts: readonly [Host, ...Host[]]): Promise<void> {
  await shareSnapshot(hosts);
  for (const host of hosts) {
    await host.sh(`NAME=${host.name} PEER_URL=http://${host.ip}:2380 TOKEN=back-1
        CLUSTER=${initialClusterOf(hosts)}
        ${manual('snapshot restore')}`);
  }
  await Promise.all(hosts.map((host) => host.sh(`${LOGIN}; ${manual('confold etcd-server\n')}`)));
}
