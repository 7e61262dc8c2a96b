/** Loads sets of trusted CAs from a PEM bundle or from the system's trust store. */

import { X509Certificate } from 'node:crypto';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import tls from 'node:tls';
import { type PemBlock, readPem, writePem } from '../config/pem.ts';
import { loadCertificate, realTimeMs } from './certificate.ts';
import { DerError } from './der.ts';
import { type ParsedCertificate, parseCertificate } from './parsed-certificate.ts';

interface Parsed {
  readonly certificates: ParsedCertificate[];
  readonly malformed: { readonly pem: string; readonly error: string }[];
}

export class Trust {
  /** The certificates in PEM, without duplicates. */
  readonly pems: readonly string[];
  #parsed: Parsed | null = null;

  constructor(pems: readonly string[]) {
    this.pems = [...new Set(pems)];
  }

  /** The parsed certificates. Malformed ones are omitted, so they are never trust anchors. */
  get certificates(): readonly ParsedCertificate[] {
    return this.#parse().certificates;
  }

  get malformed(): Readonly<Parsed['malformed']> {
    return this.#parse().malformed;
  }

  #parse(): Parsed {
    if (this.#parsed !== null) return this.#parsed;
    const parsed: Parsed = { certificates: [], malformed: [] };
    for (const pem of this.pems) {
      try {
        const raw = readPem(pem).blocks[0]?.bytes ?? Buffer.alloc(0);
        parsed.certificates.push(parseCertificate(raw));
      } catch (error) {
        if (!(error instanceof DerError)) throw error;
        parsed.malformed.push({ pem, error: error.message });
      }
    }
    this.#parsed = parsed;
    return parsed;
  }

  /** Whether two CAs have the same subject and different keys, as they may during a rotation. */
  get hasDuplicateSubjects(): boolean {
    const keys = new Map(this.certificates.map(({ subject, publicKey }) => [subject, publicKey]));
    return this.certificates.some(({ subject, publicKey }) => keys.get(subject) !== publicKey);
  }

  /**
   * Returns the chain to send for `cert`. OpenSSL sends the whole file or, if the file has only a
   * leaf, adds CAs by subject name. That is ambiguous if several CAs share a subject, so this
   * method then selects the CAs that actually signed the chain.
   */
  toPresent(cert: string): string {
    const [leaf, ...rest] = certificatesIn(readPem(cert).blocks);
    const source = rest.length > 0 ? new Trust(rest) : this;
    if (leaf === undefined || !source.hasDuplicateSubjects) return cert;
    const cas = source.certificates
      .filter(({ keyProblem, notAfter }) => !keyProblem && notAfter > realTimeMs())
      .map(({ raw }) => loadCertificate(raw));
    const chain = new Set([new X509Certificate(leaf)]);
    for (const below of chain) {
      for (const ca of cas) {
        if (ca.subject === below.issuer && below.verify(ca.publicKey)) chain.add(ca);
      }
    }
    return [...chain].join('');
  }
}

/** Returns the certificates among `blocks`, in the PEM format of `tls.rootCertificates`. */
export function certificatesIn(blocks: readonly PemBlock[]): readonly string[] {
  return blocks
    .filter(({ label }) => label === 'CERTIFICATE')
    .map(({ label, bytes }) => writePem({ label, bytes }).trimEnd());
}

/** Go's search paths. It uses the first readable file, and all files in all the directories. */
const SYSTEM_FILES = [
  '/etc/ssl/certs/ca-certificates.crt',
  '/etc/pki/tls/certs/ca-bundle.crt',
  '/etc/ssl/ca-bundle.pem',
  '/etc/pki/tls/cacert.pem',
  '/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem',
  '/etc/ssl/cert.pem',
];
const SYSTEM_DIRECTORIES = ['/etc/ssl/certs', '/etc/pki/tls/certs'];

const system: { server?: Trust; client?: Trust } = {};

/** The system's CAs, used when no CA file is set. As in Go, they are read only once. */
export function systemTrust(role: 'server' | 'client'): Trust {
  system[role] ??= new Trust(systemCertificates(role));
  return system[role];
}

function systemCertificates(role: 'server' | 'client'): readonly string[] {
  const { SSL_CERT_FILE: file, SSL_CERT_DIR: directory, NODE_EXTRA_CA_CERTS: extra } = process.env;
  const bundle = (file ? [file] : SYSTEM_FILES).find(
    (path) => bundledCertificates(path).length > 0,
  );
  const directories = directory ? directory.split(delimiter) : SYSTEM_DIRECTORIES;
  const paths = new Set([...(bundle ? [bundle] : []), ...directories.flatMap(filesOf)]);
  const found = [...paths].flatMap(bundledCertificates);
  // A server uses these only to complete its own chain.
  if (role === 'server') return found;
  const hasNoStore = found.length === 0 && !file && !directory;
  return [
    ...(hasNoStore ? tls.rootCertificates : found),
    ...(file || directory ? [] : keychain()),
    ...(extra ? bundledCertificates(extra) : []),
  ];
}

/** Returns the CAs in the macOS or Windows certificate store. */
function keychain(): readonly string[] {
  if (process.platform !== 'darwin' && process.platform !== 'win32') return [];
  return tls.getCACertificates('system');
}

function filesOf(directory: string): readonly string[] {
  try {
    const paths = readdirSync(directory).map((name) => join(directory, name));
    return paths.filter((path) => statSync(path, { throwIfNoEntry: false })?.isFile());
  } catch {
    return [];
  }
}

/** A file's certificates. As in Go, unreadable files and blocks with headers are skipped. */
export function bundledCertificates(path: string): readonly string[] {
  try {
    return certificatesIn(readPem(readFileSync(path)).blocks.filter(({ headers }) => !headers));
  } catch {
    return [];
  }
}
