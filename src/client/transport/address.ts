/** Parses endpoint URLs, and formats connection errors with the same text as grpc-go. */

import type { Socket } from 'node:net';
import { errnoText } from '../../go-forms/errno.ts';
import { type HttpProxy, type ProxyEnv, proxyFor } from '../../platform/http-proxy.ts';
import type { Peer } from '../errors.ts';
import { usesTls } from '../options.ts';

export interface Address {
  /** The first hop, which the socket connects to: the proxy if any, otherwise the endpoint. */
  readonly firstHop: { readonly path: string } | { readonly host: string; readonly port: number };
  /** The `:authority` of requests. */
  readonly authority: string;
  /** The prefix of Go's dial errors, such as `dial tcp 127.0.0.1:2379`. */
  readonly dialPrefix: string;
  readonly host: string;
  readonly isSecure: boolean;
  /** The HTTP proxy to tunnel through, or null for a direct connection. */
  readonly proxy: HttpProxy | null;
}

/**
 * Parses an endpoint URL. As in etcd, `//` after `unix:` is optional, and a URL without a scheme
 * uses TLS if `hasTls` is true.
 */
export function addressOf(
  url: string,
  hasTls: boolean,
  proxyEnv: ProxyEnv,
  address?: string,
): Address {
  const bare = withoutLogin(url);
  const [, name = '', rest = bare] = /^(https?|unixs?):(?:\/\/)?(.*?)\/?$/.exec(bare) ?? [];
  const isSecure = usesTls(url, hasTls);
  if (name.startsWith('unix')) {
    const host = rest.slice(rest.lastIndexOf('/') + 1).replace(/:\d+$/, '');
    const dialPrefix = `dial unix ${rest}`;
    return {
      firstHop: { path: rest },
      authority: 'localhost',
      dialPrefix,
      host,
      isSecure,
      proxy: null,
    };
  }
  const [, bracketed, plain = ''] = /^(?:\[(.*?)\]|(.*?))(?::\d*)?$/.exec(rest) ?? [];
  const host = bracketed ?? plain;
  const port = Number(/:(\d+)$/.exec(rest)?.[1] ?? (isSecure ? 443 : 80));
  const proxy = proxyFor(proxyEnv, 'grpc', { host, port });
  const firstHop = proxy ?? { host: address ?? host, port };
  const dialPrefix = `dial tcp ${addressText(firstHop.host, firstHop.port)}`;
  return { firstHop, authority: addressText(host, port), dialPrefix, host, isSecure, proxy };
}

/** Removes `user:password@` from an endpoint. etcd's client ignores that part too. */
export function withoutLogin(url: string): string {
  return url.replace(/^(?!unixs?:)(\w+:\/\/)?.*@/s, '$1');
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

export function lookupErrorText({ host, proxy }: Address): string {
  return `${DIALING}dial tcp: lookup ${proxy?.host ?? host}: no such host`;
}

/** Translates `reason`, the error message of a failed connection attempt, to grpc-go's text. */
export function dialErrorText({ dialPrefix }: Address, reason: string): string {
  if (reason.startsWith(HANDSHAKE)) return reason;
  if (reason.startsWith('proxyconnect ')) return DIALING + reason;
  const [, code = ''] = /^connect (E[A-Z]+)/.exec(reason) ?? [];
  // The server accepted the connection, but did not speak HTTP/2.
  if (code === '') return 'error reading server preface: EOF';
  return `${DIALING}${dialPrefix}: connect: ${errnoText(code) ?? reason}`;
}

const DIALING = 'Error while dialing: ';
export const HANDSHAKE = 'authentication handshake failed: ';
