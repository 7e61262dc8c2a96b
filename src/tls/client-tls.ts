/**
 * Outgoing TLS connections to peers. The peer's certificate is verified before any application data
 * is sent. Certificate files are checked for changes on every connection.
 */

import type { LookupFunction, Socket } from 'node:net';
import type { SecureContext, TLSSocket } from 'node:tls';
import { limits } from '../base/limits.ts';
import type { Log } from '../log/log.ts';
import { serverProblem } from './dial.ts';
import { handshakeError } from './go-errors.ts';
import { Material, TlsError, trustOf } from './material.ts';
import { connectTls, presentedTo } from './presented.ts';
import { allowedProblem, hasCertificate, settingsProblem, type TlsInfo } from './tls-info.ts';

export interface Target {
  /** The host to connect to. The server's certificate must be valid for it. */
  readonly host: string;
  readonly port: number;
  /** The path of a Unix socket to connect to instead of `host` and `port`. */
  readonly path: string | null;
  /** The source address. If absent, the system chooses one. */
  readonly localAddress?: string;
  readonly family?: number;
  readonly lookup?: LookupFunction;
  /** An existing tunnel to the host, to use instead of opening a new connection. */
  readonly socket?: Socket;
}

type OnConnected = (error: Error | null, socket: TLSSocket | null) => void;

export class ClientTls {
  readonly #info: TlsInfo;
  readonly #material: Material;
  readonly #now: () => number;

  /** Throws a `TlsError` if the settings or their files are invalid. */
  constructor(info: TlsInfo, { log, now }: { readonly log: Log; readonly now: () => number }) {
    const problem = hasCertificate(info) ? settingsProblem(info) : null;
    if (problem !== null) throw new TlsError(problem);
    this.#info = info;
    this.#material = new Material(info, 'client', log);
    this.#now = now;
  }

  /** Calls `onConnected` exactly once, with a verified socket or an error such as a timeout. */
  connect({ host, port, path, ...from }: Target, onConnected: OnConnected): void {
    let isOver = false;
    const end = (error: Error | null, socket: TLSSocket | null): void => {
      if (isOver) return;
      isOver = true;
      onConnected(error, socket);
    };
    let socket: TLSSocket;
    let secureContext: SecureContext;
    try {
      secureContext = this.#material.context();
      socket = connectTls({
        ...(path === null ? { host, port, ...from } : { path }),
        // SNI must not contain an IP address.
        ...(/^[\d.]+$|:/.test(host) ? {} : { servername: host }),
        secureContext,
      });
    } catch (error) {
      if (!(error instanceof TlsError)) throw error;
      return end(error, null);
    }
    const fail = (error: Error): void => {
      // Safety: destroy the TLS socket before the caller can destroy the TCP socket under it.
      // Otherwise Node frees the TLS state at once, which is a use after free if this runs during
      // `secureConnect`, while OpenSSL is still using that state.
      socket.destroy();
      end(error, null);
    };
    const onTimeout = (): void => fail(new TlsError(HANDSHAKE_TIMEOUT));
    socket.setTimeout(limits.tlsHandshakeMsMax, onTimeout);
    // Rewrite the message in place, so that other error listeners also see Go's wording.
    socket.on('error', (error) => {
      error.message = handshakeError(error);
      fail(error);
    });
    socket.on('close', () => fail(new TlsError('EOF')));
    socket.once('secureConnect', () => {
      const problem = this.#problem(socket, host, secureContext);
      if (problem !== null) return fail(new TlsError(problem));
      // Remove the listener, or it would fire on a later timeout, such as a pool's idle timeout.
      socket.setTimeout(0).off('timeout', onTimeout);
      end(null, socket);
    });
  }

  /** Verifies the server. As in etcd, auto TLS skips the chain and host name checks. */
  #problem(socket: TLSSocket, host: string, context: SecureContext): string | null {
    const presented = presentedTo(socket);
    if (presented === null) return 'tls: no certificate';
    const problem = this.#info.selfSigned
      ? null
      : serverProblem(socket, presented, host, trustOf(context), this.#now());
    return problem ?? allowedProblem(this.#info, presented[0]);
  }
}

const HANDSHAKE_TIMEOUT = 'net/http: TLS handshake timeout';
