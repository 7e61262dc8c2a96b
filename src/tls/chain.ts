/**
 * Verifies that the certificates presented by a peer form a chain to a trusted CA.
 *
 * Safety: this is the only verifier. It uses OpenSSL to check signatures, but not to validate the
 * chain. test/compat/chains.slow.test.ts compares its rules with Go's.
 */

import type { X509Certificate } from 'node:crypto';
import { loadCertificate } from './certificate.ts';
import { DerError } from './der.ts';
import { oid } from './der-cursor.ts';
import { timeProblem, UNKNOWN_AUTHORITY, VERIFY_FAILED } from './go-errors.ts';
import { permitsNames } from './name-constraints.ts';
import { type ParsedCertificate, parseCertificate } from './parsed-certificate.ts';
import { hasValidPolicies } from './policies.ts';
import type { Presented } from './presented.ts';
import type { Trust } from './trust.ts';

interface VerifyOptions {
  readonly trust: Trust;
  /** The peer's role, which determines the required extended key usage. */
  readonly role: 'server' | 'client';
  readonly nowMs: number;
}

/** A certificate path, from the leaf towards a trusted certificate. */
type Path = readonly ParsedCertificate[];

/** Go's limit on the number of candidate issuers tried for one peer. */
const CANDIDATES_MAX = 100;
/**
 * The most candidate issuers tried among the certificates that the peer sent. It is stricter than
 * Go's limit, because the peer can choose keys that each take milliseconds to check.
 */
const PRESENTED_CANDIDATES_MAX = 16;
const USAGES = { server: oid('1.3.6.1.5.5.7.3.1'), client: oid('1.3.6.1.5.5.7.3.2') };
const ANY_USAGE = oid('2.5.29.37.0');
/** Go's limit on the size of a presented RSA key. */
const RSA_BITS_MAX = 8192;

/** Returns Go's error message if the chain is rejected, or null if it is valid. */
export function chainProblem(presented: Presented, options: VerifyOptions): string | null {
  let search: PathSearch;
  try {
    search = new PathSearch(presented, options);
  } catch (error) {
    if (!(error instanceof DerError)) throw error;
    return `tls: failed to parse ${options.role} certificate: x509: ${error.message}`;
  }
  return search.findsPath() ? null : VERIFY_FAILED + search.problem;
}

class PathSearch {
  readonly #options: VerifyOptions;
  readonly #leaf: ParsedCertificate;
  /** The certificates that the peer presented, without duplicates. */
  readonly #presented = new Map<ParsedCertificate, X509Certificate>();
  #candidates = 0;
  #presentedCandidates = 0;
  #problem: string | null = null;
  /**
   * The first error on a path that reached a trusted CA. It is reported in preference to errors on
   * paths that reached none.
   */
  #pathProblem: string | null = null;

  /**
   * Parses all presented certificates. Throws `DerError` if Go could not parse one of them, even
   * one that the chain does not need.
   */
  constructor(presented: Presented, options: VerifyOptions) {
    const [leaf] = presented;
    this.#options = options;
    this.#leaf = parseCertificate(leaf.raw);
    const unique = new Map(presented.map((cert) => [cert.fingerprint256, cert]));
    for (const [fingerprint, cert] of unique) {
      const parsed = fingerprint === leaf.fingerprint256 ? this.#leaf : parseCertificate(cert.raw);
      if ((parsed.rsaBits ?? 0) > RSA_BITS_MAX) {
        throw new DerError(`RSA key larger than ${RSA_BITS_MAX} bits`);
      }
      this.#presented.set(parsed, cert);
    }
  }

  /** The error to report if no valid path was found. */
  get problem(): string {
    if (this.#candidates > CANDIDATES_MAX || this.#presentedCandidates > PRESENTED_CANDIDATES_MAX) {
      return 'signature check attempts limit reached while verifying certificate chain';
    }
    const [ignored] = this.#options.trust.malformed;
    const unknown = ignored ? because(`malformed trusted CA: ${ignored.error}`) : UNKNOWN_AUTHORITY;
    return this.#pathProblem ?? this.#problem ?? unknown;
  }

  findsPath(): boolean {
    const leaf = this.#leaf;
    if (!this.#passes(leaf.keyProblem ?? this.#validityProblem(leaf))) return false;
    const isTrusted = this.#options.trust.certificates.some(({ raw }) => raw.equals(leaf.raw));
    return isTrusted ? this.#isValid([leaf]) : this.#completes([leaf], leaf);
  }

  #completes(path: Path, top: ParsedCertificate): boolean {
    const isIssuer = (ca: ParsedCertificate, isTrusted: boolean): boolean =>
      ca.subject === top.issuer &&
      ++this.#candidates <= CANDIDATES_MAX &&
      // Avoid cycles, including those through cross-signed CAs.
      !path.some((each) => isSameEntity(each, ca)) &&
      (isTrusted || ++this.#presentedCandidates <= PRESENTED_CANDIDATES_MAX) &&
      this.#hasSigned(ca, top) &&
      this.#passes(this.#issuerProblem(ca, path, isTrusted));
    const trusted = this.#options.trust.certificates;
    const presented = [...this.#presented.keys()];
    return (
      trusted.some((ca) => isIssuer(ca, true) && this.#isValid([...path, ca])) ||
      presented.some((ca) => isIssuer(ca, false) && this.#completes([...path, ca], ca))
    );
  }

  #isValid(path: Path): boolean {
    const problem = pathProblem(path, this.#options.role);
    this.#pathProblem ??= problem;
    return problem === null;
  }

  #hasSigned(ca: ParsedCertificate, cert: ParsedCertificate): boolean {
    const problem = ca.keyProblem ?? cert.signatureProblem;
    if (problem !== null) return this.#passes(because(`cannot verify signature: ${problem}`));
    try {
      return x509Of(cert, this.#presented).verify(x509Of(ca, this.#presented).publicKey);
    } catch {
      // OpenSSL cannot load the key.
      return false;
    }
  }

  #issuerProblem(ca: ParsedCertificate, below: Path, isTrusted: boolean): string | null {
    // A certificate before version 3 has no CA flag, so it may sign only if it is trusted.
    if (!(ca.isCa || (isTrusted && !ca.isVersion3)) || !ca.maySign) {
      return because('invalid signature: parent certificate cannot sign this kind of certificate');
    }
    const isTooDeep = below.length - 1 > ca.pathLengthMax;
    return isTooDeep
      ? 'too many intermediates for path length constraint'
      : this.#validityProblem(ca);
  }

  #validityProblem(cert: ParsedCertificate): string | null {
    if (cert.hasUnhandledCritical) return 'unhandled critical extension';
    return timeProblem(this.#options.nowMs, cert.notBefore, cert.notAfter);
  }

  #passes(problem: string | null): boolean {
    this.#problem ??= problem;
    return problem === null;
  }
}

/** Caches OpenSSL's parsed certificates, since parsing takes longer than verifying a signature. */
const loaded = new WeakMap<ParsedCertificate, X509Certificate>();

function x509Of(
  cert: ParsedCertificate,
  presented: ReadonlyMap<ParsedCertificate, X509Certificate>,
): X509Certificate {
  const x509 = presented.get(cert) ?? loaded.get(cert) ?? loadCertificate(cert.raw);
  loaded.set(cert, x509);
  return x509;
}

function because(reason: string): string {
  return `${UNKNOWN_AUTHORITY} (possibly because of "x509: ${reason}")`;
}

function pathProblem(path: Path, role: VerifyOptions['role']): string | null {
  const allowsRole = ({ usages }: ParsedCertificate): boolean =>
    usages.length === 0 || usages.includes(USAGES[role]) || usages.includes(ANY_USAGE);
  if (!path.every(allowsRole)) return 'certificate specifies an incompatible key usage';
  if (!path.every((ca, i) => path.slice(0, i).every((below) => permitsNames(ca, below)))) {
    return 'a root or intermediate certificate is not authorized to sign for this name';
  }
  return hasValidPolicies(path.slice(0, -1)) ? null : 'no valid chains built: invalid policies';
}

function isSameEntity(one: ParsedCertificate, other: ParsedCertificate): boolean {
  if (one.subject !== other.subject || one.publicKey !== other.publicKey) return false;
  const names = ({ altNames }: ParsedCertificate) =>
    Buffer.concat(altNames.map((it) => it.encoded));
  return names(one).equals(names(other));
}
