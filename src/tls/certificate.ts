/**
 * Checks the host names and addresses of a certificate after its chain is verified, with Go's error
 * messages. As in Go, the common name never counts as a host name.
 */

import { X509Certificate } from 'node:crypto';
import { isIP, isIPv6 } from 'node:net';
import { runInNewContext } from 'node:vm';
import { errorMessage } from '../base/errors.ts';
import { writePem } from '../config/pem.ts';
import { NameTag } from './alt-names.ts';
import { DerError } from './der.ts';
import { type ParsedCertificate, parseCertificate } from './parsed-certificate.ts';

let realNow: (() => number) | undefined;

/** Returns the real time, which OpenSSL uses for certificates, even if a test replaces `Date`. */
export function realTimeMs(): number {
  realNow ??= runInNewContext('Date.now') as () => number;
  return realNow();
}

/** Safety: converts DER to PEM first, or Node could load a PEM block embedded in an extension. */
export function loadCertificate(raw: Buffer): X509Certificate {
  return new X509Certificate(writePem({ label: 'CERTIFICATE', bytes: raw }));
}

interface CertificateNames {
  readonly ipAddresses: readonly string[];
  readonly dnsNames: readonly string[];
}

/**
 * Safety: reads the names with the parser that verified the chain, because OpenSSL may see
 * different names. An unparsable certificate yields no names, and also fails chain verification.
 */
function parsedNames({ raw }: X509Certificate): Pick<ParsedCertificate, 'altNames' | 'commonName'> {
  try {
    return parseCertificate(raw);
  } catch (error) {
    if (error instanceof DerError) return { altNames: [], commonName: '' };
    throw error;
  }
}

export function namesOf(cert: X509Certificate): CertificateNames {
  const ipAddresses: string[] = [];
  const dnsNames: string[] = [];
  for (const { tag, content } of parsedNames(cert).altNames) {
    if (tag === NameTag.DNS) dnsNames.push(content.toString('latin1'));
    if (tag === NameTag.IP) ipAddresses.push(addressText(content));
  }
  return { ipAddresses, dnsNames };
}

function addressText(bytes: Buffer): string {
  const hex = bytes.toString('hex');
  const isV4 = /^(0{20}ffff)?.{8}$/.test(hex);
  return isV4 ? bytes.subarray(-4).join('.') : canonicalAddress(hex.replace(/.{4}(?=.)/g, '$&:'));
}

export function commonNameOf(cert: X509Certificate): string {
  return parsedNames(cert).commonName;
}

/** Returns Go's error message if the certificate is not valid for `host`, otherwise `null`. */
export function hostnameProblem(cert: X509Certificate, host: string): string | null {
  const address = host.replace(/^\[(.*)\]$/, '$1');
  const { ipAddresses, dnsNames } = namesOf(cert);
  if (isIP(address) !== 0) {
    if (ipAddresses.includes(canonicalAddress(address))) return null;
    if (ipAddresses.length > 0) {
      return `x509: certificate is valid for ${ipAddresses.join(', ')}, not ${host}`;
    }
    return `x509: cannot validate certificate for ${host} because it doesn't contain any IP SANs`;
  }
  if (dnsNames.some((pattern) => matches(pattern, host))) return null;
  if (cert.subjectAltName === undefined && commonNameOf(cert) === host) {
    return 'x509: certificate relies on legacy Common Name field, use SANs instead';
  }
  if (dnsNames.length > 0) {
    return `x509: certificate is valid for ${dnsNames.join(', ')}, not ${host}`;
  }
  return `x509: certificate is not valid for any names, but wanted to match ${host}`;
}

/**
 * Go: a `*` stands for the first label and nothing else, and at least one label follows it. Names
 * that are not valid host names match only literally.
 */
function matches(pattern: string, host: string): boolean {
  const isValid = (name: string): boolean =>
    name.split('.').every((part) => /^\w[\w-]*$/.test(part));
  if (!isValid(host.replace(/\.$/, '')) || !isValid(pattern.replace(/^\*\./, ''))) {
    return !/^\.?$/.test(host) && pattern.toLowerCase() === host.toLowerCase();
  }
  const labels = host.toLowerCase().replace(/\.$/, '').split('.');
  const patterns = pattern.toLowerCase().split('.');
  if (labels.length !== patterns.length) return false;
  return patterns.every((part, i) => part === labels[i] || (i === 0 && part === '*'));
}

/** An address as Go prints it. */
function canonicalAddress(address: string): string {
  const plain = address.replace(/^::ffff:(?=\d+\.)/, '');
  return isIPv6(plain) && !plain.includes('%')
    ? new URL(`http://[${plain}]`).hostname.slice(1, -1)
    : plain;
}

// etcd's check that a peer's certificate matches the address it connects from. A certificate
// without IP or DNS names passes.

/** Reverse and forward DNS lookups. Both reject if there is no record. */
export interface Resolver {
  readonly names: (address: string) => Promise<readonly string[]>;
  readonly addresses: (name: string) => Promise<readonly string[]>;
}

/** Returns etcd's error message if the certificate does not match the address, otherwise `null`. */
export async function sourceProblem(
  cert: X509Certificate,
  remoteAddress: string,
  resolver: Resolver,
): Promise<string | null> {
  const { ipAddresses, dnsNames } = namesOf(cert);
  const address = canonicalAddress(remoteAddress);
  if (ipAddresses.length > 0) {
    const problem = hostnameProblem(cert, address);
    if (problem === null || dnsNames.length === 0) return problem;
  }
  if (dnsNames.length === 0) return null;
  const found = await namesMatch(address, dnsNames, resolver);
  if (found === true) return null;
  const quoted = dnsNames.map((name) => JSON.stringify(name)).join(' ');
  return `tls: ${JSON.stringify(address)} does not match any of DNSNames [${quoted}]${found}`;
}

/**
 * Resolves with true if a DNS name matches the address. Otherwise resolves with a suffix for the
 * error message: the last DNS error, or ''.
 */
function namesMatch(
  address: string,
  dnsNames: readonly string[],
  resolver: Resolver,
): Promise<true | string> {
  const wildcards = dnsNames.filter((name) => name.startsWith('*.')).map((name) => name.slice(1));
  const names = dnsNames.filter((name) => !name.startsWith('*.'));
  const isListed = (found: string): boolean => {
    const name = found.replace(/\.$/, '');
    return names.includes(name) || wildcards.some((end) => name.endsWith(end));
  };
  const isSource = (found: string): boolean => canonicalAddress(found) === address;
  // Look up all names in parallel: a shared certificate may name a dead member, whose lookup hangs.
  const checks = [
    resolver.names(address).then((found) => found.some(isListed)),
    ...names.map(async (name) => (await resolver.addresses(name)).some(isSource)),
  ];
  return new Promise((resolve) => {
    const watched = checks.map(async (check) => {
      if (await check) resolve(true);
    });
    void Promise.allSettled(watched).then((results) => {
      const failure = results.findLast((result) => result.status === 'rejected');
      resolve(failure === undefined ? '' : ` (${errorMessage(failure.reason)})`);
    });
  });
}
