/** Places the etcd members of a sandbox at the addresses in a user's files. */

import type { Settings } from '../../config/options.ts';
import {
  type EtcdLayout,
  isLocal,
  LAB_ADDRESS,
  type Layout,
  NoSandbox,
  portOfMember,
  textOf,
} from '../../sandbox/layout.ts';
import type { Options } from '../../scenario/scenario.ts';
import { byEditing, fails, onlyIf } from '../classes.ts';
import { dcsKeyOf, etcdHostsOf, etcdOf, isLoopback } from '../files/access.ts';
import { type Addresses, isUnresolved, ownHostsOf } from '../files/addresses.ts';
import type { ClusterFiles, NodeFile } from '../files/cluster-files.ts';
import { EVERYTHING, FOLLOWING, guessedEtcdHosts, MACHINE_LOSS } from '../files/reading.ts';
import type { StandIns } from './stand-ins.ts';

const MEMBERS_MAX = 7;

function credentialsOf(settings: Settings): [string, string][] {
  const { proxy, url = proxy, username, password } = etcdOf(settings);
  const [, user = username, secret = password] = /\/\/([^:/]+):(.*)@/.exec(String(url)) ?? [];
  return user && secret && dcsKeyOf(settings) === 'etcd3' ? [[`${user}`, `${secret}`]] : [];
}

/**
 * Places the etcd members. If the files list three or more remote addresses, each gets a member. A
 * shorter list may be a proxy or part of the cluster, so a single member serves all its addresses.
 * `count` overrides the number of members.
 */
export function placeEtcd(nodes: readonly NodeFile[], addresses: Addresses, count?: number) {
  const files = nodes.map(({ settings }) => settings);
  const all = files.flatMap(etcdHostsOf).map(({ name, port }, i) => {
    if (/^[\w.-]+$/.test(name) && name !== '0.0.0.0' && port > 0 && port < 65_536 && i < 254) {
      return { name, port, host: addresses.name(name, `198.18.2.${i + 1}`) };
    }
    throw new NoSandbox('it cannot listen at an address of etcd in the files');
  });
  const distinct = all.filter((one, i) => all.findIndex((o) => textOf(o) === textOf(one)) === i);
  const remote = distinct.filter((one) => !isLocal(one));
  const isListed = remote.length >= 3 && remote.length <= MEMBERS_MAX;
  const length = count ?? (isListed ? remote.length : 1);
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
    members,
    entrances,
    isTls,
    needsCertificate: Boolean(cert),
    hasV2: files.some((file) => dcsKeyOf(file) === 'etcd'),
    // If the files disagree on a user's password, the first file wins.
    passwords: new Map(files.flatMap(credentialsOf).reverse()),
  };
  return { etcd, isComplete: (isListed || count !== undefined) && length === remote.length };
}

/**
 * Whether `--members` confirms that each file lists all of etcd. With a single file, a member may
 * still be on the machine of an unknown node.
 */
export function listsAllMembers({ nodes, isPerNode }: ClusterFiles, { members }: Options): boolean {
  const lists = nodes.map(({ settings }) => etcdHostsOf(settings));
  const isWhole = (list: (typeof lists)[number]): boolean =>
    list.length === members && list.every(({ name }) => !isLoopback(name));
  return (
    isPerNode &&
    lists.every(isWhole) &&
    new Set(lists.flat().map(({ name, port }) => `${name}:${port}`)).size === members
  );
}

/** Records the lab's assumptions about etcd: the files give its addresses, but not its setup. */
export function addEtcdStandIns(
  cluster: ClusterFiles,
  { etcd, machines, hosts }: Pick<Layout, 'etcd' | 'machines' | 'hosts'>,
  standIns: StandIns,
  options: Options,
): void {
  const { nodes } = cluster;
  const add = (reason: string, ...condition: Parameters<typeof onlyIf>): void =>
    standIns.add('etcd', reason, onlyIf(...condition));
  const lists = nodes.map(({ settings }) => [
    ...new Set(etcdHostsOf(settings).map(({ name }) => hosts.get(name) ?? name)),
  ]);
  // A file that gives its node a non-loopback address comes from a real deployment. If it lists no
  // etcd hosts, the real node may get them from environment variables that the lab cannot see.
  const isReal = ownHostsOf(nodes[0]).length > 0;
  const needsHosts = isReal && standIns.found.every(({ id }) => id !== 'other-dcs');
  // If the lab puts no etcd member on a node's machine, etcd survives that machine's failure. That
  // is only a guess if the files give etcd an address there, or list too few hosts to tell.
  const isGuessed = machines.some(({ members, addresses }, i) => {
    const list = lists[i] ?? lists[0] ?? [];
    const isSpared = etcd.entrances.some(({ host }) => addresses.includes(host));
    return members.length === 0 && (isSpared || (list.length > 0 ? list.length < 3 : needsHosts));
  });
  if (isGuessed && !listsAllMembers(cluster, options)) {
    standIns.add('etcd', 'it outlives the nodes', guessedEtcdHosts(cluster));
  }
  for (const { settings } of machines.filter(
    (one) => 2 * one.members.length >= etcd.members.length,
  )) {
    const text = `etcd has no quorum without the machine of ${settings['name']}.`;
    standIns.add(
      'etcd',
      'each fault hits only some members',
      fails('etcd-on-nodes', MACHINE_LOSS, text),
    );
  }
  const [first = [], ...others] = lists.filter(({ length }) => length > 1);
  if (others.some((list) => !list.some((host) => first.includes(host)))) {
    const text = 'the hosts of etcd in all files are one cluster';
    const listed = nodes.flatMap(({ settings }) => etcdHostsOf(settings));
    const hasNames = listed.some(({ name }) => isUnresolved(cluster, name));
    const cures = [byEditing('List the same members in each file.')];
    add('one cluster', 'one-etcd', EVERYTHING, text, hasNames ? {} : { cures });
  }
  if (etcd.hasV2) {
    const text =
      'your etcd runs with --enable-v2: the files have the section "etcd", so Patroni uses the v2 API';
    add('the v2 API, without users', options.etcd ? 'enable-v2' : 'etcd-v2', FOLLOWING, text);
  }
  if (etcd.isLenient) {
    const text = 'this Patroni can log in at your etcd, as it cannot at etcd 3.7';
    add('without users', 'etcd-version', FOLLOWING, text);
  }
  standIns.add('etcd', 'new members, which allow Patroni everything', 'etcd-credentials');
}
