/** Gives IP addresses to the host names in a user's files, and to nodes that have no file. */

import { isIP, isIPv4 } from 'node:net';
import { mappingAt, valueAt } from '../../config/directory.ts';
import { isOn } from '../../config/features.ts';
import { NoSandbox, SERVICES } from '../../sandbox/layout.ts';
import { admits, etcdHostsOf, hostsOf, isListed, isLoopback, isWildcard } from './access.ts';
import {
  type ClusterFiles,
  DCS,
  hbaOf,
  type NodeFile,
  parameterOf,
  postgresqlOf,
  rewindRoleOf,
} from './cluster-files.ts';

/**
 * How many IP addresses after a known address are candidates for a node that needs one. No lab has
 * this many nodes.
 */
const NEIGHBOURS = 16;

/** The hosts at which other machines may reach the node, with PostgreSQL's first. */
export const ownHostsOf = ({ settings }: Pick<NodeFile, 'settings'>): string[] =>
  SERVICES.flatMap((service) => [`${service}.connect_address`, `${service}.listen`])
    .flatMap((path) => hostsOf(valueAt(settings, path)))
    .filter((host) => host !== '' && !isLoopback(host) && !isWildcard(host));

/** Whether `host` is a name whose address the user has not given. */
export const isUnresolved = ({ supplements }: ClusterFiles, host: string): boolean =>
  isIP(host) === 0 && !isLoopback(host) && !supplements.hosts.has(host.toLowerCase());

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

  constructor({ nodes, supplements }: ClusterFiles) {
    const ofEtcd = nodes.flatMap(({ settings }) => etcdHostsOf(settings)).map(({ name }) => name);
    this.#files = nodes;
    this.hosts = new Map(supplements.hosts);
    const hosts = [...nodes.flatMap(ownHostsOf), ...ofEtcd];
    if (hosts.some((host) => isIP(host) === 6)) throw new NoSandbox('it has no IPv6 network');
    this.#taken = new Set(hosts.flatMap((host) => this.find(host) ?? []));
  }

  find(host: string): string | undefined {
    if (isIPv4(host)) return host;
    return isLoopback(host) ? '127.0.0.1' : this.hosts.get(host.toLowerCase());
  }

  /** Assigns `address` to `host` unless it already has an address. Returns the host's address. */
  name(host: string, address: string): string {
    if (this.find(host) === undefined) this.hosts.set(host.toLowerCase(), address);
    return this.find(host) ?? address;
  }

  /** Picks a free address for a node, preferring one that pg_hba and the allowlist admit. */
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

  /** Whether the node's pg_hba may admit `role` from `address`, by IP address or by host name. */
  mayAdmit(file: NodeFile, address: string, role = 'replication', all = hbaOf(file)): boolean {
    const name = valueAt(file.settings, `postgresql.authentication.${role}.username`);
    const database = role === 'replication' ? null : 'postgres';
    const user = name?.toString();
    const rules = all?.map((rule) => this.#resolved(rule));
    return !rules || admits(rules, { database, user, host: address, tls: 'maybe' }).answer !== 'no';
  }

  /** Throws `NoSandbox` if these node addresses need a pg_hba rule that the sandbox cannot run. */
  checkRules(nodes: readonly string[]): void {
    const admitted = nodes
      .slice(this.#files.length)
      .map((one) => this.#files.every((file) => this.mayAdmit(file, one)));
    if (admitted.includes(true) && admitted.includes(false)) {
      const count = admitted.filter(Boolean).length + 1;
      throw new NoSandbox(`pg_hba admits only ${count} nodes: add --nodes ${count}`);
    }
    for (const [i, file] of this.#files.entries()) {
      const others = nodes.toSpliced(i, 1);
      const rules = (hbaOf(file) ?? []).map((rule) => this.#inSandbox(file, String(rule)));
      const working = rules.map(([rule]) => rule);
      const isLost = (address: string, role?: string): boolean =>
        this.mayAdmit(file, address, role) && !this.mayAdmit(file, address, role, working);
      const rewind = rewindRoleOf(file) ?? 'superuser';
      const reason = rules.map(([, why]) => why).findLast(Boolean);
      if (reason && others.some((one) => isLost(one, 'replication') || isLost(one, rewind))) {
        throw new NoSandbox(`pg_hba needs ${reason}`);
      }
      if (
        others.some((one) => this.#isAllowed(file, one) === 'maybe') &&
        isOn(valueAt(file.settings, `${DCS}.failsafe_mode`))
      ) {
        throw new NoSandbox('restapi.allowlist has host names: give their addresses with --hosts');
      }
    }
  }

  /**
   * Returns a pg_hba rule as it would act in the sandbox. If the rule cannot work there, also
   * returns what it lacks, such as LDAP or the address of a host.
   */
  #inSandbox(file: NodeFile, rule: string): [rule: string, lack?: string] {
    const [, head = '', host = '', rest = ''] =
      /^\s*(host\w*\s+\S+\s+\S+\s+)(\S+)([^#]*)/.exec(rule.replace(/,\s+/g, ',')) ?? [];
    const isName = /^[\w.-]*[a-z][\w.-]*$/i.test(host) && !/^(all|samenet|samehost)$/.test(host);
    const isSuffix = host[0] === '.' && this.hosts.keys().some((one) => one.endsWith(host));
    if (isName && !isSuffix && !this.find(host))
      return ['', `the address of ${host}: give it with --hosts`];
    if (head.startsWith('hostssl') && parameterOf(file, 'ssl') === undefined) {
      return ['', 'the parameter ssl, which the files do not set'];
    }
    // Without `sslcert`, a real node may still have a client certificate, which libpq finds through
    // the environment or the home directory. The sandbox does not have that certificate.
    const logins = Object.values(mappingAt(file.settings, 'postgresql.authentication')).map(Object);
    if (/\s(client)?cert\b/.test(rest) && !logins.some((login) => login.sslcert)) {
      return [`${head}${host} reject`, 'a client certificate: name it as sslcert in the files'];
    }
    const lacksMap = /\smap=/.test(rest) && !postgresqlOf(file, 'pg_ident');
    const lack = lacksMap ? 'pg_ident.conf' : /\s(ldap|gss|pam|radius|ident)\b/.exec(rest)?.[1];
    return lack ? [`${head}${host} reject`, `${lack}, which the sandbox lacks`] : [rule];
  }

  #isAllowed(file: NodeFile, address: string) {
    return isListed(
      allowlistOf(file).map((host) => this.find(String(host)) ?? host),
      address,
    );
  }

  #resolved(rule: unknown): string {
    return String(rule).replace(/(?<=^\s*(\S+\s+){3})\S+/, (host) => this.hosts.get(host) ?? host);
  }

  #scoreOf(address: string): number {
    const scores = this.#files.map((file) => {
      const others = ['superuser', 'rewind'].filter((role) => this.mayAdmit(file, address, role));
      const isAllowed = this.#isAllowed(file, address) === 'yes';
      // Replication access outweighs superuser, rewind and REST API access together.
      return 4 * Number(this.mayAdmit(file, address)) + others.length + Number(isAllowed);
    });
    return scores.reduce((sum, score) => sum + score);
  }
}
