/** Translates OpenSSL's verification results and errors into Go's TLS error messages. */

import type { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';

interface CodedError {
  readonly code?: string | undefined;
  readonly message: string;
}

export const VERIFY_FAILED = 'tls: failed to verify certificate: x509: ';
export const UNKNOWN_AUTHORITY = 'certificate signed by unknown authority';
export const WRONG_ISSUER =
  `${VERIFY_FAILED}${UNKNOWN_AUTHORITY} (a CA with the issuer's subject has not signed it; ` +
  'if two CAs share a subject, trust both and present only the issuer)';
export const MALFORMED_EXTENSION =
  'tls: failed to parse certificate: OpenSSL finds a standard extension malformed';

/** Go's messages for OpenSSL's chain verification errors, by Node's error code. */
const CHAIN_ERRORS: Readonly<Record<string, string>> = {
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNKNOWN_AUTHORITY,
  UNABLE_TO_GET_ISSUER_CERT: UNKNOWN_AUTHORITY,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNKNOWN_AUTHORITY,
  SELF_SIGNED_CERT_IN_CHAIN: UNKNOWN_AUTHORITY,
  DEPTH_ZERO_SELF_SIGNED_CERT: UNKNOWN_AUTHORITY,
  CERT_SIGNATURE_FAILURE: UNKNOWN_AUTHORITY,
  CERT_UNTRUSTED: UNKNOWN_AUTHORITY,
  CERT_REJECTED: UNKNOWN_AUTHORITY,
  INVALID_PURPOSE: 'certificate specifies an incompatible key usage',
  INVALID_CA: UNKNOWN_AUTHORITY,
  PATH_LENGTH_EXCEEDED: 'too many intermediates for path length constraint',
};

/** Like `CHAIN_ERRORS`, but keyed by OpenSSL's message, for errors without a code in Node. */
const CHAIN_TEXTS: Readonly<Record<string, string>> = {
  'unhandled critical extension': 'unhandled critical extension',
  'key usage does not include certificate signing': UNKNOWN_AUTHORITY,
  'permitted subtree violation':
    'a root or intermediate certificate is not authorized to sign for this name',
  'excluded subtree violation':
    'a root or intermediate certificate is not authorized to sign for this name',
};

interface OpenSslVerifyError {
  readonly code: string;
  readonly message: string;
}

/** Returns Go's error message for a chain that OpenSSL rejected. */
export function chainError(
  verifyFailure: OpenSslVerifyError,
  cert: X509Certificate,
  nowMs: number,
): string {
  const { code, message } = verifyFailure;
  const validityError = timeProblem(nowMs, Date.parse(cert.validFrom), Date.parse(cert.validTo));
  if (validityError !== null) return VERIFY_FAILED + validityError;
  // OpenSSL takes a certificate with the same subject as its issuer for self-signed, without
  // checking the signature, and so never looks for its CA.
  if (code === 'DEPTH_ZERO_SELF_SIGNED_CERT' && !isSelfSigned(cert)) {
    const advice = 'it has the same subject as its issuer; reissue it with a different subject';
    return `${VERIFY_FAILED}${UNKNOWN_AUTHORITY} (${advice})`;
  }
  return (
    VERIFY_FAILED + (CHAIN_ERRORS[code] ?? CHAIN_TEXTS[message] ?? weakness(message) ?? message)
  );
}

/** Returns Go's error message if `nowMs` is outside the validity period, otherwise null. */
export function timeProblem(nowMs: number, notBefore: number, notAfter: number): string | null {
  if (nowMs >= notBefore && nowMs <= notAfter) return null;
  const when = nowMs < notBefore ? `before ${stamp(notBefore)}` : `after ${stamp(notAfter)}`;
  return `certificate has expired or is not yet valid: current time ${stamp(nowMs)} is ${when}`;
}

/**
 * If OpenSSL's error message is about a weak signature hash or a short key, returns an explanation
 * with the remedy. Otherwise returns null.
 */
export function weakness(message: string): string | null {
  if (/md too weak|digest algorithm too weak/.test(message)) {
    return 'a certificate is signed with SHA-1 or MD5; reissue it with SHA-256';
  }
  const whose = /\b(ee|ca) (?:certificate )?key too (?:small|weak)/i.exec(message)?.[1];
  if (whose === undefined) return null;
  const key = `the ${whose.toLowerCase() === 'ca' ? "CA's" : "certificate's"} key`;
  return `${key} is too short for OpenSSL; reissue it with P-256, or RSA of at least 2048 bits`;
}

function isSelfSigned(cert: X509Certificate): boolean {
  try {
    return cert.verify(cert.publicKey);
  } catch {
    // Node cannot load this kind of key.
    return false;
  }
}

function stamp(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+/, '');
}

/** Go's descriptions of TLS alerts from the peer, by OpenSSL's name. */
const ALERTS: Readonly<Record<string, string>> = {
  UNEXPECTED_MESSAGE: 'unexpected message',
  BAD_RECORD_MAC: 'bad record MAC',
  RECORD_OVERFLOW: 'record overflow',
  HANDSHAKE_FAILURE: 'handshake failure',
  BAD_CERTIFICATE: 'bad certificate',
  UNSUPPORTED_CERTIFICATE: 'unsupported certificate',
  CERTIFICATE_REVOKED: 'revoked certificate',
  CERTIFICATE_EXPIRED: 'expired certificate',
  CERTIFICATE_UNKNOWN: 'unknown certificate',
  ILLEGAL_PARAMETER: 'illegal parameter',
  UNKNOWN_CA: 'unknown certificate authority',
  ACCESS_DENIED: 'access denied',
  DECODE_ERROR: 'error decoding message',
  DECRYPT_ERROR: 'error decrypting message',
  PROTOCOL_VERSION: 'protocol version not supported',
  INSUFFICIENT_SECURITY: 'insufficient security level',
  INTERNAL_ERROR: 'internal error',
  USER_CANCELLED: 'user canceled',
  NO_RENEGOTIATION: 'no renegotiation',
  MISSING_EXTENSION: 'missing extension',
  UNSUPPORTED_EXTENSION: 'unsupported extension',
  UNRECOGNIZED_NAME: 'unrecognized name',
  CERTIFICATE_REQUIRED: 'certificate required',
  NO_APPLICATION_PROTOCOL: 'no application protocol',
};

const HANDSHAKE_ERRORS: Readonly<Record<string, string>> = {
  ERR_SSL_HTTP_REQUEST: 'tls: first record does not look like a TLS handshake',
  ERR_SSL_WRONG_VERSION_NUMBER: 'tls: first record does not look like a TLS handshake',
  ERR_SSL_PEER_DID_NOT_RETURN_A_CERTIFICATE: "tls: client didn't provide a certificate",
  ERR_SSL_UNSUPPORTED_PROTOCOL: 'tls: client offered only unsupported versions',
  ERR_SSL_NO_SHARED_CIPHER: 'tls: no cipher suite supported by both client and server',
  ERR_SSL_NO_APPLICATION_PROTOCOL: 'tls: client requested unsupported application protocols',
};

/** Returns the message for a connection error, in Go's wording where there is an equivalent. */
export function handshakeError({ code = '', message }: CodedError): string {
  const alert = /^ERR_SSL_(?:TLSV1|TLSV13|SSLV3|SSL\/TLS)_ALERT_(.+)$/.exec(code)?.[1];
  if (alert !== undefined) return `remote error: tls: ${ALERTS[alert] ?? alert.toLowerCase()}`;
  const isUnverified = /ASN1_item_verify|provider signature failure/.test(message);
  if (isUnverified && !message.includes('SSL routines')) return WRONG_ISSUER;
  if (message.includes('x509v3_cache_extensions')) return MALFORMED_EXTENSION;
  return HANDSHAKE_ERRORS[code] ?? weakness(message) ?? message;
}

/**
 * Node's internal TLS handle, which has OpenSSL's verification result. For accepted sockets, Node's
 * public API exposes that result only through a `tls.Server`.
 */
interface Handle {
  verifyError(): OpenSslVerifyError | null | undefined;
}

/** Returns OpenSSL's error for the peer's chain after the handshake, or `null` if it is valid. */
export function openSslVerifyError(socket: TLSSocket): OpenSslVerifyError | null {
  const { ssl } = socket as TLSSocket & { readonly ssl: Handle };
  return ssl.verifyError() ?? null;
}
