/**
 * The network of a sandbox. Each node has a namespace with its own addresses and one link to the
 * lab's namespace, which has every address too. A connection to another machine therefore reaches a
 * proxy of the lab, which forwards it from the caller's address. So servers see their real clients,
 * and the lab's faults work as they do on loopback. A partition also drops packets.
 */

import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { FaultSet } from '../../base/fault.ts';
import { type IsHit, type Lab, quiet, type Sandbox, until } from '../cluster/lab.ts';
import { TOOL_MS_MAX } from '../cluster/programs.ts';
import { asUser } from '../cluster/user.ts';
import { valueAt } from '../config/directory.ts';
import type { Host } from './host.ts';
import {
  type Endpoint,
  isLocal,
  LAB_ADDRESS,
  LAB_LOOPBACK,
  type Layout,
  type NodeMachine,
  portOfMember,
  SERVICES,
  type Service,
  textOf,
} from './layout.ts';

/**
 * The MAC address of both ends of every link, so that no ARP is needed. ARP would fail, because the
 * lab's namespace has the same IP addresses as the nodes.
 */
const MAC = '02:00:00:00:00:01';
const RELAY_PORTS = { postgresql: 12_298, restapi: 12_299 };

export const inNetworkOf = ({ tools }: Host, node: string): [string, string] => [
  tools.nsenter,
  `--net=/run/netns/${node}`,
];

function ip(host: Host, before: readonly string[], lines: readonly string[]): void {
  const [program = '', ...args] = [...before, host.tools.ip, '-batch', '-'];
  const input = `${[...new Set(lines)].join('\n')}\n`;
  execFileSync(program, args, { input, stdio: 'pipe', timeout: TOOL_MS_MAX });
}

export function createNetwork(host: Host, { machines, etcd }: Layout): void {
  const ofEtcd = etcd.entrances.flatMap((one) => (isLocal(one) ? [] : one.host));
  const all = [LAB_ADDRESS, ...machines.flatMap(({ addresses }) => addresses), ...ofEtcd];
  ip(
    host,
    [],
    [
      // Packets from one node to another are delivered locally, to the lab's proxies. Only packets
      // that the lab itself sends (`iif lo`) are routed on to a node, by table 100.
      'rule add pref 2 lookup local',
      'rule del pref 0',
      'rule add pref 1 iif lo lookup 100',
      ...all.map((address) => `addr add ${address}/32 dev lo`),
      ...machines.flatMap(({ node, addresses }) => [
        `netns add ${node}`,
        `link add ${node} address ${MAC} arp off up type veth peer name eth0 address ${MAC} netns ${node}`,
        ...addresses.map((one) => `route add ${one}/32 dev ${node} src ${LAB_ADDRESS} table 100`),
      ]),
    ],
  );
  for (const { node, addresses, restapi } of machines) {
    // If the REST APIs have a separate network, call them from this node's own REST address.
    const sourceFor = (to: string): string =>
      !isLocal(restapi.published) &&
      machines.some((other) => other.restapi.published.host === to && other.addresses[0] !== to)
        ? restapi.published.host
        : addresses[0];
    ip(host, inNetworkOf(host, node), [
      'link set lo up',
      'link set eth0 arp off up',
      ...addresses.map((address) => `addr add ${address}/24 dev eth0 noprefixroute`),
      ...all.map((to) => `route add ${to}/32 dev eth0 src ${sourceFor(to)}`),
    ]);
  }
}

/** Returns the addresses outside the nodes' loopback at which they reach each member. */
function entrancesOf({ members, entrances }: Layout['etcd']) {
  const ofLab = members.map(({ name }) => ({ member: name, ...atLab(name) }));
  return [...ofLab, ...entrances.filter((one) => !isLocal(one))];
}

/**
 * Returns a function that drops packets with routing rules. A proxy cannot imitate that, because its
 * kernel still accepts connections, and Patroni waits twice as long for a response as for a connect.
 */
export function dropperOf(host: Host, { machines, etcd }: Layout): Sandbox['drop'] {
  // The two kinds of rule differ in priority, or deleting one by address could delete one by port.
  const targets = [
    ...entrancesOf(etcd).map((one) => {
      return { name: one.member, match: `pref 0 to ${one.host} ipproto tcp dport ${one.port}` };
    }),
    ...machines.flatMap(({ node, addresses }) =>
      addresses.map((address) => ({ name: node, match: `pref 1 to ${address}` })),
    ),
  ];
  let rules: string[] = [];
  const drops = new FaultSet<IsHit>(() => {
    const before = rules;
    rules = machines.flatMap(({ node }) =>
      targets
        .filter(({ name }) => drops.has((isHit) => isHit(node, name)))
        .map(({ match }) => `${match} iif ${node} blackhole`),
    );
    const added = rules.filter((rule) => !before.includes(rule)).map((rule) => `rule add ${rule}`);
    const ended = before.filter((rule) => !rules.includes(rule)).map((rule) => `rule del ${rule}`);
    ip(host, [], [...added, ...ended]);
  });
  return (isHit) => drops.add(isHit);
}

/** Returns the address at which the lab's clients reach `service` on `machine`. */
export function accessTo(machine: NodeMachine, service: Service): Endpoint {
  const { listen } = machine[service];
  return isLocal(listen) ? { host: machine.addresses[0], port: RELAY_PORTS[service] } : listen;
}

/** Opens the proxies at all addresses in the files. The lab's links to etcd must be open. */
export async function openProxies(lab: Lab, host: Host, { machines, etcd }: Layout): Promise<void> {
  const { peers } = lab.links;
  const nodeAt = (address: string): string =>
    machines.find(({ addresses }) => addresses.includes(address))?.node ?? 'pg1';
  // Patroni sets the keepalives of its connections to etcd so that they fail after ttl.
  const silentMsMax =
    1000 * Math.max(Number(valueAt(machines[0]?.settings, 'bootstrap.dcs.ttl')) || 30, 20);
  for (const entrance of entrancesOf(etcd)) {
    await peers.intercept(entrance.member, entrance, (address) => {
      const from = nodeAt(address);
      const link = lab.links.dcsLinksOf(from)[lab.members.indexOf(entrance.member)];
      return { from, host: '127.0.0.1', port: Number(link?.host.split(':')[1]), silentMsMax };
    });
  }
  for (const machine of machines) {
    for (const { listen, published } of SERVICES.map((service) => machine[service])) {
      if (isLocal(published)) continue;
      const target = isLocal(listen) ? published : listen;
      await peers.intercept(machine.node, published, (localAddress) => {
        return { from: nodeAt(localAddress), ...target, localAddress };
      });
    }
  }
  await Promise.all(machines.map((machine) => startRelay(lab, host, machine, etcd)));
}

const atLab = (member: string): Endpoint => ({ host: LAB_ADDRESS, port: portOfMember(member) });

/** Starts a relay for connections within the node's machine, which bypass the lab's proxies. */
async function startRelay(lab: Lab, host: Host, machine: NodeMachine, etcd: Layout['etcd']) {
  const { node, addresses, members, restapi } = machine;
  const pairs: [Endpoint, Endpoint & { localAddress?: string }][] = [];
  for (const one of etcd.entrances) {
    if (isLocal(one)) pairs.push([one, atLab(members[0] ?? one.member)]);
    else if (addresses.includes(one.host)) pairs.push([one, atLab(one.member)]);
  }
  for (const service of SERVICES.filter((one) => isLocal(machine[one].listen))) {
    pairs.push([
      accessTo(machine, service),
      { ...machine[service].listen, localAddress: LAB_LOOPBACK },
    ]);
  }
  const { published, listen } = restapi;
  if (![published, listen].some(isLocal) && textOf(published) !== textOf(listen)) {
    pairs.push([published, listen]);
  }
  if (pairs.length === 0) return;
  const name = `relay/${node}`;
  const relay = fileURLToPath(new URL('./relay-process.cjs', import.meta.url));
  const args = [process.execPath, relay, JSON.stringify(pairs)];
  await lab.processes.start(name, [...inNetworkOf(host, node), ...args], asUser(null));
  const isListening = () =>
    /^listening$/m.test(readFileSync(join(lab.folder, `${name}.log`), 'utf8'));
  await until(lab, quiet, name, () => (isListening() ? null : 'it does not listen'));
}
