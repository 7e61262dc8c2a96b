/** Sends the GET request for a stream on a dedicated socket, bypassing Node's HTTP client. */

import { validateHeaderValue } from 'node:http';
import type { Socket } from 'node:net';
import { CopyPool } from '../base/copy-pool.ts';
import type { Stop } from '../base/ports.ts';
import { joinHostPort, splitUrl } from '../config/url.ts';
import { memberProxies, proxyFor } from '../platform/http-proxy.ts';
import { forwardedBy } from '../platform/http-tunnel.ts';
import { CLOSED_AFTER_HANDSHAKE, type Dialer, type DialOptions, isReset } from './dialer.ts';

interface StreamEvents {
  /** Called after the TCP handshake, and again after a TLS handshake. */
  connected(): void;
  /** Bytes of the response, which the receiver may keep. */
  data(bytes: Buffer): void;
  /** The peer has closed the connection. `failed` follows. */
  end(): void;
  /**
   * Called when the connection fails or closes, possibly more than once. `isByPeer` means that the
   * peer refused, reset or closed it.
   */
  failed(reason: string, isByPeer: boolean): void;
}

const READ_BYTES = 64 * 1024;

/**
 * Sends the GET request for a stream, and returns a function that closes its connection. Throws for
 * an invalid URL or header.
 */
export function requestStream(
  dialer: Dialer,
  { url, path, headers }: Pick<DialOptions, 'url' | 'path' | 'headers'>,
  events: StreamEvents,
): Stop {
  const { secure, address, host, port, scheme } = splitUrl(url);
  const isUnix = scheme === 'unix' || scheme === 'unixs';
  const proxy = scheme === 'http' ? proxyFor(memberProxies.env, 'http', { host, port }) : null;
  const route = {
    hostname: isUnix ? 'localhost' : host,
    port,
    path,
    headers: { ...headers, Host: isUnix ? 'localhost' : joinHostPort(host, port) },
    ...(proxy === null ? {} : forwardedBy(proxy, address, path, headers)),
  };
  const target = { host: route.hostname, port: route.port, path: isUnix ? address : null };
  const head = requestHead(route.path, route.headers);
  let socket: Socket | null = null;
  let isStopped = false;
  const begin = (opened: Socket): void => {
    socket = opened;
    const fail = (reason: string, isByPeer: boolean): void => {
      const isRejected = secure && isByPeer && opened.bytesRead === 0;
      events.failed(isRejected ? reason + CLOSED_AFTER_HANDSHAKE : reason, isByPeer);
    };
    opened.on('error', (error) => fail(error.message, isTurnedAway(error)));
    opened.on('end', () => events.end());
    opened.on('close', () => fail('connection closed', true));
    // An outgoing connection must not keep the process alive. The listening sockets do that.
    opened.unref();
    opened.setNoDelay(true);
    opened.write(head, 'latin1');
  };
  if (secure) {
    const onSecured = (error: Error | null, opened: Socket | null): void => {
      if (opened === null)
        return events.failed(
          error?.message ?? 'connection closed',
          error === null || isTurnedAway(error),
        );
      if (isStopped) return void opened.destroy();
      begin(opened);
      events.connected();
      opened.on('data', (bytes: Buffer) => events.data(bytes));
    };
    dialer.connectSecure(target, onSecured, () => events.connected());
  } else {
    // All reads reuse one buffer. Otherwise Node allocates 64 KiB for each.
    const buffer = Buffer.allocUnsafeSlow(READ_BYTES);
    const pool = new CopyPool();
    const callback = (length: number): boolean => {
      events.data(pool.copy(buffer.subarray(0, length)));
      return true;
    };
    begin(
      dialer.connectPlain(target, { buffer, callback }).once('connect', () => events.connected()),
    );
  }
  return () => {
    isStopped = true;
    socket?.destroy();
  };
}

/** Whether the peer refused or reset the connection, at any of its host name's addresses. */
function isTurnedAway(error: NodeJS.ErrnoException): boolean {
  if (error instanceof AggregateError) return error.errors.some(isTurnedAway);
  return error.code === 'ECONNREFUSED' || isReset(error);
}

function requestHead(path: string, headers: DialOptions['headers']): string {
  let head = `GET ${path} HTTP/1.1\r\n`;
  for (const [name, value] of Object.entries(headers)) {
    validateHeaderValue(name, value);
    head += `${name}: ${value}\r\n`;
  }
  return `${head}\r\n`;
}
