/**
 * Loads certificates, keys and CAs for OpenSSL, and reloads them when a file changes.
 *
 * As in etcd, every handshake uses the current certificate and key, and fails if they are
 * unreadable. Unlike etcd, we also reload the CA file. If it is unreadable, the previous CAs stay
 * in use.
 */

import { constants, createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { createSecureContext, type SecureContext, type SecureContextOptions } from 'node:tls';
import { errorCode, errorMessage } from '../base/errors.ts';
import { type PemBlock, readPem, whyUnread } from '../config/pem.ts';
import { readFileError } from '../go-forms/errno.ts';
import type { Log } from '../log/log.ts';
import { loadCertificate } from './certificate.ts';
import { openSslCiphers } from './cipher-suites.ts';
import { readItem, sequenceOf, Tag } from './der.ts';
import { weakness } from './go-errors.ts';
import { hasCertificate, type TlsInfo } from './tls-info.ts';
import { certificatesIn, systemTrust, Trust } from './trust.ts';

/** A certificate, key or TLS setting is invalid. The message matches etcd's. */
export class TlsError extends Error {
  override readonly name = 'TlsError';
}

/** Thrown if OpenSSL rejects a certificate or key. Go has no such error, so the text is our own. */
export class RejectedFileError extends TlsError {}

/** A cached value computed from files. It is recomputed when any of the files changes. */
export class FileBacked<T> {
  readonly #paths: readonly string[];
  readonly #make: (contents: readonly Buffer[]) => T;
  #cached: { readonly signature: string; readonly value: T } | null = null;

  constructor(paths: readonly string[], make: (contents: readonly Buffer[]) => T) {
    this.#paths = paths;
    this.#make = make;
  }

  /** Returns the current value. Throws errors from `make`, or `TlsError` for an unreadable file. */
  get(): T {
    const signature = this.#paths.map(signatureOf).join();
    if (this.#cached?.signature !== signature) {
      this.#cached = { signature, value: this.#make(this.#paths.map(readFile)) };
    }
    return this.#cached.value;
  }
}

function signatureOf(path: string): string {
  try {
    const { mtimeMs, ctimeMs, size, ino } = statSync(path);
    return `${mtimeMs} ${ctimeMs} ${size} ${ino}`;
  } catch {
    // The read that follows reports the error.
    return 'gone';
  }
}

function readFile(path: string): Buffer {
  try {
    return readFileSync(path);
  } catch (error) {
    throw new TlsError(readFileError(path, error), { cause: error });
  }
}

interface KeyPair {
  readonly cert: Buffer | string;
  readonly key: Buffer | string;
}

type Role = 'server' | 'client';
type MaterialLog = Pick<Log, 'info' | 'warn'>;

interface CachedContext {
  readonly pair: KeyPair | null;
  readonly authorities: Trust | null;
  readonly context: SecureContext;
}

const trusts = new WeakMap<SecureContext, Trust>();

/** Returns the CAs that `context` trusts, or null if no `Material` created the context. */
export function trustOf(context: SecureContext): Trust | null {
  return trusts.get(context) ?? null;
}

/** The files of one TLS configuration, and the `SecureContext` built from them. */
export class Material {
  readonly #info: TlsInfo;
  readonly #role: Role;
  readonly #log: MaterialLog;
  readonly #files: readonly [string, string];
  readonly #pair: FileBacked<KeyPair> | null;
  readonly #caFile: FileBacked<Trust> | null;
  /** The last CAs that were loaded successfully. */
  #trusted: Trust | null;
  #reloadError = '';
  #cached: CachedContext | null = null;

  /** `role` selects the server or client certificate. Throws `TlsError` for invalid files. */
  constructor(info: TlsInfo, role: Role, log: MaterialLog) {
    this.#info = info;
    this.#role = role;
    this.#log = log;
    this.#files =
      role === 'client' && info.clientCertFile !== ''
        ? [info.clientCertFile, info.clientKeyFile]
        : [info.certFile, info.keyFile];
    this.#pair =
      this.#files[0] === ''
        ? null
        : new FileBacked(this.#files, (read) => keyPair(this.#files, read, log));
    this.#caFile =
      info.trustedCaFile === ''
        ? null
        : new FileBacked([info.trustedCaFile], (read) =>
            authorities(info.trustedCaFile, read, log),
          );
    // As in etcd, a failure at startup is not logged here. The caller reports it.
    this.#pair?.get();
    this.#trusted = this.#caFile?.get() ?? null;
    // Without a certificate, defer the context: it may go unused, and system CAs load slowly.
    if (hasCertificate(info)) this.context();
  }

  /** Returns the current context. Throws `TlsError` if the certificate or key is invalid. */
  context(): SecureContext {
    const pair = this.#readPair();
    this.#reloadTrusted();
    const trusted = this.#trusted;
    if (this.#cached?.pair === pair && this.#cached.authorities === trusted)
      return this.#cached.context;
    const trust =
      trusted ?? (this.#needsSystemTrust(pair) ? systemTrust(this.#role) : new Trust([]));
    const context = makeContext(this.#info, this.#role, pair, trust);
    trusts.set(context, trust);
    this.#cached = { pair, authorities: trusted, context };
    return context;
  }

  /**
   * Whether to load the system's CAs, which is slow. A server that does not verify clients needs
   * them only to send its certificate's issuers, if its certificate file has none.
   */
  #needsSystemTrust(pair: KeyPair | null): boolean {
    if (this.#role === 'client') return true;
    const { blocks } = readPem(pair?.cert ?? '');
    const [leaf, ...rest] = new Trust(certificatesIn(blocks)).certificates;
    return rest.length === 0 && leaf?.subject !== leaf?.issuer;
  }

  #readPair(): KeyPair | null {
    if (this.#pair === null) return this.#info.inMemory;
    try {
      return this.#pair.get();
    } catch (error) {
      if (!(error instanceof TlsError)) throw error;
      const isGone = errorCode(error.cause) === 'ENOENT';
      const whose = this.#role === 'server' ? 'peer' : 'client';
      const what = isGone ? `find ${whose} cert files` : `create ${whose} certificate`;
      const [certFile, keyFile] = this.#files;
      this.#log.warn(`failed to ${what}`, {
        'cert-file': certFile,
        'key-file': keyFile,
        error: error.message,
      });
      throw error;
    }
  }

  #reloadTrusted(): void {
    if (this.#caFile === null) return;
    const file = { 'ca-file': this.#info.trustedCaFile };
    try {
      const found = this.#caFile.get();
      if (found !== this.#trusted) this.#log.info('reloaded trusted CA file', file);
      this.#trusted = found;
      this.#reloadError = '';
    } catch (error) {
      if (!(error instanceof TlsError)) throw error;
      // Log each error once, not on every connection.
      if (error.message === this.#reloadError) return;
      this.#reloadError = error.message;
      this.#log.warn('failed to reload trusted CA file; keeping the previous CAs', {
        ...file,
        error: error.message,
      });
    }
  }
}

function keyPair(
  [certFile, keyFile]: readonly [string, string],
  [cert, key]: readonly Buffer[],
  log: MaterialLog,
): KeyPair {
  const { blocks: certBlocks, damaged } = readPem(cert ?? '');
  const keyBlocks = readPem(key ?? '').blocks;
  if (certBlocks.length === 0) {
    throw noPemData('certificate', certFile, cert);
  }
  if (keyBlocks.length === 0) {
    throw noPemData('key', keyFile, key);
  }
  // Select the PEM blocks by Go's rules. OpenSSL would accept other labels, and use a later key.
  const chain = certificatesIn(certBlocks);
  const certPem = chain.map((pem) => `${pem}\n`).join('');
  const certProblem = chainFileProblem(certPem, certBlocks);
  if (certProblem !== null) {
    const reason = weakness(certProblem) ?? `${certProblem}; ${CHAIN_CURE}`;
    throw new RejectedFileError(`cannot use the certificate file ${certFile}: ${reason}`);
  }
  const privateKey = privateKeyIn(keyBlocks);
  if (typeof privateKey === 'string') {
    throw new RejectedFileError(`cannot use the key file ${keyFile}: ${privateKey}`);
  }
  const keyPem = privateKey.export({ type: 'pkcs8', format: 'pem' });
  const keyProblem = openSslProblem({ key: keyPem });
  if (keyProblem !== null) {
    throw new RejectedFileError(`cannot use the key file ${keyFile}: ${keyProblem}; ${KEY_KINDS}`);
  }
  // OpenSSL would accept a key of a different type than the certificate, and fail every handshake.
  if (!new X509Certificate(certPem).checkPrivateKey(privateKey)) {
    const cause =
      damaged.length > 0 ? whyUnread(cert ?? '') : `${keyFile} is for another certificate`;
    throw new TlsError(`tls: private key does not match public key: ${certFile}: ${cause}`);
  }
  // As in etcd, a malformed or weakly signed certificate still loads. Warn, because peers will not
  // say why they reject it.
  const { certificates, malformed } = new Trust(chain);
  const errors = [
    ...malformed.map(({ error }) => error),
    ...certificates.map((each) => (each.subject === each.issuer ? null : each.signatureProblem)),
  ];
  for (const error of errors.filter((each) => each !== null)) {
    log.warn('etcd and its clients may reject this certificate', { 'cert-file': certFile, error });
  }
  return { cert: certPem, key: keyPem };
}

function noPemData(what: string, path: string, content: Buffer | string = ''): TlsError {
  const problem = `tls: failed to find any PEM data in ${what} input`;
  return new TlsError(`${problem}: ${path}: ${whyUnread(content)}`);
}

function chainFileProblem(chain: string, blocks: readonly PemBlock[]): string | null {
  const leaf = blocks.find(({ label }) => label === 'CERTIFICATE');
  if (leaf === undefined) return lacks('CERTIFICATE', blocks);
  const problem = openSslProblem({ cert: chain });
  if (problem !== null) return problem;
  const isExact = new X509Certificate(chain).raw.length === leaf.bytes.length;
  return isExact ? null : 'the first certificate is followed by other data in its block';
}

const CHAIN_CURE = 'it must be a PEM certificate chain, as `openssl x509` writes it';
const KEY_KINDS =
  'it must be an RSA, ECDSA or Ed25519 private key in PEM, as `openssl pkey` writes it';

/** Returns the first private key or an error message. As in Go, every format is tried. */
function privateKeyIn(blocks: readonly PemBlock[]): KeyObject | string {
  const block = blocks.find(({ label }) => /(^| )PRIVATE KEY$/.test(label));
  if (block === undefined) return `${lacks('PRIVATE KEY', blocks)}; ${KEY_KINDS}`;
  for (const type of ['pkcs8', 'pkcs1', 'sec1'] as const) {
    try {
      const key = createPrivateKey({ key: block.bytes, format: 'der', type });
      return isPaddedPkcs1(block.bytes) ? 'the key is followed by other data in its block' : key;
    } catch {
      // The key is not in this format, so try the next one.
    }
  }
  return [block.label, ...(block.headers ?? [])].some((text) => text.includes('ENCRYPTED'))
    ? 'it is encrypted; decrypt it with `openssl pkey`'
    : `its first key cannot be parsed; ${KEY_KINDS}`;
}

/**
 * Whether `der` is a PKCS #1 key with trailing data, which Go allows only in the other formats.
 * Only PKCS #1 has an integer after its version.
 */
function isPaddedPkcs1(der: Buffer): boolean {
  const key = readItem(der, 0);
  return key.encoded.length < der.length && sequenceOf(key)[1]?.tag === Tag.INTEGER;
}

function lacks(label: string, [first]: readonly PemBlock[]): string {
  return `it has no block of the type ${label}, but one of the type ${first?.label}`;
}

/** Returns the reason why OpenSSL rejects these options, or null if it accepts them. */
export function openSslProblem(options: SecureContextOptions): string | null {
  try {
    createSecureContext(options);
    return null;
  } catch (error) {
    return errorMessage(error);
  }
}

/**
 * Loads a CA file, skipping PEM blocks that are not certificates. As in etcd, a file without CAs
 * trusts no certificate.
 */
function authorities(path: string, [file]: readonly Buffer[], log: MaterialLog): Trust {
  const { blocks, damaged } = readPem(file ?? '');
  const pems = certificatesIn(blocks);
  const trust = new Trust(pems);
  for (const pem of trust.pems) {
    try {
      new X509Certificate(pem);
    } catch (error) {
      throw new TlsError('x509: malformed certificate', { cause: error });
    }
  }
  // An unusable CA causes only a warning, because the file's other CAs still work.
  const warn = (
    subject: string | undefined,
    error: string,
    message = 'unusable CA in trusted CA file',
  ): void => log.warn(message, { 'ca-file': path, subject: subject ?? '', error });
  for (const {
    raw,
    keyProblem,
    rsaBits,
    hasUnhandledCritical,
    signatureProblem,
  } of trust.certificates) {
    const error = hasUnhandledCritical ? 'unhandled critical extension' : keyProblem;
    if (error === null && signatureProblem === null && (rsaBits ?? 2048) >= 2048) continue;
    const ca = loadCertificate(raw);
    // A weak CA can still verify peers, but OpenSSL refuses to send it as part of our own chain.
    const weak = weakness(openSslProblem({ cert: ca.toString() }) ?? '');
    if (error !== null) warn(ca.subject, error);
    else if (weak !== null) warn(ca.subject, weak, 'weak CA in trusted CA file');
  }
  for (const { pem, error } of trust.malformed) warn(new X509Certificate(pem).subject, error);
  const labels = [...blocks.map(({ label }) => label), ...damaged];
  const begun = labels.filter((label) => /(CERTIFICATE|PKCS7)$/.test(label)).length;
  if (pems.length < Math.max(1, begun)) {
    const isUnread = blocks.length === 0 || damaged.length > 0;
    warn('', isUnread ? whyUnread(file ?? '') : 'each CA must be a block of the type CERTIFICATE');
  }
  return trust;
}

function makeContext(info: TlsInfo, role: Role, pair: KeyPair | null, trust: Trust): SecureContext {
  const min = info.minVersion === 'TLS1.3' ? 'TLSv1.3' : 'TLSv1.2';
  return createSecureContext({
    ...(pair && { cert: trust.toPresent(pair.cert.toString()), key: pair.key }),
    // If two CAs share a subject, OpenSSL may pick the wrong one and fail a valid client. A server
    // then gives OpenSSL no CAs, which is safe because server-tls.ts verifies clients itself.
    ca: role === 'server' && trust.hasDuplicateSubjects ? [] : [...trust.pems],
    ciphers: openSslCiphers(info.cipherSuites),
    minVersion: min,
    maxVersion: info.maxVersion === 'TLS1.2' ? 'TLSv1.2' : 'TLSv1.3',
    // As in Go, any trusted certificate is a trust anchor, even if it is not self-signed.
    allowPartialTrustChain: true,
    // Disable session resumption, so that every connection is verified against the current files.
    secureOptions:
      constants.SSL_OP_NO_TICKET |
      constants.SSL_OP_NO_RENEGOTIATION |
      constants.SSL_OP_CIPHER_SERVER_PREFERENCE,
  });
}
