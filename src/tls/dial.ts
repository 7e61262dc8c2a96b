/**
 * Opens verified TLS connections to a server, for the client, etcdctl, the proxies and discovery.
 */

import type { X509Certificate } from 'node:crypto';
import { Agent } from 'node:https';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { type ConnectionOptions, connect, type SecureContext, type TLSSocket } from 'node:tls';
import { detached } from '../base/copy-pool.ts';
import { normalizePem, readPem } from '../config/pem.ts';
import type { Log } from '../log/log.ts';
import { hostnameProblem, realTimeMs } from './certificate.ts';
import { chainProblem } from './chain.ts';
import { chainError, openSslVerifyError } from './go-errors.ts';
import { Material, TlsError, trustOf } from './material.ts';
import { connectTls, type Presented, presentedTo } from './presented.ts';
import { tapped } from './tapped-socket.ts';
import { hasCertificate, NO_TLS, settingsProblem } from './tls-info.ts';
import { certificatesIn, Trust } from './trust.ts';

/** File paths. An empty string means that the file is not set. */
export interface ClientFiles {
  readonly cert: string;
  readonly key: string;
  readonly cacert: string;
}

/**
 * Builds a client's TLS context, which trusts the system's CAs if `cacert` is empty. Throws a
 * `TlsError` if a file is unreadable or invalid.
 */
export function clientContext(
  { cert, key, cacert }: ClientFiles,
  log: Pick<Log, 'info' | 'warn'>,
): SecureContext {
  const info = { ...NO_TLS, certFile: cert, keyFile: key, trustedCaFile: cacert };
  const problem = hasCertificate(info) ? settingsProblem(info) : null;
  if (problem !== null) throw new TlsError(problem);
  return new Material(info, 'client', log).context();
}

let systemContext: SecureContext | null = null;

/**
 * Makes `options` trust the system's CAs, unless they already have a `secureContext`. By default
 * Node would trust its bundled CAs.
 */
export function withSystemTrust<T extends Pick<ConnectionOptions, 'secureContext'>>(options: T): T {
  if (options.secureContext !== undefined) return options;
  const ignore = (): void => undefined;
  systemContext ??= clientContext(
    { cert: '', key: '', cacert: '' },
    { info: ignore, warn: ignore },
  );
  return { ...options, secureContext: systemContext };
}

/**
 * `tls.connect` with Go's checks of the server. If they fail, the socket is destroyed with a
 * `TlsError` before it sends data, and before other listeners of `secureConnect` run.
 */
export function connectVerified(given: ConnectionOptions, host: string): TLSSocket {
  const options = withNormalPem(given);
  const { secureContext, ca, cert: own } = options;
  const trust = secureContext ? trustOf(secureContext) : trustIn(ca);
  const all = {
    ...options,
    ...(trust &&
      Buffer.isBuffer(own) && { cert: detached(Buffer.from(trust.toPresent(own.toString()))) }),
  };
  if (options.rejectUnauthorized === false) return connect(all);
  const socket = connectTls(all);
  return socket.once('secureConnect', () => {
    const name = options.servername || host;
    const presented = presentedTo(socket);
    if (presented === null) return void socket.destroy(new TlsError('tls: no certificate'));
    const problem =
      serverProblem(socket, presented, name, trust, realTimeMs()) ??
      // Safety: our own verifier ignores `options.crl`, so with CRLs OpenSSL must accept too.
      (options.crl ? openSslProblem(socket, presented[0], realTimeMs()) : null);
    if (problem !== null) socket.destroy(new TlsError(problem));
  });
}

/**
 * Returns an agent for `https.request` that verifies servers as Go does. Node's default agent would
 * accept a certificate's common name as a host name.
 */
export function verifyingAgent(): Agent {
  const createConnection = (options: ConnectionOptions): TLSSocket => {
    const secure = (socket?: Duplex): TLSSocket =>
      connectVerified(withSystemTrust({ ...options, socket }), options.host ?? '');
    // Node fails a request whose socket already has unread input, such as an early ServerHello
    // in a proxy's tunnel. Wrapping the tunnel with `tapped` avoids that.
    return options.socket ? tapped(options.socket as Socket, secure) : secure();
  };
  return Object.assign(new Agent(), { createConnection });
}

/**
 * Returns why the server's certificate is rejected, or null. `trust` is null if only Node knows the
 * trusted CAs, and OpenSSL then validates the chain.
 */
export function serverProblem(
  socket: TLSSocket,
  presented: Presented,
  host: string,
  trust: Trust | null,
  nowMs: number,
): string | null {
  const [cert] = presented;
  const problem =
    trust === null
      ? openSslProblem(socket, cert, nowMs)
      : chainProblem(presented, { trust, role: 'server', nowMs });
  if (problem !== null) return problem;
  const mismatch = hostnameProblem(cert, host);
  return mismatch === null ? null : `tls: failed to verify certificate: ${mismatch}`;
}

function openSslProblem(socket: TLSSocket, cert: X509Certificate, nowMs: number): string | null {
  const verifyFailure = openSslVerifyError(socket);
  return verifyFailure && chainError(verifyFailure, cert, nowMs);
}

/**
 * Re-encodes the options `ca`, `cert`, `key` and `crl` with only their valid PEM blocks, so that
 * OpenSSL reads the same blocks as our own parser. A socket keeps its options until it closes, so
 * they must not lie in Node's Buffer pool.
 */
export function withNormalPem(options: ConnectionOptions): ConnectionOptions {
  const normal = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(normal);
    if (typeof value === 'string') return detached(normalizePem(value));
    if (!ArrayBuffer.isView(value)) return value;
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.byteLength);
    return detached(normalizePem(bytes));
  };
  const entries = (['ca', 'cert', 'key', 'crl'] as const)
    .filter((name) => options[name])
    .map((name) => [name, normal(options[name])]);
  return { ...options, ...Object.fromEntries(entries) };
}

function trustIn(ca: ConnectionOptions['ca']): Trust | null {
  if (!ca) return null;
  const blocks = [ca].flat().flatMap((each) => readPem(each).blocks);
  // Our parser does not read these PEM types, so leave the verification to OpenSSL.
  if (blocks.some(({ label }) => /^(TRUSTED|X509) CERTIFICATE$/.test(label))) return null;
  return new Trust(certificatesIn(blocks));
}
