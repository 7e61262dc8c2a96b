/** Chooses the proxy for a connection from HTTP_PROXY, HTTPS_PROXY and NO_PROXY, by Go's rules. */

import { BlockList, isIP } from 'node:net';
import { unescape as percentDecode } from 'node:querystring';
import { domainToASCII } from 'node:url';

export type ProxyEnv = Readonly<Record<string, string | undefined>>;

interface Address {
  readonly host: string;
  readonly port: number;
}

export interface HttpProxy extends Address {
  readonly scheme: string;
  /** The `Proxy-Authorization` header, if the proxy URL has credentials. */
  readonly headers: Readonly<Record<string, string>>;
}

/** Members' proxy variables. Only the server program sets them; embedded members use no proxy. */
export const memberProxies: { env: ProxyEnv } = { env: {} };

/** Returns the proxy for `target`, or null for none. As in Go, an invalid URL counts as unset. */
export function proxyFor(
  env: ProxyEnv,
  protocol: 'http' | 'https' | 'grpc',
  target: Address,
): HttpProxy | null {
  const variable = (name: string): string => env[name] || env[name.toLowerCase()] || '';
  const text = variable(protocol === 'http' ? 'HTTP_PROXY' : 'HTTPS_PROXY');
  if (text === '') return null;
  // Under CGI, HTTP_PROXY cannot be trusted: a remote client can set it by sending a Proxy header.
  if (protocol === 'http' && env['REQUEST_METHOD'])
    throw new Error('refusing to use HTTP_PROXY value in CGI environment');
  const exempt = ['127.0.0.0/8', '::1', ...variable('NO_PROXY').toLowerCase().split(',')];
  if (target.host === 'localhost' || exempt.some((entry) => matches(entry.trim(), target)))
    return null;
  const [, scheme = 'http', rest = text] = /^([a-z][a-z\d+.-]*):\/\/(.*)/i.exec(text) ?? [];
  // Parse with a made-up scheme, because `URL` drops an explicit port 80 from an http URL.
  if (!URL.canParse(`proxy://${rest}`)) return null;
  const url = new URL(`proxy://${rest}`);
  const login = `${percentDecode(url.username)}:${percentDecode(url.password)}`;
  return {
    // etcd: gRPC speaks plain HTTP to the proxy whatever its scheme, by default on port 443.
    scheme: protocol === 'grpc' ? 'http' : scheme.toLowerCase(),
    ...addressOf(url, protocol === 'grpc' ? 443 : 80),
    headers:
      login === ':'
        ? {}
        : { 'Proxy-Authorization': `Basic ${Buffer.from(login).toString('base64')}` },
  };
}

export function addressOf(url: URL, defaultPort = url.protocol === 'https:' ? 443 : 80): Address {
  return { host: url.hostname.replace(/^\[|\]$/g, ''), port: Number(url.port || defaultPort) };
}

/**
 * Whether a NO_PROXY entry covers the address. An entry is `*`, a CIDR block, or an IP address or
 * domain with an optional port.
 */
function matches(entry: string, { host, port }: Address): boolean {
  if (entry === '*') return true;
  const [, network = '', bits] = /^(.*)\/(\d+)$/.exec(entry) ?? [];
  if (isIP(network) !== 0) return isInBlock(host, network, Number(bits));
  const [, ipv6, other, onlyPort] = /^(?:\[(.*)\]|([^:]*)):([^:]*)$/.exec(entry) ?? [];
  const name = ipv6 ?? other ?? entry;
  if (name === '' || (onlyPort && onlyPort !== String(port))) return false;
  if (isIP(name) !== 0) return isInBlock(host, name, isIP(name) === 4 ? 32 : 128);
  if (isIP(host) !== 0) return false;
  // "a.b" covers itself and its subdomains; ".a.b" and "*.a.b" only the subdomains.
  const domain = asciiOf(name.replace(/^\*\./, '.'));
  const own = asciiOf(host.toLowerCase());
  return domain.startsWith('.') ? own.endsWith(domain) : `.${own}`.endsWith(`.${domain}`);
}

function asciiOf(name: string): string {
  return /^[ -~]*$/.test(name) ? name : domainToASCII(name) || name;
}

function isInBlock(host: string, network: string, bits: number): boolean {
  const familyOf = (address: string) => (isIP(address) === 4 ? 'ipv4' : 'ipv6');
  if (isIP(host) === 0 || bits > (isIP(network) === 4 ? 32 : 128)) return false;
  // BlockList counts every IPv4 address as a part of ::/0, and Go does not.
  if (isIP(host) === 4 && isIP(network) === 6 && bits < 96) return false;
  const block = new BlockList();
  block.addSubnet(network, bits, familyOf(network));
  return block.check(host, familyOf(host));
}
