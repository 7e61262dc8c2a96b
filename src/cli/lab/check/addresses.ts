/** Gives IP addresses to the host names in a user's files, and to nodes that have no file. */

import { isIP, isIPv4 } from 'node:net';
import { valueAt } from '../config/directory.ts';
import { NoSandbox, SERVICES } from '../sandbox/layout.ts';
import { admits, hostsOf, isListed, isLoopback, isWildcard } from './access.ts';
import { type ClusterFiles, hbaOf, type NodeFile } from './cluster-files.ts';

/** More than the most nodes of a lab. */
const NEIGHBOURS = 16;

/** The hosts at which other machines may find the node. That of PostgreSQL is first. */
export const ownHostsOf = ({ settings }: Pick<NodeFile, 'settings'>): string[] =>
  SERVICES.flatMap((service) => [`${service}.connect_address`, `${service}.listen`])
    .flatMap((path) => hostsOf(valueAt(settings, path)))
    .filter((host) => host !== '' && !isLoopback(host) && !isWildcard(host));

const allowlistOf = ({ settings }: NodeFile): unknown[] =>
  [valueAt(settings, 'restapi.allowlist') ?? []].flat();

function following(address: string): string[] {
  const [, network, last] = /^(.*\.)(\d+)$/.exec(address) ?? [];
  return Array.from(
    { length: NEIGHBOURS },
    (_, i) => `${network}${((Number(last) + i) % 254) + 1}`,
  );
}

export class Addresses {
  readonly hosts: Map<string, string>;
  hasChosen = false;
  readonly #files: readonly NodeFile[];
  readonly #taken: Set<string>;

  /** `reserved` are the hosts of etcd. */
  constructor({ nodes, supplements }: ClusterFiles, reserved: readonly string[]) {
    this.#files = nodes;
    this.hosts = new Map(supplements.hosts);
    const hosts = [...nodes.flatMap(ownHostsOf), ...reserved];
    if (hosts.some((host) => isIP(host) === 6)) throw new NoSandbox('it has no IPv6 network');
    this.#taken = new Set(hosts.flatMap((host) => this.find(host) ?? []));
  }

  find(host: string): string | undefined {
    if (isIPv4(host)) return host;
    return isLoopback(host) ? '127.0.0.1' : this.hosts.get(host.toLowerCase());
  }

  /** Gives `host` that address, unless it has one. Returns the one that it has. */
  name(host: string, address: string): string {
    if (this.find(host) === undefined) this.hosts.set(host.toLowerCase(), address);
    return this.find(host) ?? address;
  }

  /** A free address for a node. It is one that the access rules admit, if there is any. */
  choose(): string {
    const rules = this.#files.flatMap((file) => [...(hbaOf(file) ?? []), ...allowlistOf(file)]);
    const listed = (rules.join(' ').match(/[\w.-]+(\/\d+)?/g) ?? []).flatMap((word) => {
      const [host = '', bits] = word.split('/');
      const address = this.find(host);
      if (address === undefined) return [];
      return bits === '32' ? address : [...following(address), address];
    });
    const own = this.#files.flatMap(ownHostsOf).flatMap((host) => this.find(host) ?? []);
    const best = [...new Set([...[...own, '198.18.1.0'].flatMap(following), ...listed])]
      .filter((one) => !this.#taken.has(one) && !/^(0|127|22[4-9]|2[3-5]\d)\./.test(one))
      .map((address) => ({ address, score: this.#scoreOf(address) }))
      .reduce((first, next) => (next.score > first.score ? next : first));
    this.#taken.add(best.address);
    this.hasChosen = true;
    return best.address;
  }

  /** Whether the node of `file` may admit that role from `address`, by number or by name. */
  mayAdmit(file: NodeFile, address: string, role = 'replication'): boolean {
    const name = valueAt(file.settings, `postgresql.authentication.${role}.username`);
    const [database, user] = [role === 'replication' ? null : 'postgres', name?.toString()];
    const rules = hbaOf(file)?.map((rule) => this.#resolved(rule));
    return !rules || admits(rules, { database, user, host: address, tls: 'maybe' }).answer !== 'no';
  }

  /** The host names in rules for replication that the sandbox could not resolve. */
  unknownNames(): string[] {
    return this.#files
      .flatMap((file) => hbaOf(file) ?? [])
      .flatMap(
        (rule) => /^\s*host\w*\s+\S*replication\S*\s+\S+\s+([\w.-]+)\s/.exec(`${rule}`)?.[1] ?? [],
      )
      .filter((name) => /[a-z]/i.test(name) && !/^(all|samenet|samehost)$/.test(name))
      .filter((name) => this.find(name) === undefined)
      .filter(
        (name) => name[0] !== '.' || ![...this.hosts.keys()].some((one) => one.endsWith(name)),
      );
  }

  #resolved(rule: unknown): string {
    return String(rule).replace(/(?<=^\s*(\S+\s+){3})\S+/, (host) => this.hosts.get(host) ?? host);
  }

  #scoreOf(address: string): number {
    const scores = this.#files.map((file) => {
      const allowlist = allowlistOf(file).map((host) => this.find(String(host)) ?? host);
      const others = ['superuser', 'rewind'].filter((role) => this.mayAdmit(file, address, role));
      const isAllowed = isListed(allowlist, address) === 'yes';
      // Replication outweighs all else.
      return 4 * Number(this.mayAdmit(file, address)) + others.length + Number(isAllowed);
    });
    return scores.reduce((sum, score) => sum + score);
  }
}
