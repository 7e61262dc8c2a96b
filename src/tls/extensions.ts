/**
 * Parses a certificate's extensions as Go does. The values of unknown extensions are not parsed.
 */

import { isKnownName, isValidAltName, isValidSubtree, NameTag } from './alt-names.ts';
import { DerError, type DerItem, Tag } from './der.ts';
import { DerCursor, oid } from './der-cursor.ts';

export interface Extensions {
  readonly isCa: boolean;
  /** Whether the key may sign certificates. False only if a key usage extension excludes that. */
  readonly maySign: boolean;
  readonly pathLengthMax: number;
  /** The extended key usages as hex-encoded OIDs. An empty list allows any usage. */
  readonly usages: readonly string[];
  readonly altNames: readonly DerItem[];
  readonly permitted: readonly DerItem[];
  readonly excluded: readonly DerItem[];
  readonly policies: readonly string[];
  readonly policyMappings: readonly (readonly [issuer: string, subject: string])[];
  /**
   * This field and the next two are RFC 5280 policy constraints. Each is the number of further
   * certificates allowed in the path before that constraint takes effect.
   */
  readonly requireExplicitPolicy: number;
  readonly inhibitPolicyMapping: number;
  readonly inhibitAnyPolicy: number;
  readonly hasUnhandledCritical: boolean;
}

const UNLIMITED = Number.POSITIVE_INFINITY;
const CERT_SIGN = 0x04;
const UNHANDLED = { hasUnhandledCritical: true };

export const NO_EXTENSIONS: Extensions = {
  isCa: false,
  maySign: true,
  pathLengthMax: UNLIMITED,
  usages: [],
  altNames: [],
  permitted: [],
  excluded: [],
  policies: [],
  policyMappings: [],
  requireExplicitPolicy: UNLIMITED,
  inhibitPolicyMapping: UNLIMITED,
  inhibitAnyPolicy: UNLIMITED,
  hasUnhandledCritical: false,
};

type Found = Partial<Extensions>;
type Reader = (value: DerCursor, isCritical: boolean) => Found;

const KNOWN = new Map<string, readonly [name: string, read: Reader]>([
  [oid('2.5.29.14'), ['subject key identifier', subjectKeyId]],
  [oid('2.5.29.15'), ['key usage', keyUsage]],
  [oid('2.5.29.17'), ['subject alternative name', subjectAltNames]],
  [oid('2.5.29.19'), ['basic constraints', basicConstraints]],
  [oid('2.5.29.30'), ['name constraints', nameConstraints]],
  [oid('2.5.29.31'), ['CRL distribution points', distributionPoints]],
  [oid('2.5.29.32'), ['certificate policies', certificatePolicies]],
  [oid('2.5.29.33'), ['policy mappings', policyMappings]],
  [oid('2.5.29.35'), ['authority key identifier', authorityKeyId]],
  [oid('2.5.29.36'), ['policy constraints', policyConstraints]],
  [oid('2.5.29.37'), ['extended key usages', extendedKeyUsages]],
  [oid('2.5.29.54'), ['inhibit any policy', inhibitAnyPolicy]],
  [oid('1.3.6.1.5.5.7.1.1'), ['authority info access', authorityInfoAccess]],
]);

/** Throws `DerError` for a malformed or duplicate extension. */
export function readExtensions(encoded: Buffer): Extensions {
  const found = { ...NO_EXTENSIONS };
  const seen = new Set<string>();
  for (const extension of sequences(new DerCursor(encoded))) {
    const id = extension.oid();
    demand(!seen.has(id), 'certificate contains duplicate extension');
    seen.add(id);
    const isCritical = extension.flag();
    const value = extension.enter(Tag.OCTET_STRING);
    const [name, read] = KNOWN.get(id) ?? [];
    try {
      Object.assign(found, read?.(value, isCritical) ?? (isCritical && UNHANDLED));
    } catch (error) {
      if (!(error instanceof DerError)) throw error;
      throw new DerError(`invalid ${name}: ${error.message}`, { cause: error });
    }
  }
  return found;
}

function keyUsage(value: DerCursor): Found {
  const [first = 0, second = 0] = value.bits();
  // Go treats a key usage with no bits set like a missing extension, which allows signing.
  return { maySign: (first & CERT_SIGN) !== 0 || (first === 0 && second < 0x80) };
}

function extendedKeyUsages(value: DerCursor): Found {
  return { usages: value.enter().all((list) => list.oid()) };
}

function basicConstraints(value: DerCursor): Found {
  const fields = value.enter();
  const isCa = fields.flag();
  const pathLengthMax = fields.has(Tag.INTEGER) ? fields.integer() : UNLIMITED;
  demand(pathLengthMax >= 0, 'negative path length');
  return { isCa, pathLengthMax };
}

function subjectAltNames(value: DerCursor, isCritical: boolean): Found {
  const altNames = value.enter().all((list) => nameIn(list, isValidAltName));
  return { altNames, ...(isCritical && !altNames.some(isKnownName) && UNHANDLED) };
}

function nameConstraints(value: DerCursor, isCritical: boolean): Found {
  const fields = value.enter();
  const subtrees = (tag: number): DerItem[] =>
    fields.has(tag) ? sequences(fields, tag).map((each) => nameIn(each, isValidSubtree)) : [];
  const permitted = subtrees(0xa0);
  const excluded = subtrees(0xa1);
  const all = [...permitted, ...excluded];
  demand(fields.isEmpty && value.isEmpty, 'trailing data');
  demand(all.length > 0, 'empty');
  return { permitted, excluded, ...(isCritical && !all.every(isKnownName) && UNHANDLED) };
}

function certificatePolicies(value: DerCursor): Found {
  const policies = sequences(value).map((policy) => policy.oid(UNLIMITED));
  demand(new Set(policies).size === policies.length, 'duplicate policy');
  return { policies };
}

function policyMappings(value: DerCursor): Found {
  const id = (pair: DerCursor): string => pair.item(Tag.OID).encoded.toString('hex');
  return { policyMappings: sequences(value).map((pair) => [id(pair), id(pair)]) };
}

function policyConstraints(value: DerCursor): Found {
  const fields = value.enter();
  const count = (tag: number): number => skipCount(fields.has(tag) ? fields.integer(tag) : -1);
  return { requireExplicitPolicy: count(0x80), inhibitPolicyMapping: count(0x81) };
}

function inhibitAnyPolicy(value: DerCursor): Found {
  return { inhibitAnyPolicy: skipCount(value.integer()) };
}

// The next four extensions do not affect verification. They are parsed because Go rejects a
// certificate in which one is malformed.

function subjectKeyId(value: DerCursor, isCritical: boolean): Found {
  demand(!isCritical, 'incorrectly marked critical');
  value.item(Tag.OCTET_STRING);
  return {};
}

function authorityKeyId(value: DerCursor, isCritical: boolean): Found {
  demand(!isCritical, 'incorrectly marked critical');
  const fields = value.enter();
  if (fields.has(0x80)) fields.item();
  return {};
}

function authorityInfoAccess(value: DerCursor, isCritical: boolean): Found {
  demand(!isCritical, 'incorrectly marked critical');
  for (const access of sequences(value)) {
    access.oid();
    if (access.has(NameTag.URI)) access.item();
  }
  return {};
}

function distributionPoints(value: DerCursor): Found {
  for (const point of sequences(value).filter((each) => each.has(0xa0))) {
    const names = point.enter(0xa0).enter(0xa0);
    while (names.has(NameTag.URI)) names.item();
  }
  return {};
}

function sequences(value: DerCursor, tag?: number): DerCursor[] {
  return value.enter(tag).all((list) => list.enter());
}

function nameIn(cursor: DerCursor, isValid: (name: DerItem) => boolean): DerItem {
  const name = cursor.item();
  if (isValid(name)) return name;
  const text = name.content.toString(name.tag === NameTag.IP ? 'hex' : 'latin1', 0, 256);
  throw new DerError(`cannot parse ${JSON.stringify(text)}`);
}

/**
 * Returns how many certificates may follow before a policy constraint applies. As in Go, a negative
 * count means that it never applies.
 */
function skipCount(count: number): number {
  return count < 0 ? UNLIMITED : count;
}

function demand(holds: boolean, problem: string): void {
  if (!holds) throw new DerError(problem);
}
