/** The TLS handshake of a gRPC connection. */

import { isIP, type Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { connectVerified } from '../tls/dial.ts';
import { handshakeError } from '../tls/go-errors.ts';
import { HANDSHAKE } from './address.ts';
import type { TlsOptions } from './runtime.ts';

export function tlsHandshake(plain: Socket, host: string, tls: TlsOptions): Promise<TLSSocket> {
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
      ALPNProtocols: ['h2'],
    };
    const socket = connectVerified(options, host);
    socket.once('close', () => fail('EOF'));
    socket.on('error', (error: NodeJS.ErrnoException) => {
      fail(error.code === 'ECONNRESET' ? 'EOF' : handshakeError(error));
    });
    socket.once('secureConnect', () => {
      if (!socket.destroyed) resolve(socket);
    });
  });
}
