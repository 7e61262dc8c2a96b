/** What a sandbox is built from: the machines of a user's cluster, and where they find etcd. */

import type { Excuse } from '../cluster/lab.ts';
import type { ConfigChange } from '../config/differences.ts';
import type { Settings } from '../config/options.ts';

/** The lab's own addresses are in the range that RFC 2544 reserves for tests. */
export const LAB_ADDRESS = '198.18.0.1';
/** Where the lab's clients seem to be, for a server that listens only on loopback. */
export const LAB_LOOPBACK = '127.198.18.1';
/** Member N has this port plus N at `LAB_ADDRESS`. */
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
  /** Its name in the lab. */
  readonly node: string;
  readonly hostname: string;
  /** The first is that of PostgreSQL. */
  readonly addresses: readonly [string, ...string[]];
  readonly settings: Settings;
  readonly env: Readonly<Record<string, string>>;
  /** The etcd members that fail with this machine. */
  readonly members: readonly string[];
}

export interface EtcdLayout {
  readonly members: readonly { readonly name: string; readonly urls: readonly string[] }[];
  /** The addresses in the files. One on loopback exists on every machine. */
  readonly entrances: readonly (Endpoint & { readonly member: string })[];
  readonly isTls: boolean;
  readonly needsCertificate: boolean;
  readonly hasV2: boolean;
  /** The members have no users, and return the errors of etcd 3.4, for an older Patroni. */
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

/** The sandbox cannot run on this system, or cannot stand for these machines. */
export class NoSandbox extends Error {}

export const textOf = ({ host, port }: Endpoint): string => `${host}:${port}`;
export const isLocal = ({ host }: Endpoint): boolean => host.startsWith('127.');
export const portOfMember = (name: string): number => MEMBER_PORTS + Number(name.at(-1));
