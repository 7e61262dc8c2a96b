/** Places the etcd members of a sandbox at the addresses in a user's files. */

import type { Settings } from '../../config/options.ts';
import {
  type EtcdLayout,
  isLocal,
  LAB_ADDRESS,
  NoSandbox,
  portOfMember,
  textOf,
} from '../../sandbox/layout.ts';
import { dcsKeyOf, etcdHostsOf, etcdOf } from '../files/access.ts';
import type { Addresses } from '../files/addresses.ts';

const MEMBERS_MAX = 7;

function credentialsOf(settings: Settings): [string, string][] {
  const { proxy, url = proxy, username, password } = etcdOf(settings);
  const [, user = username, secret = password] = /\/\/([^:/]+):(.*)@/.exec(String(url)) ?? [];
  return user && secret && dcsKeyOf(settings) === 'etcd3' ? [[`${user}`, `${secret}`]] : [];
}

/**
 * Three or more addresses are taken for the members themselves. Fewer may be a proxy or a part of
 * the cluster, so one member then stands for all. `count` overrides both.
 */
export function placeEtcd(files: readonly Settings[], addresses: Addresses, count?: number) {
  const all = files.flatMap(etcdHostsOf).map(({ name, port }, i) => {
    if (/^[\w.-]+$/.test(name) && name !== '0.0.0.0' && port > 0 && port < 65_536 && i < 254) {
      return { name, port, host: addresses.name(name, `198.18.2.${i + 1}`) };
    }
    throw new NoSandbox('it cannot listen at an address of etcd in the files');
  });
  const distinct = all.filter((one, i) => all.findIndex((o) => textOf(o) === textOf(one)) === i);
  const remote = distinct.filter((one) => !isLocal(one));
  const isComplete = count === undefined && remote.length >= 3 && remote.length <= MEMBERS_MAX;
  const length = count ?? (isComplete ? remote.length : 1);
  const entrances = distinct.map((one) => {
    return { ...one, member: `etcd${(Math.max(remote.indexOf(one), 0) % length) + 1}` };
  });
  const { proxy, url = proxy, protocol, cert } = etcdOf(files[0] ?? {});
  const isTls = String(url ?? protocol).startsWith('https');
  const members = Array.from({ length }, (_, i) => `etcd${i + 1}`).map((name) => {
    const own = entrances.filter((one) => one.member === name && !isLocal(one));
    const hosts = own.length > 0 ? own : [{ name: LAB_ADDRESS, port: portOfMember(name) }];
    return { name, urls: hosts.map((one) => `http${isTls ? 's' : ''}://${one.name}:${one.port}`) };
  });
  const etcd: EtcdLayout = {
    ...{ members, entrances, isTls, needsCertificate: Boolean(cert) },
    hasV2: files.some((file) => dcsKeyOf(file) === 'etcd'),
    // The first file has the right password of a user.
    passwords: new Map(files.flatMap(credentialsOf).reverse()),
  };
  return { etcd, isComplete };
}
