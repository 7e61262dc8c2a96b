/** The TLS handshake of a gRPC connection. */

import { isIP, type Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { alpnProtocols } from '../../tls/alpn.ts';
import { connectVerified } from '../../tls/dial.ts';
import { handshakeError } from '../../tls/go-errors.ts';
import type { TlsOptions } from '../runtime.ts';
import { HANDSHAKE } from './address.ts';

/** The errors with which OpenSSL and Go refuse a client without a certificate (TLS 1.3 and 1.2). */
const REFUSAL = /^remote error: tls: (certificate required|handshake failure|bad certificate)$/;

/**
 * Runs the handshake, and calls `onRefused` if the server rejects the client. In TLS 1.3 that
 * happens after the promise has resolved, and gRPC sees only an EOF.
 */
export function tlsHandshake(
  plain: Socket,
  host: string,
  tls: TlsOptions,
  onRefused?: () => void,
): Promise<TLSSocket> {
  return new Promise((resolve, reject) => {
    const fail = (problem: string): void => {
      socket.destroy();
      reject(new Error(HANDSHAKE + problem));
    };
    const options = {
      socket: plain,
      // SNI allows only host names, not IP addresses.
      ...(isIP(host) === 0 ? { servername: host } : {}),
      ...tls,
      ALPNProtocols: alpnProtocols(['h2']),
    };
    const socket = connectVerified(options, host);
    socket.once('close', () => fail('EOF'));
    socket.on('error', (error: NodeJS.ErrnoException) => {
      const problem = error.code === 'ECONNRESET' ? 'EOF' : handshakeError(error);
      if (REFUSAL.test(problem)) onRefused?.();
      fail(problem);
    });
    socket.once('secureConnect', () => {
      if (!socket.destroyed) resolve(socket);
    });
  });
}
