/**
 * The certificates that the other end of a TLS connection presented.
 *
 * Only `getPeerX509Certificate()` returns all of them; `getPeerCertificate(true)` omits those that
 * OpenSSL does not link to the leaf.
 */

import type { X509Certificate } from 'node:crypto';
import { type ConnectionOptions, connect, type TLSSocket } from 'node:tls';

/**
 * The peer's certificates, leaf first. Safety: the handshake proves only that the peer holds the
 * leaf's key.
 */
export type Presented = readonly [X509Certificate, ...X509Certificate[]];

/**
 * Like `tls.connect`, but accepts any server. The caller must then get the certificates from
 * `presentedTo` and verify them.
 */
export function connectTls(options: ConnectionOptions): TLSSocket {
  return connect({ ...options, rejectUnauthorized: false });
}

/** Returns the peer's certificates after the handshake, or null if it sent none. */
export function presentedTo(socket: TLSSocket): Presented | null {
  // Safety: treat a resumed session as having no certificate. It keeps only the leaf, so its chain
  // cannot be verified.
  if (socket.isSessionReused()) return null;
  const leaf = socket.getPeerX509Certificate();
  if (leaf === undefined) return null;
  const presented: [...Presented] = [leaf];
  // Here `issuerCertificate` is merely the next certificate that the peer sent.
  for (let next = leaf.issuerCertificate; next !== undefined; next = next.issuerCertificate) {
    if (presented.includes(next)) break;
    presented.push(next);
  }
  return presented;
}
