/**
 * One port, two protocols: the first bytes of a connection, within TLS where there is TLS, tell
 * whether it speaks HTTP/2 with prior knowledge (gRPC) or HTTP/1.1. Connections are accepted from
 * the start and answered once the member is ready, as etcd does it.
 */

import { once } from 'node:events';
import { statSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import type { Server as HttpServer } from 'node:http';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { limits } from '../../base/limits.ts';
import { joinHostPort, splitUrl } from '../../config/url.ts';
import { resolveHost } from '../../platform/hosts.ts';
import type { Protocols, ServerTls } from '../../tls/server-tls.ts';
import type { ConnectionLimit } from './connection-limit.ts';

/** How an HTTP/2 client begins. */
const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
/** The first byte of a TLS connection. */
const TLS_HANDSHAKE = 0x16;
const NO_HEAD = Buffer.alloc(0);
/** How any other client begins. */
const REQUEST_LINE = /^[^ ]* [^ ]* HTTP\/1\.\d\r?$/;
/** etcd: who has said so much without ending the line is no HTTP client. */
const REQUEST_LINE_BYTES_MAX = 4096;

/** Takes over a connection of which `head` was read already. */
export type OnConnection = (socket: Socket, head: Buffer, commonName: string) => void;

export interface ListenerHandlers {
  /** `null`: this listener serves HTTP/1.1 only. */
  readonly onHttp2: OnConnection | null;
  /** `null`: this listener serves gRPC only. */
  readonly onHttp1: OnConnection | null;
}

/** Hands connections to `node:http` as they are. */
export function servedBy(http: HttpServer): OnConnection {
  return (socket, head) => {
    socket.pause();
    if (head.length > 0) socket.unshift(head);
    http.emit('connection', socket);
    socket.resume();
  };
}

export interface Listener {
  /** As listened on, with the port that was chosen for port 0. */
  readonly url: string;
  /** The URL is secure, and so is not every connection. */
  readonly isMixed: boolean;
  /**
   * Answers the connections that wait, and those to come. Called again, it hands the next ones, and
   * those that are still becoming secure, to the new handlers.
   */
  serve(handlers: ListenerHandlers): void;
  connectionCount(): number;
  /** From now on it does not keep Node alive, as its connections never do. */
  unref(): void;
  /** As if the network were down: connections end, and new ones as soon as they come about. */
  sever(isSevered: boolean): void;
  /** Stops accepting; connections on which something was said stay. */
  stopAccepting(): void;
  /** Resolves when there is no connection left. */
  whenEmpty(): Promise<void>;
  /** Ends every connection. */
  close(): Promise<void>;
}

export interface ListenOptions {
  /** For secure URLs. */
  readonly tls?: Pick<ServerTls, 'accept'> | null;
  /** With `tls`: connections that are not secure are served as well. */
  readonly isMixed?: boolean;
  /** Of all listeners of one side. */
  readonly limit?: ConnectionLimit | null;
}

/** Rejects with a `ListenError` when the address cannot be bound. */
export async function listen(
  url: string,
  { tls = null, isMixed = false, limit = null }: ListenOptions = {},
): Promise<Listener> {
  const sockets = new Set<Socket>();
  // Accepted, and not handed to a protocol yet.
  const silent = new Set<Socket>();
  let handlers: ListenerHandlers | null = null;
  let isDown = false;
  let onEmpty: (() => void)[] = [];
  const serve = (socket: Socket, ready: ListenerHandlers): void => {
    const onHanded = (): unknown => silent.delete(socket);
    if (tls === null) return greet(socket, ready, '', onHanded);
    const secure = (): void =>
      // While hands were shaken, others may have begun to serve.
      tls.accept(socket, protocolsOf(ready), (secured, commonName) =>
        greet(secured, handlers ?? ready, commonName, onHanded),
      );
    if (!isMixed) return secure();
    socket.once('data', (head: Buffer) => {
      socket.pause();
      socket.unshift(head);
      if (head[0] === TLS_HANDSHAKE) secure();
      else greet(socket, handlers ?? ready, '', onHanded);
    });
    socket.resume();
  };
  const options = {
    noDelay: true,
    pauseOnConnect: true,
    // A client that has lost its power or its network says no goodbye, and would stay for ever.
    keepAlive: true,
    keepAliveInitialDelay: limits.tcpKeepaliveMs,
  };
  const server = createServer(options, (socket) => {
    socket.unref();
    sockets.add(socket);
    silent.add(socket);
    limit?.opened();
    socket.on('close', () => {
      limit?.closed();
      sockets.delete(socket);
      silent.delete(socket);
      if (sockets.size > 0) return;
      for (const tell of onEmpty) tell();
      onEmpty = [];
    });
    // A client that vanishes is no event for the server; whoever serves it hears 'close'.
    socket.on('error', () => socket.destroy());
    if (limit?.isExceeded === true) makeRoom(silent);
    if (isDown) socket.destroy();
    if (socket.destroyed) return;
    if (handlers !== null) serve(socket, handlers);
    else if (silent.size > limits.connectionsWaitingMax) socket.destroy();
  });
  const bound = await bind(server, url);
  // A connection that could not be accepted is the client's loss, and it tries again.
  server.on('error', () => {});
  return {
    url: bound,
    isMixed,
    serve(ready) {
      const waiting = handlers === null ? [...silent] : [];
      handlers = ready;
      for (const socket of waiting) serve(socket, ready);
    },
    connectionCount: () => sockets.size,
    unref: () => void server.unref(),
    sever(isSevered) {
      isDown = isSevered;
      if (isDown) for (const socket of sockets) socket.destroy();
    },
    stopAccepting() {
      server.close();
      for (const socket of silent) socket.destroy();
    },
    whenEmpty() {
      if (sockets.size === 0) return Promise.resolve();
      return new Promise((resolve) => onEmpty.push(resolve));
    },
    close() {
      return new Promise((resolve) => {
        server.close(() => resolve());
        for (const socket of sockets) socket.destroy();
      });
    },
  };
}

/** The one goes that has said nothing for longest, which may be the one that has just come. */
function makeRoom(silent: Set<Socket>): void {
  const [oldest] = silent;
  if (oldest === undefined) return;
  silent.delete(oldest);
  oldest.destroy();
}

/** What clients are offered within TLS. etcd: those that speak both get HTTP/2. */
function protocolsOf({ onHttp1, onHttp2 }: ListenerHandlers): Protocols {
  if (onHttp2 === null) return ['http/1.1'];
  return onHttp1 === null ? ['h2'] : ['h2', 'http/1.1'];
}

/** Hands a connection to the protocol that its first bytes show. */
function greet(
  socket: Socket,
  { onHttp1, onHttp2 }: ListenerHandlers,
  commonName: string,
  onHanded: () => void,
): void {
  if (onHttp2 === null) {
    onHanded();
    onHttp1?.(socket, NO_HEAD, commonName);
    return;
  }
  let head: Buffer = NO_HEAD;
  const take = (chunk: Buffer): void => {
    head = head.length === 0 ? chunk : Buffer.concat([head, chunk]);
    const protocol = onHttp1 === null ? 'HTTP/2' : spokenProtocol(head, socket);
    if (protocol === 'unknown') return;
    socket.off('data', take);
    onHanded();
    if (onHttp1 === null || protocol === 'HTTP/2') return onHttp2(socket, head, commonName);
    if (protocol === 'none') socket.destroy();
    else onHttp1(socket, head, commonName);
  };
  socket.on('data', take);
  socket.resume();
}

/** etcd: who speaks neither protocol hears nothing; within TLS it hears HTTP/1.1's refusal. */
function spokenProtocol(
  head: Buffer,
  socket: Socket & { readonly alpnProtocol?: string | false | null },
): 'HTTP/2' | 'HTTP/1.1' | 'none' | 'unknown' {
  // What was agreed on is what is spoken, well or badly.
  if (socket.alpnProtocol === 'h2') return 'HTTP/2';
  const compared = Math.min(head.length, PREFACE.length);
  if (head.compare(PREFACE, 0, compared, 0, compared) === 0) {
    return compared < PREFACE.length ? 'unknown' : 'HTTP/2';
  }
  if ('encrypted' in socket) return 'HTTP/1.1';
  const line = head.subarray(0, REQUEST_LINE_BYTES_MAX);
  const end = line.indexOf('\n');
  if (end < 0) return line.length < REQUEST_LINE_BYTES_MAX ? 'unknown' : 'none';
  return REQUEST_LINE.test(line.toString('latin1', 0, end)) ? 'HTTP/1.1' : 'none';
}

/** Returns the URL with the port that was bound. */
async function bind(server: Server, url: string): Promise<string> {
  const listening = (address: string): Promise<unknown> =>
    once(server, 'listening').catch((error) => Promise.reject(bindError(error, address)));
  if (/^unixs?:/.test(url)) {
    const { address: path } = splitUrl(url);
    // etcd: a socket file left by an earlier run is removed.
    if (statSync(path, { throwIfNoEntry: false })?.isSocket() === true) await rm(path);
    server.listen({ path });
    await listening(`unix ${path}`);
    return url;
  }
  const { protocol, hostname, port: portText } = new URL(url);
  const port = portOf(protocol, portText);
  const host = await resolveHost(hostname.replace(/^\[|\]$/g, '')).catch((cause: Error) => {
    throw new ListenError(`listen tcp: lookup ${hostname}: ${cause.message}`, { cause });
  });
  // In Go either wildcard means IPv4 and, if available, IPv6. Node does that without a host.
  server.listen(host === '0.0.0.0' || host === '::' ? { port } : { host, port });
  await listening(`tcp ${joinHostPort(host, port)}`);
  return `${protocol}//${hostname}:${(server.address() as AddressInfo).port}`;
}

/** A URL leaves out the port that goes without saying. */
function portOf(protocol: string, port: string): number {
  if (port !== '') return Number(port);
  return protocol === 'https:' ? 443 : 80;
}

const BIND_REASONS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'address already in use',
  EADDRNOTAVAIL: 'cannot assign requested address',
  EACCES: 'permission denied',
};

/** The member cannot listen on an address. The message matches etcd's. */
export class ListenError extends Error {
  override readonly name = 'ListenError';
}

function bindError(error: NodeJS.ErrnoException, address: string): ListenError {
  const reason = BIND_REASONS[error.code ?? ''] ?? error.message;
  return new ListenError(`listen ${address}: bind: ${reason}`, { cause: error });
}
