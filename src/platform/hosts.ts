/** Resolves host names and SRV records, and finds this machine's default address. */

import { Resolver } from 'node:dns/promises';
import { readFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { errorCode, errorMessage } from '../base/errors.ts';
import { goArch } from '../base/version.ts';
import type { DefaultHost } from '../config/validate.ts';
import { nameLookup } from './name-lookup.ts';

/** The address that Go would choose: IPv4 if the host has one. Rejects for an unknown name. */
export async function resolveHost(host: string): Promise<string> {
  const [address = host] = await nameLookup.addresses(host);
  return address;
}

interface ServiceRecord {
  /** The target host, with a trailing dot. */
  readonly name: string;
  readonly port: number;
  readonly priority: number;
}

/** The defaults of resolv.conf: a 5-second timeout, and two attempts per server. */
const QUERY_MS = 5000;
const QUERY_TRIES = 2;

/** Resolves hosts and SRV records, with Go's error texts. Both reject when `signal` aborts. */
export function serviceResolver(signal: AbortSignal) {
  return {
    async host(name: string): Promise<string> {
      try {
        return await orAborted(resolveHost(name), signal);
      } catch (error) {
        throw lookupError(name, new Resolver(), error);
      }
    },

    async srv(service: string, domain: string): Promise<readonly ServiceRecord[]> {
      const resolver = new Resolver({ timeout: QUERY_MS, tries: QUERY_TRIES });
      const name = `_${service}._tcp.${domain}`;
      const cancel = (): void => resolver.cancel();
      signal.addEventListener('abort', cancel);
      try {
        const records = await resolver.resolveSrv(name);
        return records.map((each) => ({ ...each, name: `${each.name.replace(/\.$/, '')}.` }));
      } catch (error) {
        throw lookupError(name, resolver, error);
      } finally {
        signal.removeEventListener('abort', cancel);
      }
    },
  };
}

function orAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(new Error('operation was canceled'));
    if (signal.aborted) return abort();
    signal.addEventListener('abort', abort, { once: true });
    promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
  });
}

const REASONS: Readonly<Record<string, string>> = {
  ENOTFOUND: 'no such host',
  ENODATA: 'no such host',
  ESERVFAIL: 'server misbehaving',
  EREFUSED: 'server misbehaving',
  EAI_AGAIN: 'server misbehaving',
  ETIMEOUT: 'i/o timeout',
  ECONNREFUSED: 'connection refused',
  ECANCELLED: 'operation was canceled',
};

function lookupError(name: string, resolver: Resolver, error: unknown): Error {
  const code = errorCode(error) ?? '';
  const server = resolver.getServers()[0] ?? '';
  const on = /^[\d.]+$/.test(server) ? ` on ${server}:53` : server === '' ? '' : ` on ${server}`;
  const reason = REASONS[code] ?? errorMessage(error);
  return new Error(`lookup ${name}${on}: ${reason}`, { cause: error });
}

// The default host is the address of the default route's interface. etcd queries netlink; we read
// the same routing table from /proc.

/** The system access that `defaultHost` needs. Both functions may throw Node's system errors. */
export interface Routes {
  readonly platform: string;
  readonly arch: string;
  readonly readFile: (path: string) => string;
  readonly interfaces: () => ReturnType<typeof networkInterfaces>;
}

const REJECTS = 0x200;

/** Returns the address of the default route's interface, preferring IPv4 to IPv6. */
export function defaultHost(machine: Routes = thisMachine()): DefaultHost {
  const { platform, arch } = machine;
  if (platform !== 'linux') {
    return { host: null, problem: `default host not supported on ${platform}_${goArch(arch)}` };
  }
  const routes = [
    ['IPv4', interfaceV4(textOf(machine, '/proc/net/route'))],
    ['IPv6', interfaceV6(textOf(machine, '/proc/net/ipv6_route'))],
  ] as const;
  let interfaces: ReturnType<Routes['interfaces']>;
  try {
    interfaces = machine.interfaces();
  } catch (error) {
    // Listing interfaces needs netlink, which systemd's `RestrictAddressFamilies=` can forbid.
    return { host: null, problem: errorMessage(error) };
  }
  for (const [family, name] of routes) {
    if (name === null) continue;
    const found = interfaces[name]?.find((each) => each.family === family);
    if (found !== undefined) return { host: found.address, problem: null };
  }
  const isRouted = routes.some(([, name]) => name !== null);
  return { host: null, problem: `could not find default ${isRouted ? 'host' : 'route'}` };
}

function thisMachine(): Routes {
  return {
    platform: process.platform,
    arch: process.arch,
    readFile: (path) => readFileSync(path, 'utf8'),
    interfaces: networkInterfaces,
  };
}

/**
 * Reads a routing table from /proc. Returns '' if the file cannot be read, as in a sandbox or on a
 * kernel without IPv6.
 */
function textOf({ readFile }: Routes, path: string): string {
  try {
    return readFile(path);
  } catch {
    return '';
  }
}

/**
 * Returns the interface of the default route in /proc/net/route, whose columns 0, 1 and 7 are the
 * interface, destination and mask. etcd: the last default route wins.
 */
function interfaceV4(table: string): string | null {
  let name: string | null = null;
  for (const line of table.split('\n')) {
    const columns = line.split('\t');
    const isDefault = columns[1] === '00000000' && columns[7] === '00000000';
    if (isDefault) name = columns[0] ?? null;
  }
  return name;
}

/**
 * Returns the interface of the last usable default route in /proc/net/ipv6_route, whose columns 0,
 * 1, 8 and 9 are the destination, prefix length, flags and interface.
 */
function interfaceV6(table: string): string | null {
  let name: string | null = null;
  for (const line of table.split('\n')) {
    const columns = line.trim().split(/\s+/);
    const isDefault = columns[1] === '00' && /^0+$/.test(columns[0] ?? '');
    const rejects = (Number.parseInt(columns[8] ?? '', 16) & REJECTS) !== 0;
    if (isDefault && !rejects) name = columns[9] ?? null;
  }
  return name;
}
