/** The gRPC proxy's TLS settings, towards its clients and towards the cluster. */

import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { Boundary } from '../../base/boundary.ts';
import type { TlsOptions } from '../../client/runtime.ts';
import { configFromOptions } from '../../config/options.ts';
import { normalizePem } from '../../config/pem.ts';
import type { Log } from '../../log/log.ts';
import {
  type CertificateExpiry,
  observeCertificates,
} from '../../member/observation/certificates.ts';
import { openSecurity } from '../../member/security.ts';
import { commonNameOf } from '../../tls/certificate.ts';
import { unknownSuite } from '../../tls/cipher-suites.ts';
import { TlsError } from '../../tls/material.ts';
import type { ServerTls } from '../../tls/server-tls.ts';
import { contextOf } from '../commands/certificates.ts';
import { type Call, CommandError, Exit } from '../commands/command.ts';

/** Only the listener reloads its files. */
export function certificatesOf({ flag }: Call, log: Log): CertificateExpiry {
  const filesOf = (...names: string[]): string[] => names.map(flag).filter((path) => path !== '');
  return observeCertificates(
    log,
    filesOf('cert-file', 'trusted-ca-file'),
    filesOf('cert', 'cacert'),
  );
}

export function upstreamTls({ flag, isSet }: Call, log: Log): TlsOptions | undefined {
  const files = { cert: flag('cert'), key: flag('key'), cacert: flag('cacert') };
  const rejectUnauthorized = !isSet('insecure-skip-tls-verify');
  if (!rejectUnauthorized)
    log.warn("--insecure-skip-tls-verify: members' certificates are not verified");
  if (Object.values(files).every((path) => path === ''))
    return rejectUnauthorized ? undefined : { rejectUnauthorized };
  const secureContext = contextOf(files, log);
  // The proxy's client certificate must have no Common Name. Members would take it as a user name,
  // and give that user's permissions to every caller without a token.
  const name =
    files.cert && commonNameOf(new X509Certificate(normalizePem(readFileSync(files.cert))));
  if (name !== '')
    throw new CommandError(Exit.ERROR, `cert has non empty Common Name (${name}): ${files.cert}`);
  return { secureContext, rejectUnauthorized };
}

/**
 * Builds the TLS settings of the proxy's listener, or returns null if TLS is off. The flags mean
 * the same as the server's client TLS flags.
 */
export function listenerTls(
  { flag, isSet }: Call,
  address: string,
  log: Log,
  boundary: Boundary,
): ServerTls | null {
  const files = {
    certFile: flag('cert-file'),
    keyFile: flag('key-file'),
    trustedCaFile: flag('trusted-ca-file'),
  };
  const hasFiles = Object.values(files).some((path) => path !== '');
  const { config } = configFromOptions({
    ...files,
    autoTls: isSet('auto-tls') && !hasFiles,
    clientCrlFile: flag('client-crl-file'),
    cipherSuites: flag('listen-cipher-suites')
      .split(',')
      .filter((name) => name !== ''),
    tlsMinVersion: flag('tls-min-version'),
    tlsMaxVersion: flag('tls-max-version'),
    selfSignedCertValidity: Number(flag('self-signed-cert-validity')),
    dataDir: flag('data-dir'),
  });
  const unknown = unknownSuite(config.cipherSuites);
  if (unknown !== null) throw new TlsError(`unexpected TLS cipher suite "${unknown}"`);
  if (!hasFiles && !config.autoTls) return null;
  const settings = { ...config, listenClientUrls: [`https://${address}`] };
  return openSecurity(settings, { log, boundary, inMemory: false }).forClients();
}
