/** Lays out a user's nodes as machines of a sandbox, and supplies the names and addresses they lack. */

import { must } from '../../../base/assert.ts';
import { needsOlderEtcd } from '../../../base/patroni-version.ts';
import { differencesOf } from '../../config/differences.ts';
import { valueAt } from '../../config/directory.ts';
import { namesOf } from '../../config/options.ts';
import { ROLES } from '../../config/roles.ts';
import { withValue } from '../../config/user-config.ts';
import type { Host } from '../../sandbox/host.ts';
import {
  type NodeMachine,
  NoSandbox,
  PORTS,
  SERVICES,
  type Service,
} from '../../sandbox/layout.ts';
import type { Options } from '../../scenario/scenario.ts';
import {
  byEditing,
  type Cure,
  NEEDS_ENV,
  NEEDS_HOSTS,
  NEEDS_NODES,
  onlyIf,
  type Reading,
} from '../classes.ts';
import { etcdHostsOf, hostsOf, isLoopback, isWildcard, portOf } from '../files/access.ts';
import { Addresses, isUnresolved, ownHostsOf } from '../files/addresses.ts';
import { type ClusterFiles, hbaOf, type NodeFile } from '../files/cluster-files.ts';
import { FAILSAFE, FOLLOWING } from '../files/reading.ts';
import { addEtcdStandIns, placeEtcd } from './etcd-layout.ts';
import { type AddressedNodeFile, settingsFor } from './node-settings.ts';
import { StandIns } from './stand-ins.ts';

const ADDRESS_PATHS = SERVICES.flatMap((one) => [`${one}.listen`, `${one}.connect_address`]);
const NEEDS_NETWORK = byEditing('Replace the loopback addresses in listen and connect_address.');

/**
 * Plans the sandbox's machines, or throws `NoSandbox`. The number of etcd members is derived from
 * the user's files, unless `options.members` is set.
 */
export function layoutOf(cluster: ClusterFiles, options: Options, addsNode = false, host?: Host) {
  const { nodes = 3, members, allowCommands = false } = options;
  const standIns = new StandIns(cluster, allowCommands);
  for (const file of cluster.nodes) checkRunnable(file);
  const addresses = new Addresses(cluster);
  const given = cluster.nodes.map((file) => place(file, addresses));
  const hasChosenAddresses = addresses.hasChosen || !cluster.isPerNode;
  const copies = copiesOf(given, nodes, addresses);
  const all = [...given, ...copies];
  const added = addsNode ? copies.slice(-1).map(({ address }) => address) : [];
  if (!addsNode) addresses.checkRules(all.map(({ address }) => address));
  const { etcd, isComplete } = placeEtcd(all, addresses, members);
  const sites = options.setsSite ? namesOf(options).sites : undefined;
  const context = { cluster, standIns, etcd, added, allowCommands, host, sites };
  const machines = all.map((file): NodeMachine => {
    const settings = settingsFor(file, context);
    standIns.addUnexplained(file.settings, settings);
    const completed = { ...file, settings };
    const own = [
      file.address,
      ...ownHostsOf(file).map((host) => addresses.name(host, file.address)),
    ] as const;
    const hosted = etcd.entrances.filter(({ host }) => isComplete && own.includes(host));
    return {
      node: file.node,
      settings,
      env: file.env,
      addresses: own,
      hostname: [...addresses.hosts].find(([, one]) => one === file.address)?.[0] ?? file.node,
      postgresql: serviceOf(completed, 'postgresql', addresses),
      restapi: serviceOf(completed, 'restapi', addresses),
      members: hosted.map(({ member }) => member),
    };
  });
  const used = machines.flatMap((machine) => [...new Set(machine.addresses)]);
  const shared = used.find((address, i) => used.indexOf(address) < i);
  if (shared !== undefined) throw new NoSandbox('two nodes have the same host');
  const chosen = all.map(({ address }) => address).join(', ');
  const isByAddress = standIns.found.some(({ id }) =>
    /^(pg_hba-(repl|pg_rew|unclear)|restapi-(allow|unclear))/.test(id),
  );
  const condition = isByAddress ? madeUpAddresses(cluster, given, copies) : null;
  if (hasChosenAddresses) standIns.add('addresses', chosen, condition);
  for (const { node, settings } of copies) {
    const own = differencesOf(cluster.nodes[0].settings, settings).map(({ path }) => path);
    standIns.add(node, `a copy of the first node, with its own ${own.join(', ')}`, null);
  }
  standIns.add('the network', 'each connect_address leads to its node', 'forwarding');
  if (allowCommands) standIns.add('machines', 'commands reach nothing outside the sandbox', null);
  // The user's live cluster may lack the pg_rewind role, which Patroni creates only at bootstrap.
  const isLive = cluster.sources.some(({ isDynamic }) => isDynamic);
  standIns.add('directories, database and roles', 'new and empty', isLive ? 'rewind-role' : null);
  // An older Patroni can neither log in at etcd 3.7 nor read its errors.
  const isOld = host !== undefined && !options.etcd && needsOlderEtcd(host.versions.patroni);
  const isLenient = isOld && etcd.passwords.size > 0;
  const layout = { machines, hosts: addresses.hosts, etcd: { ...etcd, isLenient } };
  addEtcdStandIns(cluster, layout, standIns, options);
  return { ...layout, ...standIns.lists };
}

/** Returns the finding that the access rules were tested with other addresses than the real ones. */
function madeUpAddresses(
  cluster: ClusterFiles,
  given: readonly AddressedNodeFile[],
  copies: readonly AddressedNodeFile[],
): Reading {
  const unknown = given.filter((file) =>
    ownHostsOf(file).every((one) => isUnresolved(cluster, one)),
  );
  const cureFor = (file: NodeFile): Cure => {
    if (ownHostsOf(file).length > 0) return NEEDS_HOSTS;
    const hosts = ADDRESS_PATHS.flatMap((path) => hostsOf(valueAt(file.settings, path)));
    return hosts.some(isLoopback) ? NEEDS_NETWORK : NEEDS_ENV;
  };
  const cures = [...new Set(unknown.map(cureFor)), ...(cluster.isPerNode ? [] : [NEEDS_NODES])];
  const addresses = [...unknown, ...copies].map(({ address }) => address).join(', ');
  const text = `your access rules admit the real nodes: it knows no network address for some nodes of its test cluster, so it gave them ${addresses}`;
  return onlyIf('addresses', { ...FOLLOWING, ...FAILSAFE }, text, { cures });
}

/** Throws `NoSandbox` if the sandbox cannot run the node's rules or addresses. */
function checkRunnable(file: NodeFile): void {
  const { settings } = file;
  const rules = ROLES.flatMap((role) => hbaOf(file, role) ?? []);
  if (rules.some((rule) => /^\s*include|^[^#=]*[\s,]@/.test(String(rule)))) {
    throw new NoSandbox('pg_hba includes other files: give all rules in one with --pg-hba');
  }
  if (hostsOf(valueAt(settings, 'postgresql.listen')).join() === '::') {
    throw new NoSandbox('it has no IPv6 network');
  }
  if (ownHostsOf(file).some((host) => !/^[\w.:-]+$/.test(host))) {
    throw new NoSandbox(`an address in ${file.path} is not a host name`);
  }
}

/** Assigns the node an IP address. Its name and host names get that address if they have none. */
function place(file: NodeFile, addresses: Addresses): AddressedNodeFile {
  const hosts = ownHostsOf(file);
  const name = String(file.settings['name'] ?? file.node);
  const address = hosts.map((host) => addresses.find(host)).find(Boolean) ?? addresses.choose();
  for (const host of [...hosts, name])
    if (/^[a-z\d][\w.-]*$/i.test(host)) addresses.name(host, address);
  return { ...file, address };
}

/**
 * Creates a file for each node that has none, by copying the first node's file and replacing the
 * name and addresses in it.
 */
function copiesOf(
  given: readonly AddressedNodeFile[],
  count: number,
  addresses: Addresses,
): AddressedNodeFile[] {
  const first = must(given[0], 'a cluster has a file');
  const own = ownHostsOf(first);
  // If the first node hosts an etcd member, assume that the other nodes host the other members.
  const etcdHosts = [...new Set(etcdHostsOf(first.settings).map(({ name }) => name))];
  const others = etcdHosts.filter((host) => addresses.find(host) !== first.address);
  const peers = (given.length === 1 && others.length < etcdHosts.length ? others : [])
    .filter((host) => !isLoopback(host))
    .map((host) => addresses.find(host) ?? addresses.name(host, addresses.choose()))
    .filter((address) => addresses.mayAdmit(first, address));
  return Array.from({ length: count - given.length }, (_, i) => {
    const node = `pg${given.length + i + 1}`;
    const address = peers[i] ?? addresses.choose();
    const swap = (text: unknown): string =>
      String(text).replace(/[\w.-]+/g, (word) => {
        if (own.includes(word)) return address;
        return word === address ? first.address : word;
      });
    const isTaken = given.some(({ settings }) => settings['name'] === node);
    let settings = withValue(first.settings, 'name', isTaken ? `${node}-copy` : node);
    for (const path of ADDRESS_PATHS) {
      const value = valueAt(settings, path);
      if (typeof value === 'string') settings = withValue(settings, path, swap(value));
    }
    // The first node's access rules may admit only its peers. So that the new node admits the
    // first, add a copy of each rule with the two nodes' addresses swapped.
    const mirror = (rules: readonly unknown[]): string[] =>
      rules.flatMap((rule) => [
        ...new Set([`${rule}`, `${rule}`.replace(/\b\d+(\.\d+){3}\b/g, swap)]),
      ]);
    const ofRoles = ROLES.map((role) => `postgresql.pg_hba_${role}`);
    for (const path of ['postgresql.pg_hba', ...ofRoles, 'restapi.allowlist']) {
      const rules = valueAt(settings, path);
      if (Array.isArray(rules)) settings = withValue(settings, path, mirror(rules));
    }
    return place({ ...first, node, settings, hba: first.hba && mirror(first.hba) }, addresses);
  });
}

function serviceOf(
  file: AddressedNodeFile,
  service: Service,
  addresses: Addresses,
): NodeMachine[Service] {
  const { listen, connect_address: connect } = Object(file.settings[service]);
  const resolve = (text: unknown): string[] =>
    hostsOf(text).map((host) => (isWildcard(host) ? '*' : (addresses.find(host) ?? '*')));
  const portIn = (text: unknown): number => Number(portOf(String(text)) ?? PORTS[service]);
  // Treat a published wildcard address as loopback, which is where a connection to 0.0.0.0 goes.
  const published = (resolve(connect ?? listen)[0] ?? '*').replace('*', '127.0.0.1');
  const hosts = resolve(listen).map((host) =>
    host.replace('*', isLoopback(published) ? file.address : published),
  );
  const remote = hosts.filter((one) => !isLoopback(one));
  const host = remote.includes(published) ? published : (remote[0] ?? hosts[0] ?? file.address);
  return {
    listen: { host, port: portIn(listen) },
    published: { host: published, port: portIn(connect ?? listen) },
  };
}
