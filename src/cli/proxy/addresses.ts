/** Where a proxy listens and where it forwards to: --listen-addr, --endpoints, --discovery-srv. */

import type { Log } from '../../log/log.ts';
import { resolveHost } from '../../platform/hosts.ts';
import { routeTo } from '../../platform/http-tunnel.ts';
import { clientContext, connectVerified } from '../../tls/dial.ts';
import { type Call, CommandError, Exit } from '../commands/command.ts';
import { recordsOfDomain } from '../commands/srv.ts';

export interface Address {
  readonly host: string;
  readonly port: number;
}

export interface Endpoint {
  readonly url: string;
  /** The priority from the endpoint's SRV record; lower is preferred. */
  readonly priority: number;
}

export interface RunningProxy extends AsyncDisposable {
  readonly url: string;
}

const VERIFY_TIMEOUT_MS = 5000;

export function parseAddress(flag: string, text: string): Address {
  const [, ipv6, name, port] =
    /^(?:https?:\/\/)?(?:\[([\da-f:.]+)\]|([\w.-]*)):(\d+)\/?$/i.exec(text) ?? [];
  if (port === undefined || Number(port) > 0xffff) {
    throw new CommandError(Exit.ERROR, `--${flag} must be host:port, not ${JSON.stringify(text)}`);
  }
  return { host: ipv6 ?? (name || '0.0.0.0'), port: Number(port) };
}

/** As in etcd, --endpoints applies if discovery finds no usable endpoint. */
export async function endpointsOf(
  call: Call,
  caFile: string,
  log: Log,
): Promise<readonly Endpoint[]> {
  const domain = call.flag('discovery-srv');
  const records =
    domain === '' ? [] : await recordsOfDomain(domain, call.flag('discovery-srv-name'));
  const found: Endpoint[] = [];
  for (const record of records) {
    const error = call.isSet('insecure-discovery')
      ? null
      : await tlsProblem(record.url, domain, caFile, log);
    if (error === null) found.push(record);
    else log.warn('ignoring discovered endpoint', { endpoint: record.url, error });
  }
  const given = call
    .flag('endpoints')
    .split(',')
    .filter((url) => url !== '');
  const endpoints =
    found.length > 0 ? found : given.map((url) => ({ url: url.trim(), priority: 0 }));
  if (endpoints.length === 0) throw new CommandError(Exit.ERROR, 'no endpoints found');
  const listen = parseAddress('listen-addr', call.flag('listen-addr'));
  for (const { url } of endpoints) {
    if (/^unixs?:/.test(url) || !(await isSame(listen, parseAddress('endpoints', url)))) continue;
    throw new CommandError(Exit.ERROR, `endpoint ${url} is the proxy's own --listen-addr`);
  }
  return endpoints;
}

async function isSame(listen: Address, endpoint: Address): Promise<boolean> {
  if (listen.port !== endpoint.port) return false;
  const [own = '', other = ''] = await Promise.all(
    [listen, endpoint].map(({ host }) => resolveHost(host).catch(() => host)),
  );
  return own === other || (['0.0.0.0', '::'].includes(own) && /^(127\.|::1$)/.test(other));
}

/**
 * Returns why a discovered `url` fails TLS verification for the domain `servername`, or null if it
 * passes. The check is needed because DNS records can be forged.
 */
async function tlsProblem(
  url: string,
  servername: string,
  caFile: string,
  log: Log,
): Promise<string | null> {
  if (!url.startsWith('https:')) return 'it has no TLS, and --insecure-discovery is not set';
  const secureContext = clientContext({ cert: '', key: '', cacert: caFile }, log);
  const route = await routeTo(process.env, url).catch((error: Error) => error);
  if (Error.isError(route)) return route.message;
  const options = {
    ...parseAddress('discovery-srv', url),
    socket: route.socket,
    servername,
    secureContext,
  };
  const socket = connectVerified(options, servername);
  socket.setTimeout(VERIFY_TIMEOUT_MS);
  return new Promise<string | null>((resolve) => {
    socket.on('secureConnect', () => socket.destroyed || resolve(null));
    socket.on('timeout', () => resolve('i/o timeout'));
    socket.on('error', ({ message }) => resolve(message));
  }).finally(() => socket.destroy());
}
