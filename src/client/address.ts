/** Where an endpoint's URL leads, and Go's words for the ways in which connecting to it fails. */

import type { Socket } from 'node:net';
import { type HttpProxy, type ProxyEnv, proxyFor } from '../platform/http-proxy.ts';
import type { Peer } from './errors.ts';
import { usesTls } from './options.ts';

export interface Address {
  /** Where the socket goes. */
  readonly first: { readonly path: string } | { readonly host: string; readonly port: number };
  /** The `:authority` of requests. */
  readonly authority: string;
  /** As Go tells it. */
  readonly dialed: string;
  readonly host: string;
  readonly isSecure: boolean;
  /** If set, it is `first`. */
  readonly proxy: HttpProxy | null;
}

/** etcd: `unix:` may be followed by two slashes or none; without a scheme, `tls` decides. */
export function addressOf(url: string, hasTls: boolean, proxyEnv: ProxyEnv): Address {
  const [, name = '', rest = url] = /^(https?|unixs?):(?:\/\/)?(.*?)\/?$/.exec(url) ?? [];
  const isSecure = usesTls(url, hasTls);
  if (name.startsWith('unix')) {
    const host = rest.slice(rest.lastIndexOf('/') + 1).replace(/:\d+$/, '');
    const dialed = `dial unix ${rest}`;
    return { first: { path: rest }, authority: 'localhost', dialed, host, isSecure, proxy: null };
  }
  const [, bracketed, plain = ''] = /^(?:\[(.*?)\]|(.*?))(?::\d*)?$/.exec(rest) ?? [];
  const host = bracketed ?? plain;
  const port = Number(/:(\d+)$/.exec(rest)?.[1] ?? (isSecure ? 443 : 80));
  const proxy = proxyFor(proxyEnv, 'grpc', { host, port });
  const first = proxy ?? { host, port };
  const dialed = `dial tcp ${addressText(first.host, first.port)}`;
  return { first, authority: addressText(host, port), dialed, host, isSecure, proxy };
}

export function addressText(host = '', port = 0): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

export function peerOf(socket: Socket, isSecure: boolean): Peer {
  return {
    address: addressText(socket.remoteAddress, socket.remotePort),
    localAddress: addressText(socket.localAddress, socket.localPort),
    isSecure,
  };
}

export function lookupProblem({ host, proxy }: Address): string {
  return `${DIALING}dial tcp: lookup ${proxy?.host ?? host}: no such host`;
}

/** `reason` is the message of the error that ended the attempt. */
export function dialProblem({ dialed }: Address, reason: string): string {
  if (reason.startsWith(HANDSHAKE)) return reason;
  if (reason.startsWith('proxyconnect ')) return DIALING + reason;
  const [, code = ''] = /^connect (E[A-Z]+)/.exec(reason) ?? [];
  // The server accepted the connection, but did not speak HTTP/2.
  if (code === '') return 'error reading server preface: EOF';
  return `${DIALING}${dialed}: connect: ${REASONS[code] ?? reason}`;
}

const DIALING = 'Error while dialing: ';
export const HANDSHAKE = 'authentication handshake failed: ';

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection reset by peer',
  ETIMEDOUT: 'connection timed out',
  EHOSTUNREACH: 'no route to host',
  ENETUNREACH: 'network is unreachable',
  ENOENT: 'no such file or directory',
  EACCES: 'permission denied',
};
