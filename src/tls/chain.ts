/**
 * Whether the certificates that a peer presents lead to a trusted CA.
 *
 * Safety: Go's rules, which are applied here, must always accept the chain. OpenSSL must accept it
 * too, except where subjects are ambiguous: it picks an issuer by subject and tries no other.
 */

import type { X509Certificate } from 'node:crypto';
import {
  type ChainVerdict,
  chainError,
  timeProblem,
  UNKNOWN_AUTHORITY,
  VERIFY_FAILED,
  WRONG_ISSUER,
} from './go-errors.ts';
import { permitsNames } from './name-constraints.ts';
import { oid, type ParsedCertificate, parseCertificate } from './parsed-certificate.ts';
import type { Presented } from './presented.ts';
import type { Trust } from './trust.ts';
import { DerError, loadCertificate } from './x509.ts';

export interface ChainTerms {
  readonly trust: Trust;
  /** What the peer is. */
  readonly role: 'server' | 'client';
  readonly nowMs: number;
  /** OpenSSL's; null if it accepts. */
  readonly verdict: ChainVerdict | null;
}

/** From the leaf to a trusted certificate. */
type Path = readonly ParsedCertificate[];

/** Limit: Go's, on the issuers that are tried for one peer. */
const CANDIDATES_MAX = 100;
/** Limit: of these, the presented ones. Anyone can send keys that take milliseconds each. */
const PRESENTED_CANDIDATES_MAX = 16;
const USAGES = { server: oid('1.3.6.1.5.5.7.3.1'), client: oid('1.3.6.1.5.5.7.3.2') };
const ANY_USAGE = oid('2.5.29.37.0');
const ANY_POLICY = oid('2.5.29.32.0');

/** Why the peer is refused, in Go's words; null if it is accepted. */
export function chainProblem(presented: Presented, terms: ChainTerms): string | null {
  let search: PathSearch;
  try {
    search = new PathSearch(presented, terms);
  } catch (error) {
    if (!(error instanceof DerError)) throw error;
    return `tls: failed to parse ${terms.role} certificate: x509: ${error.message}`;
  }
  const paths = search.paths();
  if (paths.length === 0) return VERIFY_FAILED + search.problem;
  const { verdict, trust, role, nowMs } = terms;
  if (verdict === null) return null;
  if (role === 'client') {
    // After a wrong signature, Node fails the handshake unless its remainder has already arrived.
    // Always refusing is better than that, and a server with namesakes gives OpenSSL no CA to try.
    if (verdict.code === 'CERT_SIGNATURE_FAILURE') return WRONG_ISSUER;
    if (trust.hasNamesakes) return null;
  }
  return paths.some((path) => isAmbiguous(path, trust))
    ? null
    : chainError(verdict, presented[0], nowMs);
}

/** Whether a CA has the subject of the certificate that it signed, or of another trusted one. */
function isAmbiguous(path: Path, trust: Trust): boolean {
  return path.slice(1).some(({ subject, raw }, below) => {
    if (subject === path[below]?.subject) return true;
    return trust.certificates.some((other) => other.subject === subject && !other.raw.equals(raw));
  });
}

class PathSearch {
  readonly #terms: ChainTerms;
  readonly #leaf: ParsedCertificate;
  /** The presented certificates, each once. */
  readonly #presented = new Map<ParsedCertificate, X509Certificate>();
  #candidates = 0;
  #presentedCandidates = 0;
  #problem: string | null = null;

  /** Throws `DerError` if Go cannot parse one of the presented certificates, needed or not. */
  constructor(presented: Presented, terms: ChainTerms) {
    const [leaf] = presented;
    this.#terms = terms;
    this.#leaf = parseCertificate(leaf.raw);
    const unique = new Map(presented.map((cert) => [cert.fingerprint256, cert]));
    for (const [fingerprint, cert] of unique) {
      const parsed = fingerprint === leaf.fingerprint256 ? this.#leaf : parseCertificate(cert.raw);
      if (parsed.flaw !== null) throw new DerError(parsed.flaw);
      this.#presented.set(parsed, cert);
    }
  }

  /** Why there is no path: the first thing that was wrong with one. */
  get problem(): string {
    if (this.#candidates > CANDIDATES_MAX || this.#presentedCandidates > PRESENTED_CANDIDATES_MAX) {
      return 'signature check attempts limit reached while verifying certificate chain';
    }
    return this.#problem ?? UNKNOWN_AUTHORITY;
  }

  /** Every valid path. */
  paths(): readonly Path[] {
    const leaf = this.#leaf;
    if (!this.#passes(leaf.keyProblem ?? this.#validityProblem(leaf))) return [];
    const isTrusted = this.#terms.trust.certificates.some(({ raw }) => raw.equals(leaf.raw));
    const found = isTrusted ? [[leaf]] : this.#extend([leaf], leaf);
    if (this.#presentedCandidates > PRESENTED_CANDIDATES_MAX) return [];
    if (found.length > 0) this.#problem = null;
    return found.filter((path) => this.#passes(pathProblem(path, this.#terms.role)));
  }

  #extend(path: Path, top: ParsedCertificate): readonly Path[] {
    const issuersAmong = (certificates: Iterable<ParsedCertificate>, isTrusted: boolean) =>
      [...certificates].filter(
        (ca) =>
          ca.subject === top.issuer &&
          (isTrusted || ++this.#presentedCandidates <= PRESENTED_CANDIDATES_MAX) &&
          ++this.#candidates <= CANDIDATES_MAX &&
          // No loops, also not through CAs that have signed each other.
          !path.some((each) => each.subject === ca.subject && each.publicKey === ca.publicKey) &&
          this.#hasSigned(ca, top) &&
          this.#passes(this.#issuerProblem(ca, path, isTrusted)),
      );
    const roots = issuersAmong(this.#terms.trust.certificates, true);
    const intermediates = issuersAmong(this.#presented.keys(), false);
    return [
      ...roots.map((ca) => [...path, ca]),
      ...intermediates.flatMap((ca) => this.#extend([...path, ca], ca)),
    ];
  }

  #hasSigned(ca: ParsedCertificate, cert: ParsedCertificate): boolean {
    const problem = ca.flaw ?? ca.keyProblem ?? cert.signatureProblem;
    if (problem !== null) return this.#passes(because(`cannot verify signature: ${problem}`));
    try {
      return x509Of(cert, this.#presented).verify(x509Of(ca, this.#presented).publicKey);
    } catch {
      // OpenSSL cannot load the key.
      return false;
    }
  }

  #issuerProblem(ca: ParsedCertificate, below: Path, isTrusted: boolean): string | null {
    // Version 1 cannot say that it is a CA, so only the operator can.
    if (!(ca.isCa || (isTrusted && ca.isVersion1)) || !ca.maySign) {
      return because('invalid signature: parent certificate cannot sign this kind of certificate');
    }
    const isTooDeep = below.length - 1 > ca.pathLengthMax;
    return isTooDeep
      ? 'too many intermediates for path length constraint'
      : this.#validityProblem(ca);
  }

  #validityProblem(cert: ParsedCertificate): string | null {
    if (cert.hasUnhandledCritical) return 'unhandled critical extension';
    return timeProblem(this.#terms.nowMs, cert.notBefore, cert.notAfter);
  }

  #passes(problem: string | null): boolean {
    this.#problem ??= problem;
    return problem === null;
  }
}

/** Trusted CAs as OpenSSL has parsed them, which takes longer than verifying a signature. */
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

function pathProblem(path: Path, role: ChainTerms['role']): string | null {
  const allowsRole = ({ usages }: ParsedCertificate): boolean =>
    usages.length === 0 || usages.includes(USAGES[role]) || usages.includes(ANY_USAGE);
  if (!path.every(allowsRole)) return 'certificate specifies an incompatible key usage';
  if (!path.every((ca, i) => path.slice(0, i).every((below) => permitsNames(ca, below)))) {
    return 'a root or intermediate certificate is not authorized to sign for this name';
  }
  return hasValidPolicies(path.slice(0, -1)) ? null : 'no valid chains built: invalid policies';
}

/** Stricter than Go: where a policy is required, all must name the same one, without mappings. */
function hasValidPolicies(path: Path): boolean {
  if (!path.some(({ requiresPolicy }) => requiresPolicy)) return true;
  const isShared = (policy: string): boolean =>
    policy !== ANY_POLICY &&
    path.every((cert) => !cert.mapsPolicies && cert.policies.includes(policy));
  return path[0]?.policies.some(isShared) ?? false;
}
