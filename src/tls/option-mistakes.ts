/** Diagnoses mistakes in the `ca`, `cert` and `key` options that a caller passed to `connect`. */

import { createPrivateKey, X509Certificate } from 'node:crypto';
import type { ConnectionOptions } from 'node:tls';
import { readPem } from '../config/pem.ts';
import { withNormalPem } from './dial.ts';
import { weakness } from './go-errors.ts';
import { openSslProblem } from './material.ts';

export interface Mistake {
  /** The error message. Safety: it never quotes an option, which may hold a private key. */
  readonly text: string;
  /**
   * Whether the mistake makes every connection fail. If false, it only matters to servers that ask
   * for a client certificate.
   */
  readonly isFatal: boolean;
}

/**
 * Returns the first mistake in the options, or null. A mistake is fatal only if it prevents
 * connecting to any server.
 */
export function mistakeIn(given: ConnectionOptions): Mistake | null {
  // With a `secureContext`, Node ignores `ca`, `cert` and `key`.
  if (given.secureContext) return null;
  const options = withNormalPem(given);
  const fatal = loadProblem(options) ?? trustProblem(options);
  if (fatal !== null) return { text: fatal, isFatal: true };
  const text = pairProblem(options);
  return text === null ? null : { text, isFatal: false };
}

const MISMATCH = 'tls.key is not the private key of the first certificate in tls.cert';
const CERTIFICATE = /CERTIFICATE$/;
const PRIVATE_KEY = /PRIVATE KEY$/;

function loadProblem(options: ConnectionOptions): string | null {
  const { ca, cert, key, passphrase } = options;
  const problem = ca || cert || key ? openSslProblem(options) : null;
  if (problem === null) return null;
  if (holds(cert, PRIVATE_KEY) && !holds(cert, CERTIFICATE) && holds(key, CERTIFICATE)) {
    return 'tls.cert and tls.key are swapped';
  }
  const certProblem = openSslProblem({ cert });
  if (certProblem !== null) {
    if (!holds(cert, CERTIFICATE)) return lacks('cert', cert, 'certificate');
    return `tls.cert cannot be used: ${weakness(certProblem) ?? certProblem}`;
  }
  const keyProblem = openSslProblem({ key, passphrase });
  if (keyProblem !== null) {
    if (Buffer.isBuffer(key) && key.includes('ENCRYPTED')) {
      return 'tls.key is encrypted: decrypt it with `openssl pkey`';
    }
    if (!holds(key, PRIVATE_KEY)) return lacks('key', key, 'private key');
    return `tls.key cannot be used: ${keyProblem}`;
  }
  if (openSslProblem({ cert, key, passphrase }) !== null) return MISMATCH;
  if (openSslProblem({ ca }) !== null) return lacks('ca', ca, 'certificate');
  return `the tls option cannot be used: ${problem}`;
}

function trustProblem({ ca, rejectUnauthorized }: ConnectionOptions): string | null {
  if (!ca || rejectUnauthorized === false || holds(ca, CERTIFICATE)) return null;
  return lacks('ca', ca, 'certificate');
}

/**
 * Reports a `cert` without a `key`, the reverse, or a mismatch. OpenSSL would accept an incomplete
 * pair or a key of another type, and then present no certificate.
 */
function pairProblem({ cert, key, passphrase }: ConnectionOptions): string | null {
  if (cert && !key) return 'tls.cert is set without tls.key';
  if (key && !cert) return 'tls.key is set without tls.cert';
  if (!Buffer.isBuffer(cert) || !Buffer.isBuffer(key)) return null;
  const privateKey = createPrivateKey({ key, ...(passphrase ? { passphrase } : {}) });
  return new X509Certificate(cert).checkPrivateKey(privateKey) ? null : MISMATCH;
}

function labelsIn(value: unknown): readonly string[] {
  const blocks = [value].flat().flatMap((pem) => (Buffer.isBuffer(pem) ? readPem(pem).blocks : []));
  return blocks.map(({ label }) => label);
}

function holds(value: unknown, label: RegExp): boolean {
  return labelsIn(value).some((each) => label.test(each));
}

function lacks(option: string, value: unknown, what: string): string {
  const [other] = labelsIn(value);
  return other === undefined
    ? `tls.${option} holds no ${what} in PEM: pass the contents of a PEM file, not its path, without indentation or a BOM`
    : `tls.${option} holds no ${what}, but a PEM block of the type ${other}`;
}
