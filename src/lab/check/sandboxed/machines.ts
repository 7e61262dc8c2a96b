/** Lays out a user's nodes as machines of a sandbox, and supplies the names and addresses they lack. */

import { must } from '../../../base/assert.ts';
import { valueAt } from '../../config/directory.ts';
import type { Settings } from '../../config/options.ts';
import { type ConfigChange, withValue } from '../../config/user-config.ts';
import {
  type EtcdLayout,
  LAB_ADDRESS,
  LAB_LOOPBACK,
  type Layout,
  type NodeMachine,
  NoSandbox,
  SERVICES,
  type Service,
} from '../../sandbox/layout.ts';
import type { Options } from '../../scenario/scenario.ts';
import { dcsKeyOf, etcdHostsOf, hostsOf, isLoopback, isWildcard, portOf } from '../files/access.ts';
import { Addresses, ownHostsOf } from '../files/addresses.ts';
import {
  type ClusterFiles,
  DCS,
  hbaOf,
  type NodeFile,
  postgresqlOf,
} from '../files/cluster-files.ts';
import { isPlaceholder } from '../files/supplements.ts';
import { placeEtcd } from './etcd-layout.ts';

const PORTS = { postgresql: 5432, restapi: 8008 };
const ADDRESS_PATHS = SERVICES.flatMap((one) => [`${one}.listen`, `${one}.connect_address`]);
const USER_PATHS = ['superuser', 'replication', 'rewind'].map(
  (role) => `postgresql.authentication.${role}.username`,
);

interface Placed extends NodeFile {
  readonly address: string;
}

/** `members` is the number that the user asked for, if any. Throws `NoSandbox`. */
export function layoutOf(
  cluster: ClusterFiles,
  { nodes = 3, members }: Options,
  addsNode = false,
): Layout {
  for (const file of cluster.nodes) checkComplete(file);
  const etcdHosts = cluster.nodes.flatMap(({ settings }) => etcdHostsOf(settings));
  const addresses = new Addresses(
    cluster,
    etcdHosts.map(({ name }) => name),
  );
  const given = cluster.nodes.map((file) => place(file, addresses));
  const hasChosenAddresses = addresses.hasChosen || !cluster.isPerNode;
  const copies = copiesOf(given, nodes, addresses);
  const all = [...given, ...copies];
  // A node that the advice adds is in none of the user's rules yet.
  const added = addsNode ? copies.slice(-1).map(({ address }) => address) : [];
  if (!addsNode) addresses.checkRules(all.map(({ address }) => address));
  const { etcd, isComplete } = placeEtcd(
    all.map(({ settings }) => settings),
    addresses,
    members,
  );
  const changes = new Map<string, ConfigChange>();
  const note = (path: string, reason: string): void =>
    void changes.set(path, { path, kind: 'added', reason });
  const machines = all.map((file): NodeMachine => {
    const completed = { ...file, settings: withDefaults(file, etcd, note) };
    const settings = cluster.withLabSlots(withAccess(completed, added, note));
    const own = [
      file.address,
      ...ownHostsOf(file).map((host) => addresses.name(host, file.address)),
    ] as const;
    const hosted = etcd.entrances.filter(({ host }) => isComplete && own.includes(host));
    return {
      ...{ node: file.node, settings, env: file.env, addresses: own },
      hostname: [...addresses.hosts].find(([, one]) => one === file.address)?.[0] ?? file.node,
      postgresql: serviceOf(completed, 'postgresql', addresses),
      restapi: serviceOf(completed, 'restapi', addresses),
      members: hosted.map(({ member }) => member),
    };
  });
  const used = machines.flatMap((machine) => [...new Set(machine.addresses)]);
  const shared = used.find((address, i) => used.indexOf(address) < i);
  if (shared !== undefined) throw new NoSandbox('two nodes have the same host');
  for (const { node, address } of copies) note(`${node} at ${address}`, 'a copy of the first node');
  const { hosts } = addresses;
  return { machines, hosts, etcd, hasChosenAddresses, changes: [...changes.values()] };
}

/** A run with a value that production does not have would fail for no true reason. */
function checkComplete(file: NodeFile): void {
  const { settings } = file;
  const open = ['name', ...ADDRESS_PATHS, ...USER_PATHS].find((path) =>
    isPlaceholder(valueAt(settings, path)),
  );
  if (open !== undefined) throw new NoSandbox(`${open} is a placeholder: give it with --env`);
  if (hbaOf(file) && !valueAt(settings, 'postgresql.authentication.replication.username')) {
    throw new NoSandbox('the files name no replication user: give it with --env');
  }
  if (hbaOf(file)?.some((rule) => /^\s*include|^[^#=]*[\s,]@/.test(String(rule)))) {
    throw new NoSandbox('pg_hba includes other files: give all rules in one with --pg-hba');
  }
  if (hostsOf(valueAt(settings, 'postgresql.listen')).join() === '::') {
    throw new NoSandbox('it has no IPv6 network');
  }
  if (ownHostsOf(file).some((host) => !/^[\w.:-]+$/.test(host))) {
    throw new NoSandbox(`an address in ${file.path} is not a host name`);
  }
}

/** The name of a node is also a name of its machine, unless that name has another address. */
function place(file: NodeFile, addresses: Addresses): Placed {
  const hosts = ownHostsOf(file);
  const name = String(file.settings['name'] ?? file.node);
  const address = hosts.map((host) => addresses.find(host)).find(Boolean) ?? addresses.choose();
  for (const host of [...hosts, name])
    if (/^[a-z\d][\w.-]*$/i.test(host)) addresses.name(host, address);
  return { ...file, address };
}

/** Each is the first node's file with another name, and with the two nodes' hosts exchanged. */
function copiesOf(given: readonly Placed[], count: number, addresses: Addresses): Placed[] {
  const first = must(given[0], 'a cluster has a file');
  const own = ownHostsOf(first);
  // If etcd runs on this node, its other members are taken to run on the other nodes.
  const etcdHosts = [...new Set(etcdHostsOf(first.settings).map(({ name }) => name))];
  const others = etcdHosts.filter((host) => addresses.find(host) !== first.address);
  const peers = (given.length === 1 && others.length < etcdHosts.length ? others : [])
    .filter((host) => !isLoopback(host))
    .map((host) => addresses.find(host) ?? addresses.name(host, addresses.choose()))
    .filter((address) => addresses.mayAdmit(first, address));
  return Array.from({ length: count - given.length }, (_, i) => {
    const [node, address] = [`pg${given.length + i + 1}`, peers[i] ?? addresses.choose()];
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
    // A node's own rules may list only the other nodes.
    const mirror = (rules: readonly unknown[]): string[] =>
      rules.flatMap((rule) => [
        ...new Set([`${rule}`, `${rule}`.replace(/\b\d+(\.\d+){3}\b/g, swap)]),
      ]);
    for (const path of ['postgresql.pg_hba', 'restapi.allowlist']) {
      const rules = valueAt(settings, path);
      if (Array.isArray(rules)) settings = withValue(settings, path, mirror(rules));
    }
    return place({ ...first, node, settings, hba: first.hba && mirror(first.hba) }, addresses);
  });
}

type Note = (path: string, reason: string) => void;

function withDefaults(file: Placed, { members }: EtcdLayout, note: Note): Settings {
  let { settings } = file;
  const supply = (path: string, value: unknown): void => {
    if (valueAt(settings, path) ?? valueAt(settings, `${DCS}.${path}`)) return;
    settings = withValue(settings, path, value);
    note(path, 'not in your files');
  };
  supply('scope', 'lab');
  supply('name', file.node);
  for (const service of SERVICES) {
    const { listen, connect_address: published = listen } = Object(settings[service]);
    const port = portOf(String(published)) ?? PORTS[service];
    supply(`${service}.listen`, `0.0.0.0:${port}`);
    if (hostsOf(listen).every(isWildcard))
      supply(`${service}.connect_address`, `${file.address}:${port}`);
  }
  if (etcdHostsOf(settings).length === 0) {
    const hosts = members.flatMap(({ urls }) => urls.map((url) => url.replace(/.*\//, '')));
    supply(`${dcsKeyOf(settings)}.hosts`, hosts);
  }
  supply('postgresql.data_dir', '/var/lib/postgresql/data');
  supply('postgresql.authentication.superuser.username', 'postgres');
  supply('postgresql.authentication.replication.username', 'replicator');
  for (const path of USER_PATHS.filter((one) => valueAt(settings, one))) {
    const roles = Object.values<Settings | null>(
      Object(valueAt(settings, 'postgresql.authentication')),
    );
    const same = roles.find(
      (one) => one?.['password'] && one['username'] === valueAt(settings, path),
    );
    supply(path.replace(/username$/, 'password'), same?.['password'] ?? 'lab');
  }
  supply('bootstrap.initdb', [{ encoding: 'UTF8' }, 'no-locale', 'data-checksums']);
  return settings;
}

/** Admits the lab's clients and patronictl. Safety: these rules match no call of another node. */
function withAccess(file: Placed, added: readonly string[], note: Note): Settings {
  const own = [
    ...[LAB_ADDRESS, LAB_LOOPBACK].map((address) => `host all all ${address}/32 trust`),
    ...added.map((address) => `host all,replication all ${address}/32 md5`),
  ];
  let { settings } = file;
  const allowlist = valueAt(settings, 'restapi.allowlist');
  if (Array.isArray(allowlist) && allowlist.length > 0) {
    const hosts = [...allowlist, ...ownHostsOf(file), file.address, ...added];
    settings = withValue(settings, 'restapi.allowlist', [...new Set(hosts)]);
    note('restapi.allowlist', "access for the lab's clients");
  }
  const rules = hbaOf(file);
  note('pg_hba', rules ? "access for the lab's clients" : 'not in your files');
  const isInitial = rules && rules !== file.hba && rules !== postgresqlOf(file, 'pg_hba');
  if (isInitial) {
    return withValue(
      settings,
      'bootstrap.pg_hba',
      [own, valueAt(settings, 'bootstrap.pg_hba')].flat(),
    );
  }
  const open = ['local all,replication all trust', 'host all,replication all all md5'];
  return withValue(settings, 'postgresql.pg_hba', [...own, ...(rules ?? open)]);
}

function serviceOf(file: Placed, service: Service, addresses: Addresses): NodeMachine[Service] {
  const { listen, connect_address: connect } = Object(file.settings[service]);
  const resolve = (text: unknown): string[] =>
    hostsOf(text).map((host) => (isWildcard(host) ? '*' : (addresses.find(host) ?? '*')));
  const portIn = (text: unknown): number => Number(portOf(String(text)) ?? PORTS[service]);
  // A connection to 0.0.0.0 stays on the caller's machine.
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
