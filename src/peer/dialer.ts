/**
 * Opens every connection to another member, with a connect timeout.
 *
 * A request uses either a connection of its own or one that is kept alive for the next request.
 * etcd closes connections that are idle for five seconds, so ours are closed a little earlier.
 */

import { Agent, type ClientRequest, type RequestOptions, request } from 'node:http';
import { connect, isIP, type OnReadOpts, type Socket } from 'node:net';
import { joinHostPort, splitUrl } from '../config/url.ts';
import { after, memberClock } from '../platform/clock.ts';
import { memberProxies, proxyFor } from '../platform/http-proxy.ts';
import { forwardedBy, openTunnel } from '../platform/http-tunnel.ts';
import { socketLookup } from '../platform/name-lookup.ts';
import type { ClientTls, Target } from '../tls/client-tls.ts';

/** etcd's, with the default election timeout. */
const CONNECT_TIMEOUT_MS = 2000;
const TCP_KEEP_ALIVE_MS = 5000;
const KEPT_IDLE_MS = 4000;
const KEPT_MAX = 16;
const KEPT = { keepAlive: true, maxFreeSockets: KEPT_MAX, timeout: KEPT_IDLE_MS };

export interface DialOptions {
  readonly url: string;
  readonly method: 'GET' | 'POST';
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly connection: 'own' | 'kept';
}

interface DialerOptions {
  /** For secure URLs; without it they cannot be dialled. */
  readonly tls?: ClientTls | null;
  /** Where connections come from. Empty: the system chooses. */
  readonly localAddress?: string;
  /** For the name lookup and the TCP handshake. The TLS handshake has a timeout of its own. */
  readonly connectTimeoutMs?: number;
}

export class Dialer {
  readonly #tls: ClientTls | null;
  readonly #from: Pick<Target, 'localAddress' | 'family' | 'lookup'>;
  readonly #connectTimeoutMs: number;
  /** For TLS connections, until the handshake is done: no request can destroy them before. */
  readonly #opening = new Set<Socket>();
  readonly #kept = new Agent(KEPT);
  readonly #keptSecure = new Agent(KEPT);

  constructor({
    tls = null,
    localAddress = '',
    connectTimeoutMs = CONNECT_TIMEOUT_MS,
  }: DialerOptions = {}) {
    this.#connectTimeoutMs = connectTimeoutMs;
    this.#tls = tls;
    const local = localAddress === '' ? {} : { localAddress, family: isIP(localAddress) };
    this.#from = { ...local, lookup: socketLookup };
    // Node's agents ask a method of their own for connections; it may be replaced.
    Object.assign(this.#keptSecure, { createConnection: this.#connect });
  }

  /** Nothing is sent before the request is written to or ended. Throws for a URL that is none. */
  open({ url, method, path, headers, connection }: DialOptions): ClientRequest {
    const { secure, address, host, port, scheme } = splitUrl(url);
    const isUnix = scheme === 'unix' || scheme === 'unixs';
    const target = isUnix ? { socketPath: address } : { hostname: host, port, ...this.#from };
    const proxy = scheme === 'http' ? proxyFor(memberProxies.env, 'http', { host, port }) : null;
    // A connection of its own is not announced as such: etcd's are not.
    const all = connection === 'kept' ? headers : { ...headers, Connection: 'keep-alive' };
    const opened = request({
      ...target,
      method,
      ...(proxy === null ? { path, headers: all } : forwardedBy(proxy, address, path, all)),
      ...(secure ? { defaultPort: 443 } : {}),
      ...(connection === 'kept'
        ? { agent: secure ? this.#keptSecure : this.#kept }
        : this.#ownConnection(secure)),
    });
    opened.setNoDelay(true);
    // A snapshot waits minutes for its response, also from a host that has crashed or rebooted.
    if (connection === 'own') opened.setSocketKeepAlive(true, TCP_KEEP_ALIVE_MS);
    if (secure) opened.once('error', (error) => explainClose(opened, error));
    // A member lives as long as it can be reached, and not because it knows others.
    opened.once('socket', (socket) => this.#limitConnect(socket).unref());
    return opened;
  }

  /** Ends the connections that are kept, or still being opened. */
  close(): void {
    for (const socket of this.#opening) socket.destroy(new Error('dial was cancelled'));
    this.#kept.destroy();
    this.#keptSecure.destroy();
  }

  #ownConnection(secure: boolean): RequestOptions {
    // The types know only connections that are there at once.
    return secure
      ? { createConnection: this.#connect as RequestOptions['createConnection'] }
      : { agent: false };
  }

  #connect = ({ hostname, port, socketPath }: RequestOptions, onConnected: OnSocket): undefined => {
    const target = { host: hostname ?? '', port: Number(port), path: socketPath ?? null };
    this.connectSecure(target, onConnected);
  };

  /** The caller destroys the socket if it takes too long. */
  connectPlain({ host, port, path }: Address, onread: OnReadOpts): Socket {
    return connect({ ...(path === null ? { host, port, ...this.#from } : { path }), onread });
  }

  /** A host that is off or firewalled sends no reset, and the system would wait for minutes. */
  #limitConnect(socket: Socket): Socket {
    if (!socket.connecting) return socket;
    const stop = after(memberClock, this.#connectTimeoutMs, () =>
      socket.destroy(new Error('dial tcp: i/o timeout')),
    );
    return socket.once('connect', stop).once('close', stop);
  }

  /** Through the proxy for HTTPS, if there is one. Throws when peer TLS is not configured. */
  connectSecure(target: Address, onConnected: OnSocket): void {
    const tls = this.#tls;
    if (tls === null) throw new Error('peer TLS is not configured');
    if (target.path !== null) return void tls.connect(target, onConnected);
    this.#connectTcp(target)
      .then((socket) =>
        tls.connect({ ...target, socket }, (error, secured) => {
          this.#opening.delete(socket);
          if (error !== null) socket.destroy();
          onConnected(error, secured);
        }),
      )
      .catch((error: Error) => onConnected(error, null));
  }

  async #connectTcp({ host, port }: Address): Promise<Socket> {
    const proxy = proxyFor(memberProxies.env, 'https', { host, port });
    const socket =
      proxy === null
        ? connect({ host, port, noDelay: true, ...this.#from })
        : await openTunnel(proxy, joinHostPort(host, port), {
            ...this.#from,
            timeout: this.#connectTimeoutMs,
          });
    this.#opening.add(socket);
    return new Promise((resolve, reject) => {
      socket.on('error', reject).once('close', () => this.#opening.delete(socket));
      if (socket.connecting) this.#limitConnect(socket).once('connect', () => resolve(socket));
      else resolve(socket);
    });
  }
}

/** Node cannot send a TLS alert, so a member that rejects our certificate just disconnects. */
export const CLOSED_AFTER_HANDSHAKE =
  " after the TLS handshake; check the peer's log for a rejected certificate";

export function isReset({ code }: NodeJS.ErrnoException): boolean {
  return code === 'ECONNRESET' || code === 'EPIPE';
}

function explainClose({ socket, reusedSocket }: ClientRequest, error: Error): void {
  if (reusedSocket || socket?.bytesRead !== 0) return;
  if (isReset(error)) error.message += CLOSED_AFTER_HANDSHAKE;
}

type Address = Pick<Target, 'host' | 'port' | 'path'>;
type OnSocket = (error: Error | null, socket: Socket | null) => void;
