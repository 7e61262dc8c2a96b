/** Talks to an HTTP proxy: CONNECT tunnels for TLS and gRPC, and forwarding for plain HTTP. */

import { request } from 'node:http';
import { connect, type Socket, type TcpNetConnectOpts } from 'node:net';
import { addressOf, type HttpProxy, type ProxyEnv, proxyFor } from './http-proxy.ts';

const TUNNEL_TIMEOUT_MS = 10_000;

type Headers = Readonly<Record<string, string>>;
type TunnelOptions = Pick<TcpNetConnectOpts, 'localAddress' | 'family' | 'lookup' | 'timeout'> & {
  readonly signal?: AbortSignal | undefined;
};

/** Options of `http.request` and `https.request`. */
interface Route {
  readonly headers: Headers;
  readonly hostname?: string;
  readonly port?: number;
  readonly path?: string;
  readonly socket?: Socket;
}

/** Returns the options that route a request for the URL `text` through its proxy, if it has one. */
export async function routeTo(
  env: ProxyEnv,
  text: string,
  headers: Headers = {},
  options: TunnelOptions = {},
): Promise<Route> {
  const url = new URL(text);
  const isSecure = url.protocol === 'https:';
  const target = addressOf(url);
  const proxy = proxyFor(env, isSecure ? 'https' : 'http', target);
  if (proxy === null) return { headers };
  if (!isSecure) return forwardedBy(proxy, url.host, url.pathname + url.search, headers);
  return { headers, socket: await openTunnel(proxy, `${url.hostname}:${target.port}`, options) };
}

/** Returns the options that send a plain HTTP request through `proxy` to `to`, a `host:port`. */
export function forwardedBy(proxy: HttpProxy, to: string, path: string, headers: Headers): Route {
  checkScheme(proxy);
  return {
    hostname: proxy.host,
    port: proxy.port,
    path: `http://${to}${path}`,
    headers: { ...headers, ...proxy.headers, Host: to },
  };
}

/** Opens a tunnel through the proxy to `to`, a host and port. */
export async function openTunnel(
  proxy: HttpProxy,
  to: string,
  { timeout, signal, ...from }: TunnelOptions,
): Promise<Socket> {
  checkScheme(proxy);
  const socket = connect({ ...from, host: proxy.host, port: proxy.port, noDelay: true });
  const giveUp = (): void => void socket.destroy(new Error('i/o timeout'));
  socket.setTimeout(timeout || TUNNEL_TIMEOUT_MS, giveUp);
  await tunnelOn(socket, proxy, to, signal);
  return socket.setTimeout(0, giveUp);
}

/** Opens a CONNECT tunnel to `to` on a socket to the proxy. Destroy the socket to cancel. */
export function tunnelOn(
  socket: Socket,
  proxy: HttpProxy,
  to: string,
  signal?: AbortSignal,
): Promise<void> {
  return new Promise((resolve, reject) => {
    const fail = (reason: string): void => {
      socket.destroy();
      reject(new Error(`proxyconnect ${proxy.host}:${proxy.port}: ${reason}`));
    };
    const headers = { ...proxy.headers, Host: to };
    socket.on('error', ({ message }) => fail(message));
    request({ method: 'CONNECT', path: to, headers, signal, createConnection: () => socket })
      .on('error', ({ message }) => fail(message))
      .on('connect', ({ statusCode, statusMessage }, _socket, head) => {
        if (statusCode !== 200) return fail(`CONNECT ${to} got ${statusCode} ${statusMessage}`);
        // A gRPC server sends first, so its bytes may arrive with the CONNECT response.
        if (head.length > 0) socket.unshift(head);
        resolve();
      })
      .end();
  });
}

function checkScheme({ scheme, host }: HttpProxy): void {
  if (scheme === 'http') return;
  throw new Error(`proxyconnect ${host}: only http:// proxies are supported, not ${scheme}://`);
}
