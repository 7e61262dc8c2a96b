/**
 * Puts proxies between a lab's programs. Patroni is routed to the proxies by environment variables,
 * and each etcd member by an edited copy of its file. The lab's own files are unchanged, so users
 * can copy them and use them with patronictl.
 */

import { writeFileSync } from 'node:fs';
import type { Fault } from '../../base/fault.ts';
import { yaml } from '../../config/yaml.ts';
import { FaultProxy } from '../../platform/fault-proxy.ts';
import { type CallerOf, memberCalling, PeerProxy } from '../../platform/peer-proxy.ts';
import {
  configOf,
  type Directory,
  dcsOf,
  fileOf,
  labError,
  memberConfigOf,
} from '../config/directory.ts';
import { PROXY_PORT_OFFSET } from '../config/files.ts';

/** The proxy from one node to one member. */
export interface DcsLink {
  /** The member's address, as host:port. */
  readonly target: string;
  readonly host: string;
  readonly proxy: FaultProxy;
  /** A delay of 0 ms that serves as a counter: its `hits` show whether the node uses this proxy. */
  readonly traffic: Fault;
}

const LOOPBACK = /^(127\.0\.0\.1|localhost):(\d+)$/;

/** Finds the calling node's name in a standby's startup packet or a POST /failsafe body. */
const nodeCalling: CallerOf = (head) => /(?:application_name\0|"name": ?")(pg\d+)/.exec(head)?.[1];

/**
 * The part of a sandbox that `Links` needs: the members' client URLs. A sandbox sets up the peer
 * proxies itself.
 */
interface Sandbox {
  urlsOf(member: string): readonly string[];
}

/** Owns the proxies, so that a fault on a link survives restarts of the programs at its ends. */
export class Links {
  readonly peers = new PeerProxy();
  readonly #lab: Directory;
  readonly #sandbox: Sandbox | undefined;
  readonly #dcs = new Map<string, DcsLink[]>();
  readonly #env = new Map<string, Record<string, string>>();
  /** The nodes and members that their peers reach through the proxy `peers`. */
  readonly #proxied = new Set<string>();

  constructor(lab: Directory, sandbox?: Sandbox) {
    this.#sandbox = sandbox;
    this.#lab = lab;
  }

  async open(): Promise<void> {
    for (const node of this.#lab.nodes) {
      this.#env.set(node, { ...(await this.#openDcs(node)), ...(await this.#openNode(node)) });
    }
    await this.#openMembers();
  }

  envOf(node: string): Readonly<Record<string, string>> {
    return this.#env.get(node) ?? {};
  }

  dcsLinksOf(node: string): readonly DcsLink[] {
    const links = this.#dcs.get(node);
    if (links !== undefined) return links;
    throw labError(`this fault needs "hosts" in ${node}.yml to be a list of 127.0.0.1:PORT`);
  }

  /** Returns the first etcd address that the node's Patroni gets, if the lab proxies that link. */
  firstHostOf(node: string): string | undefined {
    return this.#dcs.get(node)?.[0]?.host;
  }

  isProxied(name: string): boolean {
    return this.#sandbox !== undefined || this.#proxied.has(name);
  }

  memberFile(member: string): string {
    if (!this.isProxied(member)) return fileOf(this.#lab, member);
    const port = this.#peerPortOf(member) + PROXY_PORT_OFFSET;
    const config = memberConfigOf(this.#lab, member);
    const urls = this.#sandbox && { 'advertise-client-urls': this.#sandbox.urlsOf(member).join() };
    const text = yaml().stringify({
      ...config,
      ...urls,
      'listen-peer-urls': `http://127.0.0.1:${port}`,
    });
    const file = fileOf(this.#lab, `${member}.proxied`);
    const head = `# Written at each start from ${member}.yml. A proxy has the advertised port.`;
    writeFileSync(file, `${head}\n${text}`, { mode: 0o600 });
    return file;
  }

  heal(): void {
    this.peers.heal();
    for (const { proxy } of [...this.#dcs.values()].flat()) proxy.heal();
  }

  async close(): Promise<void> {
    this.peers.close();
    await Promise.all([...this.#dcs.values()].flat().map(({ proxy }) => proxy.close()));
  }

  /**
   * Opens the node's proxies to etcd, and returns the variables that route Patroni through them.
   * Does nothing unless all its etcd `hosts` are loopback host:port pairs, as the lab writes them.
   */
  async #openDcs(node: string): Promise<Record<string, string>> {
    const dcs = dcsOf(this.#lab, node);
    const targets = String(configOf(this.#lab, node)[dcs]?.hosts).split(/\s*,\s*/);
    if (!targets.every((target) => LOOPBACK.test(target))) return {};
    const links: DcsLink[] = [];
    this.#dcs.set(node, links);
    for (const target of targets) {
      const proxy = new FaultProxy();
      const { host } = new URL(await proxy.forward(`http://${target}`));
      links.push({ target, host, proxy, traffic: proxy.delay(0) });
    }
    return {
      [`PATRONI_${dcs.toUpperCase()}_HOSTS`]: links.map(({ host }) => host).join(),
      // Without this, Patroni would bypass the proxies and use the members' advertised URLs.
      [`PATRONI_${dcs.toUpperCase()}_USE_PROXIES`]: 'true',
    };
  }

  /** Proxies the node's PostgreSQL and REST ports for other nodes. Clients connect directly. */
  async #openNode(node: string): Promise<Record<string, string>> {
    const config = configOf(this.#lab, node);
    const env: Record<string, string> = {};
    // With TLS, the proxy could not tell which node is calling.
    if (config.restapi.certfile !== undefined) return env;
    for (const section of ['postgresql', 'restapi'] as const) {
      const [, host, target] = LOOPBACK.exec(config[section].connect_address) ?? [];
      if (host === undefined) return env;
      const port = Number(target) + PROXY_PORT_OFFSET;
      await this.#forward(node, port, Number(target), nodeCalling);
      env[`PATRONI_${section.toUpperCase()}_CONNECT_ADDRESS`] = `${host}:${port}`;
    }
    this.#proxied.add(node);
    return env;
  }

  /**
   * Proxies the peer ports. Advertised peer URLs are stored in the cluster's data, so the proxy
   * takes the advertised port and the member listens on another.
   */
  async #openMembers(): Promise<void> {
    const ports = new Map(this.#lab.members.map((member) => [this.#peerPortOf(member), member]));
    if (ports.has(Number.NaN)) return;
    const calling = memberCalling((port) => ports.get(port));
    for (const [port, member] of ports) {
      await this.#forward(member, port, port + PROXY_PORT_OFFSET, calling);
      this.#proxied.add(member);
    }
  }

  /** The member's peer port. NaN unless it listens at the one HTTP loopback URL it advertises. */
  #peerPortOf(member: string): number {
    const config = memberConfigOf(this.#lab, member);
    const url = config['listen-peer-urls'];
    if (url !== config['initial-advertise-peer-urls']) return Number.NaN;
    return Number(/^http:\/\/127\.0\.0\.1:(\d+)$/.exec(url)?.[1]);
  }

  async #forward(name: string, port: number, target: number, callerOf: CallerOf): Promise<void> {
    await this.peers.forward(name, port, target, callerOf).catch(({ message }: Error) => {
      throw labError(`cannot open a port for ${name}; is another lab using it? ${message}`);
    });
  }
}
