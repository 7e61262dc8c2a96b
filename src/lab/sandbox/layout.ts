/** Describes a sandbox's layout: the machines of a user's cluster, and their addresses for etcd. */

import type { Excuse } from '../cluster/lab.ts';
import type { ConfigChange } from '../config/differences.ts';
import type { Settings } from '../config/options.ts';

/** The lab's own addresses are in the range that RFC 2544 reserves for tests. */
export const LAB_ADDRESS = '198.18.0.1';
/** The source address of the lab's clients, for a server that listens only on loopback. */
export const LAB_LOOPBACK = '127.198.18.1';
/** Member N is reached at `LAB_ADDRESS`, on this port plus N. */
export const MEMBER_PORTS = 12_300;

export const SERVICES = ['postgresql', 'restapi'] as const;
export const PORTS = { postgresql: 5432, restapi: 8008 };
export type Service = (typeof SERVICES)[number];

/** `host` is an IPv4 address. */
export interface Endpoint {
  readonly host: string;
  readonly port: number;
}

export interface NodeMachine
  extends Record<Service, { readonly listen: Endpoint; readonly published: Endpoint }> {
  /** The node's name in the lab, such as pg1. */
  readonly node: string;
  readonly hostname: string;
  /** The machine's IP addresses, with PostgreSQL's first. */
  readonly addresses: readonly [string, ...string[]];
  readonly settings: Settings;
  readonly env: Readonly<Record<string, string>>;
  /** The etcd members that fail with this machine. */
  readonly members: readonly string[];
}

export interface EtcdLayout {
  readonly members: readonly { readonly name: string; readonly urls: readonly string[] }[];
  /** The etcd addresses in the user's files. A loopback address is served on every machine. */
  readonly entrances: readonly (Endpoint & { readonly member: string })[];
  readonly isTls: boolean;
  readonly needsCertificate: boolean;
  readonly hasV2: boolean;
  /** Whether the members have no users and return etcd 3.4's errors, as an older Patroni needs. */
  readonly isLenient?: boolean;
  readonly passwords: ReadonlyMap<string, string>;
}

export interface Layout {
  readonly machines: readonly NodeMachine[];
  /** The address of each host name. */
  readonly hosts: ReadonlyMap<string, string>;
  readonly etcd: EtcdLayout;
  readonly excuses: readonly Excuse[];
  readonly changes: readonly ConfigChange[];
}

/** Thrown if the sandbox cannot run on this system, or cannot reproduce the user's machines. */
export class NoSandbox extends Error {}

export const textOf = ({ host, port }: Endpoint): string => `${host}:${port}`;
export const isLocal = ({ host }: Endpoint): boolean => host.startsWith('127.');
export const portOfMember = (name: string): number => MEMBER_PORTS + Number(name.at(-1));
