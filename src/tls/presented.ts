/**
 * The certificates that the other end of a TLS connection presented.
 *
 * Only `getPeerX509Certificate()` returns all of them; `getPeerCertificate(true)` omits those that
 * OpenSSL does not link to the leaf. But in Node 20, 22 and early releases of later lines, it takes
 * every certificate after the leaf out of the session and never frees it. Once a process has seen
 * that happen, its new connections record their handshake and read the certificates from there.
 */

import type { X509Certificate } from 'node:crypto';
import { connect as connectPlain, type NetConnectOpts, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { type ConnectionOptions, connect, type TLSSocket, type TLSSocketOptions } from 'node:tls';
import { AcceptedSocket } from './accepted-socket.ts';
import { loadCertificate } from './certificate.ts';
import { HandshakeRecording } from './handshake-recording.ts';
import { tapped } from './tapped-socket.ts';

/**
 * The peer's certificates, leaf first. Safety: the handshake proves only that the peer holds the
 * leaf's key.
 */
export type Presented = readonly [X509Certificate, ...X509Certificate[]];

/**
 * Whether `getPeerX509Certificate()` leaks the memory of a peer's chain in this version of Node.
 * Null until a peer has sent more than one certificate. Tests override it.
 */
export const thisNode: { leaksChains: boolean | null } = { leaksChains: null };

/** For each socket, a function that stops recording its handshake and returns the recording. */
const recordings = new WeakMap<TLSSocket, () => HandshakeRecording>();

/** Starts TLS as the server. With `requestCert`, the caller must later call `takePresented`. */
export function acceptTls(raw: Socket, options: TLSSocketOptions): TLSSocket {
  const own = { ...options, isServer: true, highWaterMark: raw.writableHighWaterMark };
  const secure = (transport: Duplex): TLSSocket => new AcceptedSocket(transport as Socket, own);
  return options.requestCert && thisNode.leaksChains
    ? recorded(raw, 'CLIENT', secure)
    : secure(raw);
}

/**
 * Like `tls.connect`, but accepts any server. The caller must then get the certificates from
 * `takePresented` and verify them.
 */
export function connectTls(options: ConnectionOptions): TLSSocket {
  const unverified = { ...options, rejectUnauthorized: false };
  if (!thisNode.leaksChains) return connect(unverified);
  const raw = (options.socket as Socket | undefined) ?? connectPlain(options as NetConnectOpts);
  try {
    return recorded(raw, 'SERVER', (socket) => connect({ ...unverified, socket }));
  } catch (error) {
    raw.destroy();
    throw error;
  }
}

function recorded(
  raw: Socket,
  peer: 'CLIENT' | 'SERVER',
  secure: (transport: Duplex) => TLSSocket,
): TLSSocket {
  const recording = new HandshakeRecording();
  const onData = (chunk: Buffer): void => recording.add(chunk);
  const onKey = (line: Buffer): void => {
    const [label, , secret = ''] = line.toString().trim().split(' ');
    if (label === `${peer}_HANDSHAKE_TRAFFIC_SECRET`) recording.secret = Buffer.from(secret, 'hex');
  };
  // Listen before the TLS socket does, because a chunk may complete the handshake.
  raw.on('data', onData);
  const socket = tapped(raw, secure).on('keylog', onKey);
  recordings.set(socket, () => {
    recordings.delete(socket);
    raw.off('data', onData);
    socket.off('keylog', onKey);
    return recording;
  });
  return socket;
}

/** Returns the peer's certificates, or null if it sent none. Call it once, after the handshake. */
export function takePresented(socket: TLSSocket): Presented | null {
  const recording = recordings.get(socket)?.();
  // Safety: treat a resumed session as having no certificate. It keeps only the leaf, so its chain
  // cannot be verified.
  if (socket.isSessionReused()) return null;
  const sent = recording?.certificates(socket.getCipher().standardName) ?? null;
  if (sent === null) return fromNode(socket);
  const [leaf, ...rest] = sent.map(loadCertificate);
  // Safety: the recorded leaf must be the certificate whose key signed the handshake.
  const proven: Buffer | undefined = socket.getPeerCertificate().raw;
  return leaf !== undefined && proven?.equals(leaf.raw) ? [leaf, ...rest] : null;
}

/**
 * Reads the peer's chain through Node's API. Here `issuerCertificate` is merely the next
 * certificate that the peer sent, and need not be the issuer.
 */
function fromNode(socket: TLSSocket): Presented | null {
  const leaf = socket.getPeerX509Certificate();
  if (leaf === undefined) return null;
  const presented: [...Presented] = [leaf];
  for (let next = leaf.issuerCertificate; next !== undefined; next = next.issuerCertificate) {
    if (presented.includes(next)) break;
    presented.push(next);
  }
  if (presented.length > 1) {
    thisNode.leaksChains ??= socket.getPeerX509Certificate()?.issuerCertificate === undefined;
  }
  return presented;
}
